"""The collection commands return the same results as redis-py against the same server."""

import asyncio
from collections.abc import Callable
from typing import Any, assert_type

import pytest
import redis

from raftkv import connect, connect_async
from raftkv.client import AsyncClient, Client, Pipeline
from raftkv.client.command import Kind
from raftkv.client.pipeline import CommandQueue, any_command
from raftkv.client.protocol import Effect, Exchange, Outcome
from raftkv.errors import InvalidRequest, ReplyError
from tests.client.conftest import Redis
from tests.client.scripted_nodes import ClientHarness

Step = tuple[Callable[[Any], object], Callable[[Any], object]]
"""The same by this client, and by redis-py."""


def same(call: Callable[[Any], object]) -> Step:
    """A call that both have alike."""
    return call, call


def _flat(streams: dict[object, list[object]]) -> object:
    """What redis-py returns of streams, without the list that it puts around the entries of each."""
    return {key: found[0] for key, found in streams.items()}


FAMILIES: dict[str, list[Step]] = {
    "hashes": [
        same(lambda c: c.hset("h", "a", 1)),
        same(lambda c: c.hset("h", mapping={"b": "2", "c": 0.5})),
        same(lambda c: c.hset("h", "a", 3, {"d": "x"})),
        same(lambda c: [c.hsetnx("h", "a", 9), c.hsetnx("h", "e", 9)]),
        same(lambda c: [c.hget("h", "a"), c.hget("h", "none"), c.hget("none", "a")]),
        same(lambda c: c.hmget("h", ["a", "none", "b"])),
        same(lambda c: [c.hgetall("h"), c.hgetall("none")]),
        same(lambda c: [c.hdel("h", "d", "none"), c.hexists("h", "d"), c.hexists("h", "a")]),
        same(lambda c: [c.hkeys("h"), c.hvals("h"), c.hlen("h"), c.hstrlen("h", "a")]),
        same(lambda c: [c.hincrby("h", "a"), c.hincrby("h", "a", 5), c.hincrbyfloat("h", "c", 0.25)]),
        same(lambda c: c.hscan("h", 0, match="*", count=100)),
        (lambda c: len(c.hrandfields("h", 2)), lambda c: len(c.hrandfield("h", 2, True))),
        same(lambda c: c.hrandfield("none")),
        (lambda c: c.hmset("h", {"z": 1}), lambda c: bool(c.execute_command("HMSET", "h", "z", 1))),
    ],
    "lists": [
        same(lambda c: [c.rpush("l", 1, "b", "ö"), c.lpush("l", 0), c.lpushx("none", 1), c.rpushx("l", "end")]),
        same(lambda c: [c.llen("l"), c.lrange("l", 0, -1), c.lindex("l", 1), c.lindex("l", 99)]),
        same(
            lambda c: [
                c.lset("l", 0, "first"),
                c.linsert("l", "BEFORE", "b", "a"),
                c.linsert("l", "AFTER", "none", "a"),
            ]
        ),
        same(lambda c: [c.lpos("l", "b"), c.lpos("l", "none"), c.lpos("l", "b", rank=-1)]),
        same(lambda c: [c.lpop("l"), c.rpop("l"), c.lpop("none"), c.rpop("none")]),
        (
            lambda c: [c.lpop_many("l", 2), c.rpop_many("l", 9), c.lpop_many("l", 1)],
            lambda c: [c.lpop("l", 2), c.rpop("l", 9), []],
        ),
        same(
            lambda c: [
                c.rpush("l", *"abcabc"),
                c.lrem("l", 1, "a"),
                c.lrem("l", -1, "c"),
                c.ltrim("l", 0, 2),
                c.lrange("l", 0, -1),
            ]
        ),
        same(lambda c: [c.lmove("l", "m", "RIGHT", "LEFT"), c.lmove("none", "m"), c.lrange("m", 0, -1)]),
        same(
            lambda c: [
                c.blpop(["none", "l"], 1),
                c.brpop("l", 1),
                c.blpop("l", 0.01),
                c.blmove("m", "l", 1),
                c.blmove("m", "l", 0.01),
            ]
        ),
    ],
    "streams": [
        same(
            lambda c: [
                c.xadd("x", {"a": 1, "b": "ö"}, "1-1"),
                c.xadd("x", {"a": 2}, "2"),
                c.xadd("none", {"a": 1}, nomkstream=True),
            ]
        ),
        same(
            lambda c: [c.xlen("x"), c.xrange("x"), c.xrange("x", "(1-1"), c.xrange("none"), c.xrevrange("x", count=1)]
        ),
        (
            lambda c: c.xread({"x": "1-1", "y": "0"}),
            lambda c: {key: found[0] for key, found in c.xread({"x": "1-1", "y": "0"}).items()},
        ),
        (lambda c: c.xread({"x": "2"}, block=0.01), lambda c: c.xread({"x": "2"}, block=10)),
        (
            lambda c: c.xread({"x": "0"}, 1, 1),
            lambda c: {key: found[0] for key, found in c.xread({"x": "0"}, 1, 1000).items()},
        ),
        same(lambda c: c.xdel("x", "1-1", "9")),
        (
            lambda c: c.xadd("x", {"c": 0}, "3", maxlen=1),
            lambda c: c.xadd("x", {"c": 0}, "3", maxlen=1, approximate=False),
        ),
        (
            lambda c: c.xadd("x", {"c": 0}, "4", minid="4"),
            lambda c: c.xadd("x", {"c": 0}, "4", minid="4", approximate=False),
        ),
        same(lambda c: c.xrange("x")),
        (lambda c: c.xtrim("x", minid="4"), lambda c: c.xtrim("x", minid="4", approximate=False)),
        (lambda c: c.xtrim("x", maxlen=0), lambda c: c.xtrim("x", 0, False)),
    ],
    "consumer groups": [
        same(lambda c: [c.xgroup_create("x", "g", "0", mkstream=True), c.xgroup_create("x", "h", entries_read=0)]),
        same(lambda c: c.xgroup_setid("x", "h", "0")),
        same(lambda c: [c.xadd("x", {"a": number}, f"{number}-1") for number in range(1, 6)]),
        same(lambda c: [c.xgroup_createconsumer("x", "g", "c"), c.xgroup_createconsumer("x", "g", "c")]),
        (
            lambda c: [c.xreadgroup("g", "c", {"x": ">"}, 4), c.xreadgroup("g", "d", {"x": ">"}, block=1)],
            lambda c: [
                _flat(c.xreadgroup("g", "c", {"x": ">"}, 4)),
                _flat(c.xreadgroup("g", "d", {"x": ">"}, None, 1000)),
            ],
        ),
        same(
            lambda c: [c.xack("x", "g", "1-1", "9-9"), c.xdel("x", "2-1"), c.xpending("x", "g"), c.xpending("x", "h")]
        ),
        (lambda c: c.xreadgroup("g", "c", {"x": "0"}), lambda c: _flat(c.xreadgroup("g", "c", {"x": "0"}))),
        same(lambda c: [{**each, "time_since_delivered": 0} for each in c.xpending_range("x", "g", "-", "+", 9)]),
        same(
            lambda c: [
                c.xpending_range("x", "g", "-", "+", 9, consumername="none"),
                c.xpending_range("x", "g", "-", "+", 9, idle=9**9),
            ]
        ),
        same(lambda c: c.xreadgroup("g", "d", {"x": ">"}, noack=True)),
        same(lambda c: c.xclaim("x", "g", "d", 0, ["3-1"], idle=5, retrycount=7)),
        same(lambda c: c.xclaim("x", "h", "d", 0, ["3-1"], force=True, time=5)),
        (lambda c: c.xclaim_ids("x", "g", "e", 0, ["3-1"]), lambda c: c.xclaim("x", "g", "e", 0, ["3-1"], justid=True)),
        (
            lambda c: c.xautoclaim_ids("x", "g", "e", 0, "4", 1)[1],
            lambda c: c.xautoclaim("x", "g", "e", 0, "4", 1, justid=True),
        ),
        same(lambda c: c.xautoclaim("x", "g", "d", 0, count=2)),
        same(
            lambda c: [
                c.xinfo_stream("x"),
                c.xinfo_groups("x"),
                [{**each, "idle": 0} for each in c.xinfo_consumers("x", "g")],
            ]
        ),
        same(
            lambda c: [
                c.xgroup_delconsumer("x", "g", "e"),
                c.xgroup_destroy("x", "g"),
                c.xgroup_destroy("x", "g"),
                c.xinfo_groups("x"),
            ]
        ),
    ],
    "sets": [
        same(lambda c: [c.sadd("s", 1, "b", "c"), c.sadd("s", 1), c.sadd("t", "b", "d"), c.srem("s", "c", "none")]),
        same(lambda c: [c.smembers("s"), c.smembers("none"), c.sismember("s", 1), c.sismember("s", 9), c.scard("s")]),
        (lambda c: c.smismember("s", [1, 2]), lambda c: [bool(each) for each in c.smismember("s", [1, 2])]),
        same(lambda c: [c.sinter("s", "t"), c.sunion("s", "t"), c.sdiff("s", "t")]),
        same(lambda c: [c.sinter(["s", "t"]), c.sunion(["s", "t"], "x"), c.sdiff(["s"], "t")]),
        (lambda c: c.sintercard(["s", "t"], 5), lambda c: c.sintercard(2, ["s", "t"], 5)),
        same(
            lambda c: [
                c.sinterstore("x", ["s", "t"]),
                c.sunionstore("y", ["s", "t"]),
                c.sdiffstore("z", ["s", "t"]),
                c.smembers("y"),
            ]
        ),
        same(lambda c: [c.smove("s", "t", 1), c.smove("s", "t", "none"), c.spop("s"), c.spop("s"), c.srandmember("x")]),
        (
            lambda c: [c.spop_many("t", 9), sorted(c.srandmembers("y", 9))],
            lambda c: [set(c.spop("t", 9)), sorted(c.srandmember("y", 9))],
        ),
        same(lambda c: [(cursor, sorted(found)) for cursor, found in [c.sscan("y", 0, match="*", count=10)]]),
    ],
    "sorted sets": [
        same(lambda c: [c.zadd("z", {"a": 1, "b": 2.5, "c": float("inf")}), c.zadd("z", {"a": 9}, nx=True)]),
        same(lambda c: c.zadd("z", {"a": 2}, gt=True, ch=True)),
        same(lambda c: [c.zincrby("z", 1.5, "a"), c.zincrby("z", -1, "new"), c.zrem("z", "new", "none"), c.zcard("z")]),
        same(
            lambda c: [
                c.zscore("z", "a"),
                c.zscore("z", "none"),
                c.zmscore("z", ["a", "none"]),
                c.zrank("z", "a"),
                c.zrank("z", "none"),
            ]
        ),
        same(lambda c: [c.zrevrank("z", "a"), c.zcount("z", "-inf", "(3.5"), c.zlexcount("z", "-", "+")]),
        same(lambda c: [c.zrange("z", 0, -1), c.zrange("z", 0, 0, desc=True)]),
        (
            lambda c: c.zrange_with_scores("z", 0, -1),
            lambda c: [tuple(pair) for pair in c.zrange("z", 0, -1, withscores=True)],
        ),
        same(
            lambda c: [
                c.zrangebyscore("z", 0, 3),
                c.zrangebyscore("z", "-inf", "+inf", start=1, num=1),
                c.zrevrangebyscore("z", 9, 0),
            ]
        ),
        (
            lambda c: c.zrangebyscore_with_scores("z", 0, 9, start=0, num=1),
            lambda c: [tuple(pair) for pair in c.zrangebyscore("z", 0, 9, start=0, num=1, withscores=True)],
        ),
        same(
            lambda c: [
                c.zadd("lex", {"a": 0, "b": 0, "c": 0}),
                c.zrangebylex("lex", "[a", "(c"),
                c.zremrangebylex("lex", "[a", "[a"),
            ]
        ),
        same(
            lambda c: [
                c.zunionstore("u", ["z", "lex"]),
                c.zinterstore("i", ["z", "lex"]),
                c.zdiffstore("d", ["z", "lex"]),
                c.zcard("u"),
            ]
        ),
        same(
            lambda c: [
                c.zunionstore("w", {"z": 2, "lex": 0.5}),
                c.zscore("w", "b"),
                c.zinterstore("w", {"z": 3, "lex": 1}),
            ]
        ),
        same(lambda c: c.zscore("w", "b")),
        same(
            lambda c: (lambda page: (page[0], [tuple(pair) for pair in page[1]]))(c.zscan("z", 0, match="*", count=10))
        ),
        same(
            lambda c: [
                [tuple(pair) for pair in c.zpopmin("z", 1)],
                [tuple(pair) for pair in c.zpopmax("z", 1)],
                c.zpopmin("none", 1),
            ]
        ),
        same(lambda c: [tuple(c.bzpopmin(["none", "z"], 1)), c.bzpopmax("z", 0.01), tuple(c.bzpopmax("u", 1))]),
        same(lambda c: [c.zremrangebyrank("u", 0, 0), c.zremrangebyscore("u", "-inf", "+inf")]),
    ],
}


