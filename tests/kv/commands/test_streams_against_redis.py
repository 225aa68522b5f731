"""Stream commands give the same reply bytes as a real redis-server, in RESP2 and RESP3.

Skipped if redis-server is not installed. IDs are auto-generated only in streams whose last ID is ahead of any clock.
"""

import random

import pytest

from raftkv.codec.resp import encode_reply
from raftkv.kv.commands.table import SPECS
from raftkv.node.router.frontend.commands.command import describe
from tests.kv.commands.stream_arguments import (
    BOUNDS,
    IDS,
    NEW_IDS,
    NUMBERS,
    WRONG_BOUNDS,
    WRONG_IDS,
    WRONG_NUMBERS,
    parsed,
    some,
)
from tests.kv.driver import Driver
from tests.kv.redis_server import RedisServer
from tests.scale import scaled

KEYS = [b"a", b"b", b"far", b"text", b"none"]
WEIGHTS_OF_KEYS = [30, 20, 15, 1, 2]
FAR_IDS = [b"*", b"*", b"99999999999999-*", b"99999999999999-5", b"18446744073709551615-*"]
NAMES = "xadd xlen xrange xrevrange xread xdel xtrim"


def key_of(rng: random.Random) -> bytes:
    """A key, mostly of a stream."""
    return rng.choices(KEYS, WEIGHTS_OF_KEYS)[0]


def cut(rng: random.Random) -> list[bytes]:
    """How a stream is to be cut. Where `~` stands there is nothing to cut, for Redis then does as it likes."""
    by_length = rng.random() < 0.5
    name = rng.choice([b"maxlen", b"MAXLEN"]) if by_length else b"minid"
    match rng.randrange(12):
        case 0:
            return [
                name,
                b"~",
                b"1000000" if by_length else b"0",
                *([b"limit", some(rng, NUMBERS, WRONG_NUMBERS)] * rng.randrange(2)),
            ]
        case 1:
            return [
                name,
                *rng.choices(
                    [b"=", b"~", b"5", b"limit", b"MAXLEN", b"minid", b"nomkstream", b"junk"], k=rng.randrange(4)
                ),
            ]
    amount = some(rng, NUMBERS, WRONG_NUMBERS) if by_length else some(rng, IDS, WRONG_IDS)
    return [name, *[b"="] * rng.randrange(2), amount, *([b"LIMIT", b"5"] if rng.random() < 0.05 else [])]


def adding(rng: random.Random, key: bytes) -> list[bytes]:
    """A request that adds an entry."""
    options = [b"NoMkStream"] if rng.random() < 0.1 else []
    if rng.random() < 0.2:
        options += cut(rng)
    place = some(rng, FAR_IDS if key == b"far" else NEW_IDS, [each for each in WRONG_IDS if each != b"*"])
    fields = [rng.choice([b"f", b"g", b"", b"\xff"]) for _ in range(rng.choice([2, 2, 2, 4, 1, 3]))]
    return [b"xadd", key, *options, place, *fields]


def reading(rng: random.Random) -> list[bytes]:
    """A request for what is new in streams."""
    keys = [key_of(rng) for _ in range(rng.randint(1, 3))]
    after = [some(rng, [*IDS, b"0", b"0", b"$"], WRONG_IDS) for _ in keys]
    after = [b"-" if given == b"+" else given for given in after]  # only newer servers take `+`
    options: list[bytes] = []
    if rng.random() < 0.4:
        options += [b"count", some(rng, NUMBERS, WRONG_NUMBERS)]
    if rng.random() < 0.05:
        options += rng.choice(
            [[b"group", b"g", b"c"], [b"noack"], [b"junk"], [b"block", b"x"], [b"block", b"-1"], [b"count"], [b"block"]]
        )
    made = [b"xread", *options, b"Streams", *keys, *after]
    return made[: -1 if rng.random() < 0.03 else None]


