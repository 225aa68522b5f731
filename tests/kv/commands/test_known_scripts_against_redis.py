"""The native implementations of known scripts behave like the original Lua on a real redis-server.

Skipped if redis-server is not installed.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from importlib.resources import files

import pytest
from celery.backends import redis as celery_backend
from django_redis.client import DefaultClient
from huey.storage import SCHEDULE_POP_LUA
from kombu.transport import redis as celery_transport
from redis import Redis
from rq import Queue, rate_limit, scripts

from raftkv.kv.commands.known_scripts import PROGRAMS
from raftkv.kv.deferral import DEFERRED
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.script_cache import sha1_of
from raftkv.kv.scripts.v1_scripts import is_known
from tests.kv.driver import Driver
from tests.kv.redis_server import RedisServer
from tests.scale import scaled

JOBS = [b"j1", b"j2", b"j3", b"j4"]
KEYS = [
    *[b"rq:job:" + job for job in JOBS],
    *[b"rq:results:" + job for job in JOBS],
    *[b"rq:job:" + job + b":dependents" for job in JOBS],
    *[b"rq:executions:" + job for job in JOBS],
    *[
        b"rq:queue:q",
        b"rq:queue:p",
        b"rq:scheduled:q",
        b"rq:queues",
        b"rq:lock",
        b"rq:rl:k",
        b"rq:rl:k:allowed",
        b"rq:rl:k:rate_limited",
    ],
    *[b"rq:rl-keys", b"counter"],
]
NUMBERS = [b"1", b"2", b"0", b"-1", b"100", b"1.5", b"2000000000", b"1790000000", b"0.0", b"99999999999999999999"]
SECONDS = [b"500", b"900", *NUMBERS[2:]]
"""For how long something may be there: only Redis has a clock that runs, and a busy machine may take seconds for a call."""

LIMITS = [b"moving", b"sliding", b"sliding/-1", b"fixed", b"schedule"]
"""Where the library `limits` counts, and the schedule of Huey."""
CHORD = [b"chord.j", b"chord.t", b"chord.s", b"chord.d", b"chord", b"chord.c"]
"""Results, how many more or fewer there are than was thought, how many there are, which are there, the group, and who has claimed them."""

Ask = Callable[[list[bytes]], Reply]


class Recorder(Redis):
    """A client that notes the scripts that it is to send, and sends nothing."""

    def __init__(self) -> None:
        self.seen: list[bytes] = []

    def eval(self, script: str, numkeys: int, *args: object) -> int:
        """Note a script."""
        self.seen.append(script.encode())
        return 1

    def register_script(self, script: str | bytes) -> Callable[..., int]:  # type: ignore[override]
        """Note a script."""
        self.seen.append(script if isinstance(script, bytes) else script.encode())
        return lambda **_: 1


def sent_by_django_redis() -> list[bytes]:
    """The two scripts that increase a counter."""
    recorder = Recorder()
    client = DefaultClient.__new__(DefaultClient)
    client.make_key = lambda key, **_: key
    for ignoring in (False, True):
        client.incr("counter", client=recorder, ignore_key_check=ignoring)
    return recorder.seen


def sent_by_empty() -> bytes:
    """The script that empties a queue of RQ."""
    recorder = Recorder()
    Queue("q", connection=recorder).empty()  # type: ignore[no-untyped-call]
    return recorder.seen[-1]


def sent_by_older_empty() -> bytes:
    """The same of RQ before 3.0, which had no more keys of a job to delete than these."""
    lines = sent_by_empty().splitlines(keepends=True)
    kept = [line for line in lines if b"local result_prefix" not in line]
    return b"".join(kept).replace(b", result_prefix..job_id", b"")


def fields(rng: random.Random) -> list[bytes]:
    """Some of what a job says of itself."""
    some: list[bytes] = []
    for field, values in (
        (b"origin", [b"q", b"p"]),
        (b"status", [b"rate_limited", b"queued", b"started", b"finished"]),
        (b"enqueue_at_front", [b"1", b"0"]),
        (b"data", [b"\x00\xff", b""]),
    ):
        if rng.random() < 0.8:
            some += [field, rng.choice(values)]
    return some


def call(rng: random.Random) -> list[bytes]:
    """A call of one of the scripts, as its program makes it: the text, the keys, the arguments."""
    job = rng.choice(JOBS)
    key = b"rq:job:" + job
    limit = [b"rq:rl:k:allowed", b"rq:rl:k:rate_limited"]
    limiting = [rng.choice([b"1", b"2", b"3", b"0"]), rng.choice(NUMBERS[:-1]), b"2026-01-01", b"rq:queue:", b"rq:job:"]
    acquire, release = rate_limit.ACQUIRE_AND_ENQUEUE_SCRIPT, rate_limit.RELEASE_AND_ENQUEUE_SCRIPT
    match rng.randrange(18):
        case 14 | 15 | 16 | 17:
            return limiting_call(rng)
        case 11 | 12 | 13:
            return chord_call(rng)
        case 0:
            args = [job, rng.choice([b"L", b"R", b"N"]), rng.choice(SECONDS), *fields(rng)]
            return [scripts.UNIQUE_ENQUEUE_SCRIPT.encode(), b"2", key, b"rq:queue:q", *args]
        case 1:
            args = [job, rng.choice(SECONDS), rng.choice(NUMBERS), b"rq:queue:q", *fields(rng)]
            return [scripts.UNIQUE_SCHEDULE_SCRIPT.encode(), b"3", key, b"rq:scheduled:q", b"rq:queues", *args]
        case 2 | 3:
            owner = [b"rq:lock", rng.choice([b"me", b"you"])]
            if rng.random() < 0.5:
                return [scripts.RELEASE_LOCK_SCRIPT.encode(), b"1", *owner]
            return [scripts.ACQUIRE_OR_REFRESH_LOCK_SCRIPT.encode(), b"1", *owner, rng.choice([*SECONDS, b"x", b""])]
        case 4:
            return [rng.choice([sent_by_empty(), sent_by_older_empty()]), b"1", b"rq:queue:q"]
        case 5:
            return [acquire.encode(), b"2", *limit, *limiting]
        case 6:
            return [release.encode(), b"2", *limit, *limiting, job]
        case 7:
            stale = rate_limit.RELEASE_STALE_AND_ENQUEUE_SCRIPT.encode()
            return [stale, b"4", *limit, key, b"rq:executions:" + job, *limiting, job]
        case 8:
            return [rate_limit.CLEANUP_REGISTRY_SCRIPT.encode(), b"4", *limit, b"rq:rl:k", b"rq:rl-keys", b"k"]
        case _:
            return [rng.choice(sent_by_django_redis()), b"1", b"counter", rng.choice([*NUMBERS, b"x"])]


def of_limits(name: str) -> bytes:
    """A script of the library `limits`."""
    return (files("limits") / "resources/redis/lua_scripts" / f"{name}.lua").read_bytes()


def limiting_call(rng: random.Random) -> list[bytes]:
    """A call of one of the scripts that count what happens within some time, or of that which takes what is due."""
    amount, most, seconds = rng.choice([b"1", b"1", b"2", b"9"]), rng.choice([b"3", b"5"]), rng.choice([b"60", b"500"])
    now = b"%.3f" % rng.uniform(1_790_000_000, 1_790_000_200)
    match rng.randrange(6):
        case 0:
            return [of_limits("incr_expire"), b"1", b"fixed", seconds, amount]
        case 1:
            return [of_limits("moving_window"), b"1", b"moving", now, most]
        case 2:
            return [of_limits("acquire_moving_window"), b"1", b"moving", now, most, seconds, amount]
        case 3:
            return [of_limits("sliding_window"), b"2", b"sliding/-1", b"sliding", seconds]
        case 4:
            return [of_limits("acquire_sliding_window"), b"2", b"sliding/-1", b"sliding", most, seconds, amount]
        case _:
            return [SCHEDULE_POP_LUA.encode(), b"1", b"schedule", rng.choice(NUMBERS)]


def chord_call(rng: random.Random) -> list[bytes]:
    """A call of one of the scripts by which Celery collects the results of a chord."""
    results, difference, size, done, _, claim = CHORD
    owner = [rng.choice([b"me", b"you"]), rng.choice([b"100", b"5000"])]
    match rng.randrange(6):
        case 0:
            return [celery_backend.CHORD_CLEANUP_LUA.encode(), b"5", claim, results, difference, size, done, *owner]
        case 1:
            return [celery_backend.CHORD_CLAIM_EXTEND_LUA.encode(), b"2", claim, size, *owner]
    place, ttls = rng.choice([b"0", b"1", b"+inf"]), [rng.choice([b"0", b"1000"]), rng.choice([b"0", b"90000"])]
    args = [
        rng.choice(JOBS),
        rng.choice([b"r1", b"r2"]),
        rng.choice([b"1", b"1", b"0"]),
        place,
        *ttls,
        owner[1],
        owner[0],
    ]
    return [celery_backend.CHORD_PART_RETURN_LUA.encode(), b"6", *CHORD, *args]


def preparation(rng: random.Random) -> list[bytes]:
    """A request that changes what scripts will find, now and then into something that they do not expect."""
    job = rng.choice(JOBS)
    match rng.randrange(13):
        case 11:
            return [b"zadd", b"schedule", rng.choice(NUMBERS), job]
        case 12:
            return [b"pexpire", rng.choice(LIMITS), rng.choice([b"31111", b"91111", b"711111"])]
        case 9:
            return [b"set", rng.choice(CHORD[1:3]), rng.choice([b"0", b"1", b"2"])]
        case 10:
            return [b"del", rng.choice(CHORD)]
        case 0:
            return [b"hset", b"rq:job:" + job, *(fields(rng) or [b"status", b"queued"])]
        case 1:
            return [b"del", rng.choice(KEYS)]
        case 2:
            return [b"rpush", rng.choice([b"rq:queue:q", b"rq:queue:p"]), *rng.choices(JOBS, k=rng.randint(1, 3))]
        case 3 | 4:
            key = rng.choice([b"rq:rl:k:allowed", b"rq:rl:k:rate_limited", b"rq:executions:" + job])
            return [b"zadd", key, rng.choice(NUMBERS), job]
        case 5:
            return [b"sadd", rng.choice([b"rq:rl-keys", b"rq:job:" + job + b":dependents"]), b"k", b"other"]
        case 6:
            return [b"set", rng.choice([b"counter", b"rq:lock", b"rq:results:" + job]), rng.choice([b"5", b"me", b"x"])]
        case 7:
            return [b"hset", b"rq:rl:k", b"concurrency", b"2"]
        case _:
            return (
                [b"set", rng.choice(KEYS), b"not what it should be"] if rng.random() < 0.2 else [b"exists", b"counter"]
            )


def state(ask: Ask) -> list[Reply]:
    """What is under all keys, and whether it expires."""
    found: list[Reply] = []
    for key in [*KEYS, *CHORD, *LIMITS]:
        kind = ask([b"type", key])
        name = getattr(kind, "text", "none")
        ways = {
            "string": [b"get", key],
            "hash": [b"hgetall", key],
            "list": [b"lrange", key, b"0", b"-1"],
            "set": [b"smembers", key],
        }
        content = ask(ways.get(name, [b"zrange", key, b"0", b"-1", b"withscores"])) if name != "none" else None
        left = ask([b"ttl", key])
        found.append(
            [name.encode(), comparable(content), isinstance(left, int) and round(left, -2)]
        )  # some seconds pass at one side
    return found


def comparable(reply: Reply) -> Reply:
    """A reply, without the order of what has none, and in the terms of RESP2."""
    members = getattr(reply, "members", None)
    pairs = getattr(reply, "pairs", None)
    if isinstance(reply, dict):
        pairs = list(reply.items())
    if pairs is not None:
        reply = [half for pair in pairs for half in pair]
    plain = members if members is not None else reply
    if not isinstance(plain, list):
        return plain
    ordered: list[Reply] = [*sorted(map(spelled, plain))]
    return ordered


def near(expected: Reply, got: Reply) -> bool:
    """Whether two replies are the same, but for the milliseconds that pass at one side alone."""
    if not (isinstance(expected, list) and isinstance(got, list)):
        return got == expected
    pairs = zip(expected, got, strict=True)
    return all(
        one == other or (isinstance(one, int) and isinstance(other, int) and 0 < other - one < 5000)
        for one, other in pairs
    )


def spelled(item: Reply) -> bytes:
    """An element, as RESP2 has it."""
    return b"%.17g" % item if isinstance(item, float) else item if isinstance(item, bytes) else repr(item).encode()


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.long
def test_scripts_do_what_redis_makes_of_their_text(server: RedisServer, seed: int) -> None:
    """Random calls in random states get the same replies, errors included, and leave the same behind. After an error Redis keeps what the
    script had done, and the machine nothing of it: there both are given the same state again."""
    rng = random.Random(seed)
    driver = Driver()
    server.ask([b"flushall"])
    for number in range(scaled(600)):
        request = [b"eval", *call(rng)] if rng.random() < 0.6 else preparation(rng)
        expected, got = server.ask(request), driver.run(request)
        assert near(expected, got), (number, request)
        if isinstance(expected, Failure) and request[0] == b"eval":
            for key in [*KEYS, *CHORD, *LIMITS]:
                for ask in (server.ask, driver.run):
                    ask([b"del", key])
        elif request[0] == b"eval":
            assert state(driver.run) == state(server.ask), (number, request)


def test_the_queues_of_an_exchange_are_forgotten_when_nobody_refreshes_them(server: RedisServer) -> None:
    """Celery notes until when; what has none that stays goes then, and what has loses its deadline."""
    driver = Driver()
    refresh, sweep = (text.encode() for text in (celery_transport.REFRESH_BINDING, celery_transport.SWEEP_BINDINGS))
    for ask in (server.ask, driver.run):
        ask([b"flushall"])
        for exchange, ttl_ms in ((b"a", b"-5"), (b"b", b"-5"), (b"c", b"3600000")):
            assert ask([b"eval", refresh, b"2", b"table:" + exchange, b"deadlines", b"queue", exchange, ttl_ms]) is None
        ask([b"sadd", b"stays:b", b"queue"])
        assert ask([b"eval", sweep, b"1", b"deadlines", b"table:", b"stays:", b"100"]) == 2
        assert ask([b"exists", b"table:a", b"table:b", b"table:c"]) == 2
        assert ask([b"zrange", b"deadlines", b"0", b"-1"]) == [b"c"]


def test_a_script_that_fails_changes_nothing(server: RedisServer) -> None:
    """Where the second thing that a script does fails, the first is undone; Redis keeps it."""
    driver = Driver()
    request = [
        b"eval",
        scripts.UNIQUE_ENQUEUE_SCRIPT.encode(),
        b"2",
        b"rq:job:j",
        b"rq:queue:q",
        b"j",
        b"R",
        b"-1",
        b"status",
        b"queued",
    ]
    for ask, left in ((server.ask, 1), (driver.run, 0)):
        ask([b"flushall"])
        ask([b"set", b"rq:queue:q", b"no list"])
        assert isinstance(ask(request), Failure)
        assert ask([b"exists", b"rq:job:j"]) == left


def test_a_counter_beyond_lua_precision_is_returned_exactly(server: RedisServer) -> None:
    """Redis keeps such a number, and answers it as the nearest double; here it is answered as it is."""
    driver = Driver()
    for ask in (server.ask, driver.run):
        ask([b"set", b"counter", b"9007199254740993"])
    request = [b"eval", sent_by_django_redis()[0], b"1", b"counter", b"2"]
    assert (server.ask(request), driver.run(request)) == (9007199254740996, 9007199254740995)
    assert driver.run([b"get", b"counter"]) == server.ask([b"get", b"counter"]) == b"9007199254740995"


def test_scripts_are_refused_that_are_called_otherwise() -> None:
    """Another number of keys or arguments, words for numbers, half a field: these are refused before anything is done."""
    driver = Driver()
    text = scripts.UNIQUE_ENQUEUE_SCRIPT.encode()
    for args in (
        [b"1", b"a", b"j", b"R", b"-1"],
        [b"2", b"a", b"b", b"j", b"R"],
        [b"2", b"a", b"b", b"j", b"R", b"0x10"],
        [b"2", b"a", b"b", b"j", b"R", b"-1", b"field"],
    ):
        reply = driver.run([b"eval", text, *args])
        assert isinstance(reply, Failure), args
        assert reply.message.startswith(("this script requires", "this script accepts")), args


@pytest.mark.long
def test_a_queue_too_long_to_be_emptied_at_once_stays() -> None:
    """A script whose calls would keep the nodes from everything else is refused, and nothing of it is done."""
    driver = Driver(version=1)
    for _ in range(20):
        driver.run([b"rpush", b"rq:queue:q", *[b"%d" % number for number in range(1_000)]])
    reply = driver.run([b"eval", sent_by_empty(), b"1", b"rq:queue:q"])
    assert isinstance(reply, Failure)
    assert driver.run([b"llen", b"rq:queue:q"]) == 20_000


def test_elements_that_a_script_generates_are_counted() -> None:
    """A request of some bytes makes thousands of elements: a pipeline of them is deferred in part."""
    driver = Driver()
    asked = [
        [b"eval", of_limits("acquire_moving_window"), b"1", b"k%d" % n, b"1700000000", b"5000", b"100", b"5000"]
        for n in range(20)
    ]
    replies = driver.write(*asked)
    assert replies[:2] == [1, 1]
    assert replies[-1] == DEFERRED


def test_a_window_that_another_program_has_filled_is_full() -> None:
    """Also with a number that leaves no other beside it."""
    driver = Driver()
    driver.write([b"set", b"before", b"9" * 300, b"px", b"10000000000"])
    assert (
        driver.run([b"eval", of_limits("acquire_sliding_window"), b"2", b"before", b"now", b"5", b"10", b"1"]) is None
    )


def test_the_scripts_of_the_programs_are_known() -> None:
    """The programs that are installed here send the texts that are known."""
    texts = [
        *sent_by_django_redis(),
        sent_by_empty(),
        sent_by_older_empty(),
        *[
            text.encode()
            for module in (scripts, rate_limit)
            for name, text in vars(module).items()
            if name.endswith("_SCRIPT")
        ],
        *[text.encode() for name, text in vars(celery_backend).items() if name.endswith("_LUA")],
        *[text.encode() for text in vars(celery_transport).values() if isinstance(text, str) and "redis.call" in text],
        SCHEDULE_POP_LUA.encode(),
        *map(
            of_limits,
            ("incr_expire", "moving_window", "acquire_moving_window", "sliding_window", "acquire_sliding_window"),
        ),
    ]
    assert len(texts) == len(PROGRAMS) == 23
    assert all(is_known(sha1_of(text).decode()) for text in texts)
