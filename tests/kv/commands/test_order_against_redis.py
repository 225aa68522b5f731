"""Small hashes, sets of integers and sorted sets are listed in the order of a real redis-server."""

import random

import pytest

from raftkv.kv.replies import Pairs, Reply, SetReply
from tests.kv.driver import Driver, arguments
from tests.kv.redis_server import RedisServer

HASH_READS = [
    "hgetall {}",
    "hkeys {}",
    "hvals {}",
    "hscan {} 0",
    "hscan {} 0 match *1*",
    "hrandfield {} 999 withvalues",
]
SET_READS = ["smembers {}", "sscan {} 0", "srandmember {} 999", "sort {} by nosort", "sinter {0} {0}", "sdiff {} none"]


def flat(reply: Reply) -> Reply:
    """Return `reply` as RESP2 shows it."""
    if isinstance(reply, dict | Pairs):
        return [part for pair in (reply.items() if isinstance(reply, dict) else reply.pairs) for part in pair]
    return list(reply.members) if isinstance(reply, SetReply) else reply


def compare(server: RedisServer, driver: Driver, *requests: str | list[bytes]) -> None:
    for request in requests:
        assert flat(driver.run(request)) == server.ask(arguments(request)), request


def compare_copies(server: RedisServer, driver: Driver, reads: list[str]) -> None:
    """Compare the key `a`, and what becomes of it on the way to other keys, databases and servers."""
    ours, theirs = driver.run("dump a"), server.ask([b"dump", b"a"])
    compare(server, driver, [b"restore", b"ours", b"0", ours], [b"restore", b"theirs", b"0", theirs])
    compare(server, driver, "copy a b", "rename b renamed", "expire renamed 1000", "copy a moved", "move moved 1")
    for key in ("a", "ours", "theirs", "renamed"):
        compare(server, driver, *(read.format(key) for read in reads), f"object encoding {key}")
    compare(server, driver, "swapdb 0 1", *(read.format("moved") for read in reads), "swapdb 0 1")


@pytest.mark.parametrize(("count", "size"), [(6, 1), (128, 64), (512, 8)])
def test_a_small_hash_keeps_the_order_of_insertion(server: RedisServer, count: int, size: int) -> None:
    """An overwritten field keeps its place, and one that is deleted and set again goes to the end."""
    rng, driver = random.Random(count), Driver()
    names = [(b"%d" % number).ljust(size, b"\xf5") for number in rng.sample(range(10_000), count)]
    pairs = [part for name in names for part in (name, rng.randbytes(size))]
    compare(server, driver, "flushall", [b"hset", b"a", *pairs, names[0], b"again"], [b"hdel", b"a", *names[1:4]])
    compare(server, driver, [b"hincrby", b"a", names[3], b"2"], [b"hsetnx", b"a", names[1], b"v"])
    compare(server, driver, [b"hincrbyfloat", b"a", names[2], b"1.5"], [b"hset", b"a", names[4], b""])
    compare_copies(server, driver, HASH_READS)


@pytest.mark.parametrize("count", [5, 512])
def test_a_small_set_of_integers_ascends(server: RedisServer, count: int) -> None:
    """So does the result of combining sets, stored or not, and a set that is popped whole."""
    numbers = [-(2**63), *random.Random(count).sample(range(-999, 999), count - 2), 2**63 - 1]
    members, driver = [b"%d" % number for number in reversed(numbers)], Driver()
    compare(server, driver, "flushall", [b"sadd", b"a", *members], [b"sadd", b"part", *members[::2]])
    compare_copies(server, driver, SET_READS)
    compare(server, driver, "sunion part a", "sinter a part", "sdiff a part", "sunionstore u part a", "spop u 999")


def test_zscan_lists_a_small_sorted_set_by_score(server: RedisServer) -> None:
    """Members of equal score are in the order of their bytes."""
    compare(
        server, Driver(), "flushall", "zadd z 3 a -1 b 2 e 2 c 2 d inf f 0.5 g", "zscan z 0", "zscan z 0 match [a-d]"
    )