def request(rng: random.Random) -> list[bytes]:
    """A request of any kind, now and then a wrong one."""
    key = key_of(rng)
    match rng.choices(range(7), [40, 15, 15, 8, 6, 8, 3])[0]:
        case 0:
            made = adding(rng, key)
        case 1:
            ends = [some(rng, BOUNDS, WRONG_BOUNDS) for _ in range(2)]
            count = [b"count", some(rng, NUMBERS, WRONG_NUMBERS)] if rng.random() < 0.4 else []
            made = [rng.choice([b"xrange", b"xrevrange"]), key, *ends, *count]
        case 2:
            made = reading(rng)
        case 3:
            made = [b"xdel", key, *[some(rng, IDS, WRONG_IDS) for _ in range(rng.randint(1, 3))]]
        case 4:
            made = [b"xtrim", key, *cut(rng)]
        case 5:
            made = [rng.choice([b"xlen", b"type", b"exists"]), key]
        case _:
            renamed = [b"rename", key, rng.choice([b"a", b"b"])]
            usable = key not in (b"far", b"text", b"none")
            made = rng.choice([renamed, [b"del", key], [b"object", b"encoding", key]]) if usable else [b"xlen", key]
    if rng.random() < 0.02:
        made.append(b"extra")
    if rng.random() < 0.02:
        made.pop()
    return made


def prepared(server: RedisServer) -> Driver:
    """A machine and the server, each with a text and with a stream that is ahead of all clocks, and nothing else."""
    driver = Driver()
    for args in ([b"flushall"], [b"xadd", b"far", b"99999999999999-0", b"f", b"v"], [b"set", b"text", b"1"]):
        server.ask(args)
        driver.run(args)
    return driver


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_replies_are_those_of_redis(server: RedisServer, seed: int) -> None:
    """Random requests, right and wrong, get the same bytes from both, in RESP2 and in RESP3."""
    rng = random.Random(seed)
    protocol = 2 + seed % 2
    server.wire([b"hello", b"%d" % protocol])
    driver = prepared(server)
    for number in range(scaled(3000)):
        args = request(rng)
        assert encode_reply(driver.run(args), protocol) == server.wire(args), (number, args)


@pytest.mark.long
def test_long_streams_are_cut_as_by_redis(server: RedisServer) -> None:
    """Hundreds of entries are cut off at once, from near the beginning and from near the end, by length and by ID, and what follows."""
    server.wire([b"hello", b"2"])
    rng = random.Random(1)
    driver = prepared(server)
    last = 0
    for _ in range(scaled(60)):
        requests: list[list[bytes]] = []
        for _ in range(rng.choice([1, 30, 150, 300])):
            last += rng.randint(1, 3)
            requests.append([b"xadd", b"a", b"%d" % last, b"f", b"%d" % last])
        requests += [[b"xdel", b"a", b"%d" % rng.randint(max(last - 100, 1), last)] for _ in range(20)]
        left = rng.choice([b"0", b"1", b"5", b"70", b"200", b"100000"])
        least = b"%d" % rng.randint(max(last - rng.choice([0, 5, 300, 10_000]), 0), last + 2)
        requests.append(rng.choice([[b"xtrim", b"a", b"maxlen", left], [b"xtrim", b"a", b"minid", least]]))
        requests += [[b"xlen", b"a"], [b"xrange", b"a", b"-", b"+"], [b"xrevrange", b"a", b"+", b"-", b"count", b"3"]]
        requests.append([b"xread", b"streams", b"a", b"%d" % (last - 50 if last > 50 else 0)])
        for args in requests:
            assert encode_reply(driver.run(args), 2) == server.wire(args), args


RARE = """
xadd a limit 0 9-1 f v | xadd a limit 1 9-1 f v | xadd a nomkstream limit 0 9-1 f v | xtrim a limit 0 | xadd a maxlen 5 limit 0 9-1 f v
xread count 1 noack | xread noack | xread noack streams a 0 | xread count 1 group g
"""


@pytest.mark.parametrize("args", [line.split() for line in RARE.replace("\n", "|").split("|") if line])
def test_options_in_rare_places_are_refused_as_by_redis(server: RedisServer, args: list[str]) -> None:
    server.wire([b"hello", b"2"])
    driver = prepared(server)
    request = list(map(str.encode, args))
    assert encode_reply(driver.run(request), 2) == server.wire(request)


@pytest.mark.parametrize("name", NAMES.split())
def test_the_table_says_what_redis_says(server: RedisServer, name: str) -> None:
    """Arity, flags, keys, categories and tips."""
    server.wire([b"hello", b"2"])
    [expected] = parsed(server.wire([b"command", b"info", name.encode()]))
    [got] = parsed(encode_reply([describe(SPECS[name])], 2))
    for reply in (expected, got):
        assert isinstance(reply[6], list)
        reply[6].sort()
    assert got[:8] == expected[:8]