@pytest.mark.parametrize("decode", [False, True])
@pytest.mark.parametrize("family", FAMILIES)
def test_methods_return_what_redis_py_returns(redis_server: Redis, family: str, decode: bool) -> None:
    """Bytes or text, numbers, pairs and sets."""
    steps = FAMILIES[family]
    results: list[list[object]] = []
    for number in (0, 1):
        with redis.Redis(port=redis_server.port, protocol=3, decode_responses=decode) as peer:
            peer.flushall()
            client: Any = connect(redis_server.url, decode_responses=True) if decode else connect(redis_server.url)
            results.append([_plain(step[number](client if number == 0 else peer)) for step in steps])
            client.close()
    assert results[0] == results[1]


def _plain(value: object) -> object:
    """Pairs as lists, since redis-py has sometimes one and sometimes the other; truth as numbers."""
    if isinstance(value, (list, tuple)):
        return [_plain(item) for item in value]
    return int(value) if isinstance(value, bool) else value


def test_queues_have_the_same_methods(redis_server: Redis) -> None:
    """In a pipeline, in a transaction, at once in a transaction, and awaited."""
    with connect(redis_server.url) as client:
        assert client.pipeline().rpush("l", 1).hset("h", "a", 1).zadd("z", {"m": 1}).smembers("s").execute() == [
            1,
            1,
            1,
            set(),
        ]
        with client.transaction("l") as transaction:
            assert transaction.now.lrange("l", 0, -1) == [b"1"]
            transaction.zrange_with_scores("z", 0, -1).blpop("l", 1).blpop("l", 1)
        assert transaction.results == [[(b"m", 1.0)], (b"l", b"1"), None]

    async def main() -> None:
        async with connect_async(redis_server.url, decode_responses=True) as client:
            assert await client.hgetall("h") == {"a": "1"}
            assert await client.blpop("none", 0.05) is None

    asyncio.run(main())


