"""Transactions of two clients get the same bytes from a router as from a real redis-server.

Connection names and times are not compared. Skipped if redis-server is not installed.
"""

import random

import pytest
from redis.lock import Lock

from raftkv.codec.resp import encode_replies
from raftkv.kv.replies import Reply
from raftkv.kv.stored_scripts.script_cache import sha1_of
from tests.kv.redis_server import RawConnection, RedisServer
from tests.node.router.harness import RouterHarness

KEYS = [b"a", b"b", b"c"]
ROUNDS = 1500

TEXTS = [text.encode() for text in (Lock.LUA_RELEASE_SCRIPT, Lock.LUA_EXTEND_SCRIPT, Lock.LUA_REACQUIRE_SCRIPT)]
RELEASE, EXTEND, REACQUIRE = (sha1_of(text).decode() for text in TEXTS)
"""The scripts of the redis-py that is installed."""


class Ours:
    """A router that leads, with its machine, and two connections, as RESP."""

    def __init__(self) -> None:
        self.harness = RouterHarness()
        self.harness.lead()
        self.harness.router.open(2, "")
        self.protocol = {1: 2, 2: 2}
        self.ask(1, [b"del", b"k"])  # the first entry raises the machine version

    def ask(self, connection: int, *requests: list[bytes]) -> bytes:
        """The bytes of the replies."""
        harness = self.harness
        before = len(harness.answers(connection))
        harness.do(*requests, connection=connection)
        while len(harness.replica.log) > harness.replica.applied_index or harness.replica.contexts:
            harness.commit()
            harness.confirm()
        replies: list[Reply] = harness.answers(connection)[before:]
        protocol = harness.router.front_end.connections.by_id[connection].protocol
        return encode_replies(replies, protocol)


def request(rng: random.Random) -> list[bytes]:
    """A request of any kind, now and then a wrong one."""
    key = rng.choice(KEYS)
    match rng.randrange(20):
        case 0 | 1 | 2:
            made = [b"multi"]
        case 3 | 4 | 5:
            made = [b"exec"]
        case 6:
            made = [rng.choice([b"discard", b"Unwatch"])]
        case 7 | 8:
            made = [b"watch", *rng.choices(KEYS, k=rng.randint(1, 2))]
        case 9 | 10:
            made = [
                b"set",
                key,
                rng.choice([b"1", b"x"]),
                *rng.choice([[], [], [b"nx"], [b"get"], [b"ex", b"0"], [b"ex"], [b"junk"]]),
            ]
        case 11 | 12:
            made = [b"incr", key]
        case 13:
            made = [b"del", key]
        case 14 | 15:
            made = [b"get", key]
        case 16:
            # FLUSHALL of more than nothing counts as a change of keys that were not there, which it does not in Redis.
            made = rng.choice([[b"flushall", key], [b"exists", key], [b"exists"], [b"ttl", key], [b"ttl"]])
        case 17:
            made = rng.choice(
                [[b"ping"], [b"ping", b"x"], [b"ping", b"x", b"y"], [b"echo", b"x"], [b"echo"], [b"select", b"0"]]
            )
        case 18:
            # With a wrong number of arguments Redis refuses subcommands at once, and we do when they are executed.
            return rng.choice(
                [[b"client", b"getname"], [b"client", b"setname", b"x%d" % rng.randrange(3)], [b"select", b"x"]]
            )
        case _:
            made = rng.choice(
                [[b"nonsense", b"1"], [b"get"], [b"set", b"a"], [b"pexpire", key, b"-1"], [b"expire", key, b"1000"]]
            )
    if rng.random() < 0.03:
        made = [*made, b"extra"]
    return made


@pytest.mark.sample(4)
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.long
def test_replies_are_those_of_redis(server: RedisServer, seed: int, protocol: int) -> None:
    """Random requests of two clients, one by one or pipelined, get the same bytes from both."""
    rng = random.Random(seed * 10 + protocol)
    ours = Ours()
    server.ask([b"flushall"])
    with server.connection() as first, server.connection() as second:
        connections: dict[int, RawConnection] = {1: first, 2: second}
        if protocol == 3:
            for number, connection in connections.items():
                connection.ask([b"hello", b"3"])
                ours.ask(number, [b"hello", b"3"])
        history: list[tuple[int, list[list[bytes]]]] = []
        for _ in range(ROUNDS):
            number = rng.choice([1, 2])
            requests = [request(rng) for _ in range(rng.choice([1, 1, 1, 4]))]
            history.append((number, requests))
            assert ours.ask(number, *requests) == connections[number].ask(*requests), history[-12:]


SAME: list[list[bytes]] = [
    line.encode().split()
    for line in (
        "setbit s 1 1", "setbit s 0 0", "setbit s 100 0", "bitfield s set u8 0 97", "setrange s 0 a", "set s ab keepttl", "setnx s x",
        "persist s", "getex s", "rename s s", "lset l 0 x", "ltrim l 0 -1", "lrem l 0 no", "hset h f v", "hsetnx h f x", "hdel h no",
        "sadd m a", "smove m m a", "srem m no", "zadd z 1 a", "zincrby z 0 a", "zrem z no", "xtrim x maxlen 9", "xgroup create x g 0",
        "xdel x 9-9", "copy no s replace", "sunionstore no no", "lmove l l left left", "incrby n 0", "expire s 100000 gt",
    )
]  # fmt: skip
"""Writes that leave a value as it was."""


