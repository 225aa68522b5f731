"""The long names that release 0.5.0 added, and strings of several MB. Runs on every later release."""

import hashlib
import random

from tests.compat.nodes import call

EXPIRES_AT_MS = 7_258_118_400_000
NAME = b"n" * (1 << 20)
STRING = random.Random(0).randbytes(251) * 12_000
"""Its period is a prime, so a part that is read from a wrong offset differs."""
EXPIRING = (NAME, b"expiring", b"bitmap")
WRITES = (
    [b"SET", NAME, b"value"],
    [b"HSET", b"hash", NAME, b"value", b"short", b"value"],
    [b"SADD", b"set", NAME, b"short"],
    [b"ZADD", b"zset", b"1", NAME + b"2", b"1", NAME + b"1", b"2", b"short"],
    [b"SET", b"lasting", STRING],
    [b"SET", b"expiring", STRING, b"EX", b"1000"],
    "SETBIT bitmap 40000000 1",
    *([b"PEXPIREAT", key, b"%d" % EXPIRES_AT_MS] for key in EXPIRING),
    "APPEND expiring tail",
    "SETRANGE expiring 1048570 overwritten",
)
READS = (
    [b"GET", NAME], [b"HGET", b"hash", NAME], [b"SISMEMBER", b"set", NAME], [b"ZRANK", b"zset", NAME + b"2"],
    "ZRANGE zset 0 -1 WITHSCORES", "GET lasting", "PTTL lasting", "GET expiring", "STRLEN expiring",
    "GETRANGE expiring 1048560 1048590", "GET bitmap", "BITCOUNT bitmap", "BITPOS bitmap 1",
)  # fmt: skip


def read(address):
    """A hash of the reply to each of `READS`."""
    return [hashlib.sha256(repr(reply).encode()).hexdigest() for reply in call(address, *READS)]