def test_a_pop_may_wait_longer_than_a_call(redis_server: Redis) -> None:
    """What it waits for is added to the deadline of the call; for ever is refused."""
    with connect(redis_server.url, timeout=0.2) as client:
        assert client.blpop("none", 0.4) is None
        for timeout in (0, -1, float("inf"), float("nan")):
            with pytest.raises(InvalidRequest, match="timeout"):
                client.blpop("none", timeout)


@pytest.mark.parametrize(
    ("args", "waits_s", "wait_at"),
    [
        (("BLPOP", "k", 7), 7.0, 2),
        (("blmpop", 7.5, 1, "k", "LEFT"), 7.5, 1),
        (("BLMOVE", "k", "l", "LEFT", "RIGHT", "7"), 7.0, 5),
        (("XREAD", "COUNT", 1, "block", 7000, "STREAMS", "s", "$"), 7.0, 4),
        (("XREADGROUP", "GROUP", "block", 5, "BLOCK", 7000, "STREAMS", "s", ">"), 7.0, 5),
        (("XREADGROUP", "GROUP", "block", 5, "NOACK", "STREAMS", "BLOCK", ">"), 0.0, 0),
        (("XREAD", "STREAMS", "block", 7), 0.0, 0),
        (("XREAD", "BLOCK"), 0.0, 0),
        (("BLPOP", "k", 0), 0.0, 0),
        (("BLPOP", "k", "x"), 0.0, 0),
        (("BLPOP",), 0.0, 0),
        (("LPOP", "k", 7), 0.0, 0),
    ],
)
def test_a_command_by_its_name_may_wait_as_long(args: tuple[str | float, ...], waits_s: float, wait_at: int) -> None:
    """What it waits for is added to the deadline of the call, as for the method."""
    command = any_command(args)
    assert (command.waits_s, command.wait_at) == (waits_s, wait_at)


