"""Functions, logged reads and the other commands of machine version 7. Uses only the Redis protocol."""

import redis

from tests.compat.nodes import DEADLINE_S, call

LIBRARY = """#!lua name=shop
redis.register_function('add', function(keys) return redis.call('INCR', keys[1]) end)
redis.register_function{
    function_name='peek', callback=function(keys) return redis.call('GET', keys[1]) end, flags={'no-writes'}}
"""
ONLY_READ = "a key that is only read"
WRITES = (
    ["FUNCTION", "LOAD", LIBRARY], ["FUNCTION", "LOAD", "#!lua name=gone\nredis.register_function('f', function() end)"],
    "FUNCTION DELETE gone", "FCALL add 1 sold", "HSETEX hash PXAT 7258118400000 FIELDS 3 a 1 b 2 c 3",
    "HGETEX hash PERSIST FIELDS 1 b", "HGETDEL hash FIELDS 1 c", "MSETEX 2 x 1 y 2 PXAT 7258118400000",
)  # fmt: skip
READS = (
    "FUNCTION LIST WITHCODE", "FCALL_RO peek 1 sold", "HGETALL hash", "HPEXPIRETIME hash FIELDS 3 a b c", "MGET x y",
    "PEXPIRETIME y", "LRANGE list 0 -1",
)  # fmt: skip


def write(address):
    """Use each command, and send short reads between writes, where they enter the log."""
    call(address, *WRITES)
    with redis.Redis.from_url(f"redis://{address}", socket_timeout=DEADLINE_S) as client:
        for number in range(30):
            pipeline = client.pipeline(transaction=False)
            pipeline.rpush("list", number).lrange("list", -2, -1).hvals(ONLY_READ).rpush("list", "next").execute()


def read(address):
    """The replies to `READS`, as text."""
    return list(map(repr, call(address, *READS)))