@pytest.mark.parametrize("write", SAME, ids=lambda words: b" ".join(words).decode())
def test_watch_counts_the_same_changes_as_redis(server: RedisServer, write: list[bytes]) -> None:
    """A write that changes nothing aborts a watching transaction only if it does so in Redis."""
    ours = Ours()
    server.ask([b"flushall"])
    made = b"mset s ab n 1|rpush l x|hset h f v|sadd m a|zadd z 1 a|xadd x 1-1 f v"
    with server.connection() as first, server.connection() as second:
        connections: dict[int, RawConnection] = {1: first, 2: second}
        watching = [b"watch", b"s", b"n", b"l", b"h", b"m", b"z", b"x", b"no"]
        steps = [
            (1, [line.split() for line in made.split(b"|")]),
            (2, [watching]),
            (1, [write]),
            (2, [[b"multi"], [b"ping"], [b"exec"]]),
        ]
        for number, requests in steps:
            assert ours.ask(number, *requests) == connections[number].ask(*requests), requests


LOCKS: dict[str, list[list[bytes]]] = {
    "release": [
        [b"set", b"k", b"t"],
        [b"evalsha", RELEASE.encode(), b"1", b"k", b"other"],
        [b"evalsha", RELEASE.upper().encode(), b"1", b"k", b"t"],
        [b"evalsha", RELEASE.encode(), b"1", b"k", b"t"],
        [b"exists", b"k"],
        [b"set", b"k", b"t"],
        [b"evalsha", RELEASE.encode(), b"1", b"k"],
        [b"evalsha", RELEASE.encode(), b"2", b"k", b"t"],
        [b"evalsha", RELEASE.encode(), b"0"],
        [b"evalsha", RELEASE.encode(), b"1", b"k", b"t", b"more"],
    ],
    "extend": [
        [b"set", b"k", b"t"],
        *([b"evalsha", EXTEND.encode(), b"1", b"k", b"t", b"5", replace] for replace in (b"0", b"1")),
        [b"set", b"k", b"t", b"ex", b"100"],
        *([b"evalsha", EXTEND.encode(), b"1", b"k", *rest.split()] for rest in (
            b"u x 0", b"t", b"t x 0", b"t x 1", b"t 1.5 1", b"t 9223372036854775807 1", b"t 9223372036854775807 0", b"t 100000 0",
            b"t 100000", b"t 300000 1", b"t -1000 0",
        )),
        [b"ttl", b"k"],
        [b"evalsha", EXTEND.encode(), b"1", b"k", b"t", b"-900000", b"0"],
        [b"exists", b"k"],
    ],
    "reacquire": [
        [b"set", b"k", b"t"],
        *([b"evalsha", REACQUIRE.encode(), b"1", b"k", *rest.split()] for rest in (
            b"u 5", b"t", b"t x", b"t 9223372036854775807", b"t 5000000",
        )),
        [b"ttl", b"k"],
        [b"evalsha", REACQUIRE.encode(), b"1", b"k", b"t", b"0"],
        [b"exists", b"k"],
    ],
    "no such script": [
        [b"evalsha", b"abc", b"0"],
        [b"evalsha", b"abc", b"x"],
        [b"evalsha", b"0" * 40, b"0"],
        [b"evalsha", b"0" * 40, b"x"],
        [b"evalsha", b"0" * 40, b"1"],
        [b"evalsha", b"0" * 40, b"-1"],
        [b"evalsha", b"0" * 40],
        [b"eval", b"x", b"x"],
        [b"eval", b"x", b"1"],
        [b"eval", b"x", b"-1"],
        [b"eval"],
    ],
    "script": [
        [b"script"],
        [b"script", b"foo"],
        [b"script", b"load"],
        [b"script", b"load", b"x", b"y"],
        [b"script", b"exists"],
        [b"script", b"exists", b"x", RELEASE.encode(), RELEASE.upper().encode()],
        [b"script", b"kill"],
        [b"script", b"kill", b"x"],
        [b"script", b"flush", b"x"],
        [b"script", b"flush", b"sync", b"x"],
        [b"script", b"flush", b"SYNC"],
        [b"script", b"exists", RELEASE.encode()],
    ],
    "in a transaction": [
        [b"set", b"k", b"t", b"ex", b"100"],
        [b"multi"],
        [b"evalsha", EXTEND.encode(), b"1", b"k", b"t", b"100000", b"1"],
        [b"evalsha", RELEASE.encode(), b"1", b"k", b"t"],
        [b"exists", b"k"],
        [b"script", b"exists", RELEASE.encode()],
        [b"exec"],
    ],
}  # fmt: skip


@pytest.mark.parametrize("name", LOCKS)
def test_scripts_of_locks_answer_as_they_do_in_redis(server: RedisServer, name: str) -> None:
    """This covers the three lock scripts with valid and invalid arguments, and the SCRIPT commands."""
    ours = Ours()
    server.ask([b"flushall"])
    with server.connection() as connection:
        for text in TEXTS:
            load = [b"script", b"load", text]
            assert ours.ask(1, load) == connection.ask(load)
        for args in LOCKS[name]:
            assert ours.ask(1, args) == connection.ask(args), args


def test_a_script_can_be_sent_as_a_whole(server: RedisServer) -> None:
    """EVAL with the text of one of the three does the same as EVALSHA."""
    ours = Ours()
    server.ask([b"flushall"])
    with server.connection() as connection:
        for args in (
            [b"set", b"k", b"t", b"ex", b"100"],
            [b"eval", TEXTS[1], b"1", b"k", b"t", b"5000", b"1"],
            [b"eval", TEXTS[2], b"1", b"k", b"t", b"7000"],
            [b"eval", TEXTS[0], b"1", b"k", b"t"],
            [b"get", b"k"],
        ):
            assert ours.ask(1, args) == connection.ask(args), args