def test_a_read_that_waits_by_its_name_is_not_asked_of_another_node_meanwhile() -> None:
    """Silence within a blocking read's timeout does not count as a hung node."""
    harness = ClientHarness()
    patience_s: list[float] = []
    step = harness.step

    def waiting(effect: Effect) -> Outcome:
        if isinstance(effect, Exchange) and b"BLOCK" in effect.data:
            patience_s.append(effect.timeout_s)
            return [None]
        return step(effect)

    harness.step = waiting  # type: ignore[method-assign]
    assert harness.do(any_command(("XREAD", "BLOCK", 3000, "STREAMS", "s", "$"))) == [None]
    assert patience_s[0] > 5


def test_retried_blpop_uses_the_remaining_timeout() -> None:
    harness = ClientHarness()
    command = CommandQueue().blpop("k", 30).take()[0]
    assert command.kind is Kind.BLOCKING
    waits: list[bytes] = []

    def refusing(request: list[bytes]) -> bytes | ReplyError | None:
        if request[0] == b"RAFTKV.SESSION":
            return b"OK"
        waits.append(request[-1])
        harness.world.now_s += 20
        return ReplyError("CLUSTERDOWN stopping") if len(waits) == 1 else None

    harness.script = refusing
    assert harness.do(command) == [None]
    assert waits[0] == b"30"
    assert 9.5 < float(waits[1]) <= 10
    harness.core.topology.start_refresh(harness.world.now_s)
    flow = harness.core.perform(harness.slot, [command], 5.0)
    effect = flow.send(None)
    assert isinstance(effect, Exchange)
    assert 32 < effect.timeout_s <= 33


def test_one_name_is_not_several_letters() -> None:
    """Where several can be said, one may be said without a list around it."""
    queue = CommandQueue()
    for name in ("name", b"name"):
        queue.hmget("h", name).smismember("s", name).zmscore("z", name).xclaim_ids("x", "g", "c", 0, name)
    assert [command.args[1:] for command in queue.take()] == 2 * [
        (b"h", b"name"), (b"s", b"name"), (b"z", b"name"), (b"x", b"g", b"c", b"0", b"name", b"JUSTID")
    ]  # fmt: skip


def test_arguments_that_cannot_be_meant_are_refused() -> None:
    """Before anything is sent."""
    queue = CommandQueue()
    wrong: list[Callable[[], object]] = [
        lambda: queue.hset("h"),
        lambda: queue.hset("h", "a"),
        lambda: queue.hmset("h", {}),
        lambda: queue.zadd("z", {}),
        lambda: queue.zrangebyscore("z", 0, 1, start=1),
    ]
    for call in wrong:
        with pytest.raises(InvalidRequest):
            call()
    assert len(queue) == 0


def types_of_families(client: Client[bytes], text: Client[str], pipeline: Pipeline) -> None:
    """What a type checker makes of them. Checked and never run."""
    assert_type(client.hgetall("h"), dict[bytes, bytes])
    assert_type(text.hgetall("h"), dict[str, str])
    assert_type(client.zrange_with_scores("z", 0, 1), list[tuple[bytes, float]])
    assert_type(text.smembers("s"), set[str])
    assert_type(client.blpop("l", 1), tuple[bytes, bytes] | None)
    assert_type(text.xpending_range("s", "g", "-", "+", 1)[0]["times_delivered"], int)
    assert_type(text.xpending("s", "g")["min"], str | None)
    assert_type(pipeline.lpop("l"), Pipeline)


async def types_of_families_awaited(client: AsyncClient[str]) -> None:
    """The same, awaited."""
    assert_type(await client.bzpopmin("z", 1), tuple[str, str, float] | None)
