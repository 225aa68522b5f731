"""DUMP and RESTORE: values round-trip through a real Redis, and invalid payloads are refused without effect."""

import random
import struct
from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.kv.algorithms.floats import format_score
from raftkv.kv.arguments import INT64_MAX
from raftkv.kv.limits.cost_limits import MAX_STEPS, TooSlowForLoop
from raftkv.kv.rdb.crc64 import crc64
from raftkv.kv.rdb.format import MAX_LZF_TOKENS, Content, decode_dump, encode_dump
from raftkv.kv.replies import OK, CommandError, Failure, Pairs, Reply, SetReply
from raftkv.kv.rows.encoding import HASH, LIST, SORTED_SET, STRING
from tests.kv.driver import Driver, lower_limits
from tests.kv.redis_server import RedisServer

WRONG_FORMAT = Failure("ERR", "Bad data format")
WRONG_CHECKSUM = Failure("ERR", "DUMP payload version or checksum are wrong")

LOOKS = {b"string": [b"get", b"k"], b"list": [b"lrange", b"k", b"0", b"-1"], b"set": [b"smembers", b"k"], b"hash": [b"hgetall", b"k"],
         b"zset": [b"zrange", b"k", b"0", b"-1", b"withscores"]}  # fmt: skip


def signed(body: bytes) -> bytes:
    """`body` with a version and its checksum."""
    data = body + b"\x0a\0"
    return data + crc64(data).to_bytes(8, "little")


# The checksum.


@pytest.mark.long
@given(st.binary(max_size=3000))
def test_the_checksum_equals_its_bitwise_definition(data: bytes) -> None:
    """The library takes other paths for long inputs, depending on the processor."""
    remainder = 0
    for byte in data:
        remainder ^= byte
        for _ in range(8):
            remainder = remainder >> 1 ^ (0x95AC9329AC4BC9B5 if remainder & 1 else 0)
    assert crc64(data) == remainder


def test_the_checksum_is_that_of_redis() -> None:
    """The example of Redis's own source."""
    assert crc64(b"123456789") == 0xE9C6D914C4B8D9CA


# The format.


@pytest.mark.parametrize(
    ("body", "content"),
    [
        (b"\r\x1b\x1b\0\0\0\x16\0\0\0\4\0\0\2f1\4\2v1\4\2f2\4\2v2\xff", Content(HASH, [b"f1", b"v1", b"f2", b"v2"])),
        (b"\x0e\1\r\r\0\0\0\n\0\0\0\1\0\0\xf8\xff", Content(LIST, [b"7"])),
        (
            b"\x0c\x19\x19\0\0\0\x16\0\0\0\4\0\0\3one\5\xf2\2\3two\5\xf3\xff",
            Content(SORTED_SET, [b"one", b"two"], [1.0, 2.0]),
        ),
        (b"\0\xc3\x09\x40\x64\1aa\xe0\x57\0\1aa", Content(STRING, [b"a" * 100])),
    ],
)
def test_dumps_of_older_redis_versions_are_read(body: bytes, content: Content) -> None:
    """Ziplists, which Redis has written until 6.2, and strings that are compressed."""
    assert decode_dump(signed(body), 1000, 10) == content


def test_a_ziplist_has_numbers_of_any_width() -> None:
    """Of 8, 16, 24, 32 and 64 bits, and strings of any length."""
    long = b"x" * 20_000
    entries = [
        b"\xfe\x85",
        b"\xc0\0\x80",
        b"\xf0\0\0\x80",
        b"\xd0\0\0\0\x80",
        b"\xe0" + bytes(7) + b"\x80",
        b"\x41\0" + b"y" * 256,
    ]
    packed = (
        bytes(10)
        + b"".join(b"\0" + entry for entry in entries)
        + b"\xfe\0\0\0\0\x80"
        + len(long).to_bytes(4)
        + long
        + b"\xff"
    )
    numbers = [-123, -(2**15), -(2**23), -(2**31), -(2**63)]
    wanted = [*(b"%d" % number for number in numbers), b"y" * 256, long]
    assert decode_dump(signed(b"\x0a\x80" + len(packed).to_bytes(4) + packed), 10**6, 10) == Content(LIST, wanted)


@pytest.mark.long
@given(st.binary(max_size=200), st.sampled_from([0, 1, 2, 4, 5, 10, 11, 12, 13, 14, 16, 17, 18, 20, 24, 25]))
def test_anything_is_a_value_or_refused(body: bytes, form: int) -> None:
    """Whatever the bytes are: no other error comes of them, and nothing larger than allowed."""
    try:
        content = decode_dump(signed(bytes([form]) + body), 100, 10)
    except CommandError:
        return
    assert sum(map(len, content.elements)) <= 300  # numbers in a few bytes have some digits
    assert decode_dump(encode_dump(content), 10**6, 10**6) == content


def test_few_bytes_make_no_large_value() -> None:
    """What is compressed, or packed, says before how long it is, or is measured while it grows."""
    for body in (
        b"\0\xc3\x05\x80\xff\xff\xff\xff\0x\xff\xff\0",
        b"\1\x80\xff\xff\xff\xff",
        b"\x0b\x08\x02\0\0\0\xff\xff\xff\xff",
    ):
        driver = Driver()
        [reply] = driver.write([b"restore", b"k", b"0", signed(body)])
        assert driver.write([b"restore", b"k", b"9223372036854775807", signed(body)]) == [
            reply
        ]  # as Redis, which looks at that first
        assert isinstance(reply, Failure)
        assert driver.read("exists k") == 0


def test_a_value_has_bounds(monkeypatch) -> None:
    """A string as long as any command makes one, and so many elements as a write may visit."""
    driver = Driver()
    lower_limits(monkeypatch, string_bytes=5000, elements=1000)
    for size, reply in (
        (5000, OK),
        (
            5001,
            Failure("ERR", "the value exceeds the size limit of RESTORE, 5000 bytes"),
        ),
    ):
        assert driver.write([b"restore", b"k", b"0", encode_dump(Content(STRING, [bytes(size)])), b"replace"]) == [
            reply
        ]
    many = encode_dump(Content(LIST, [b""] * 1001))
    assert driver.write([b"restore", b"l", b"0", many]) == [
        Failure("ERR", "the value exceeds the element limit of RESTORE, 1000 elements")
    ]


def test_a_value_in_too_many_pieces_is_refused() -> None:
    """Each takes its time: as many as a long text has are read, and counted among the steps of the entry."""
    steps: list[int] = []
    for pieces in (1000, 1001):
        body = b"\0\xc3\x80" + (2 * pieces).to_bytes(4) + b"\x80" + pieces.to_bytes(4) + b"\0x" * pieces
        if pieces == 1000:
            assert decode_dump(signed(body), pieces, 1, steps.append, max_tokens=1000) == Content(
                STRING, [b"x" * pieces]
            )
            continue
        with pytest.raises(CommandError, match="too long to decompress"):
            decode_dump(signed(body), pieces, 1, steps.append, max_tokens=1000)
    assert MAX_STEPS // 4 < sum(steps) * MAX_LZF_TOKENS // 1000 < MAX_STEPS


def test_there_are_no_more_nodes_than_elements_may_be() -> None:
    """Though nodes without any are left out, as Redis does."""
    node = b"\2\7" + bytes(6) + b"\xff"
    last = b"\2\x0a" + bytes(6) + b"\x81a\2\xff"
    assert decode_dump(signed(b"\x12\5" + 4 * node + last), 100, 5) == Content(LIST, [b"a"])
    with pytest.raises(CommandError, match="element limit"):
        decode_dump(signed(b"\x12\6" + 5 * node + last), 100, 5)


# The commands.


def test_a_long_value_is_dumped_in_another_thread() -> None:
    """Its checksum takes long."""
    driver = Driver()
    driver.write([b"set", b"k", bytes(1 << 20)])
    with pytest.raises(TooSlowForLoop):
        driver.read("dump k")
    assert driver.run("dump k") == encode_dump(Content(STRING, [bytes(1 << 20)]))


def test_an_unrepresentable_expiry_time_is_refused() -> None:
    """Nothing would be stored, and what was there would be gone."""
    driver = Driver()
    driver.write("set k v")
    for request in ([b"restore", b"new", b"%d" % INT64_MAX], [b"restore", b"k", b"%d" % INT64_MAX]):
        refused = driver.write([*request, encode_dump(Content(STRING, [b"w"])), b"replace"])
        assert refused == [Failure("ERR", "Invalid TTL value, must be >= 0")]
    assert driver.read("exists k new") == 1
    assert driver.write(
        [b"restore", b"k", b"%d" % INT64_MAX, encode_dump(Content(STRING, [b"w"])), b"replace", b"absttl"]
    ) == [OK]


DUE_MS = 4102444800000
REDIS_7_4 = {
    "listpack": (
        "1900d8c32cbb0300002e2e00000009008161020101f400d8c32cbb0300000981"
        "63020301f4f4d9c32cbb03000009816202827879030001ff0c009d6132c3a4a0"
        "bec0"
    ),
    "table": ("1800d8c32cbb0300000341f50163c003000162027879010161c0010c0018c730b0428a24a2"),
}
"""What Redis 7.4.7 dumps of a hash with a = 1 until `DUE_MS`, c = 3 for 500 ms more, and b = xy for ever."""


@pytest.mark.parametrize("form", REDIS_7_4)
def test_fields_of_redis_come_with_their_times(form: str) -> None:
    """In both forms; what is due already stays away."""
    driver = Driver()
    data = bytes.fromhex(REDIS_7_4[form])
    assert driver.run([b"restore", b"h", b"0", data]) == OK
    assert driver.read("hmget h a b c") == [b"1", b"xy", b"3"]
    assert driver.read("hpexpiretime h fields 3 a b c") == [DUE_MS, -1, DUE_MS + 500]
    driver.now_ms = DUE_MS + 100
    assert driver.run([b"restore", b"late", b"0", data]) == OK
    assert driver.read("hkeys late") in ([b"b", b"c"], [b"c", b"b"])


def test_a_value_comes_back_with_its_time() -> None:
    """For so many milliseconds, or until a moment; one that is over leaves nothing, also of what was there."""
    driver = Driver()
    driver.write("rpush l a b", "set other x")
    data = driver.read("dump l")
    assert isinstance(data, bytes)
    assert driver.write([b"restore", b"l", b"0", data]) == [Failure("BUSYKEY", "Target key name already exists.")]
    assert driver.write([b"restore", b"other", b"5000", data, b"replace"]) == [OK]
    assert (driver.read("lrange other 0 -1"), driver.read("pttl other")) == ([b"a", b"b"], 5000)
    assert driver.write([b"restore", b"other", b"%d" % (driver.now_ms + 9), data, b"REPLACE", b"absttl"]) == [OK]
    assert driver.read("pttl other") == 9
    assert driver.write([b"restore", b"other", b"1", data, b"REPLACE", b"ABSTTL"]) == [OK]
    assert driver.read("exists other") == 0
    assert driver.read("dump other") is None


NO_SCORE = struct.pack("<d", float("nan"))


@pytest.mark.parametrize(
    "body", [b"", b"\7", b"\x15\0", b"\1\0", b"\4\2\1a\1b\1a\1c", b"\5\1\1a" + NO_SCORE, b"\0\1ab"]
)
def test_invalid_dump_is_refused(body: bytes) -> None:
    """An unknown type, nothing, a name that comes twice, a score that is no number, and bytes behind the end."""
    driver = Driver()
    assert driver.write([b"restore", b"k", b"0", signed(body)]) == [WRONG_FORMAT]
    assert driver.write([b"restore", b"k", b"0", signed(body)[:-1] + b"?"]) == [WRONG_CHECKSUM]
    assert driver.read("exists k") == 0


def value(rng: random.Random) -> list[list[bytes]]:
    """Requests that make a value of any type and size at k."""
    words = [b"%d" % rng.randint(-(2**bits), 2**bits) for bits in (2, 6, 12, 15, 23, 31, 62)]
    words += [
        bytes(rng.choices(b"ab", k=rng.choice([0, 1, 30, 70, 5000]))),
        rng.randbytes(rng.choice([3, 70, 300])),
        b"x" * 300,
        b"01",
    ]
    count = rng.choice([1, 3, 20, 600])
    some = [rng.choice(words) + (b"%d" % rng.randrange(count) if rng.random() < 0.7 else b"") for _ in range(count)]
    numbers = [
        b"%d" % rng.randint(-(2**40), 2**40) if rng.random() < 0.1 else b"%d" % rng.randrange(999) for _ in range(count)
    ]
    scores = [rng.choice([b"1", b"-2.5", b"inf", b"1e300", b"0.1", b"12345678"]) for _ in some]
    match rng.randrange(6):
        case 0:
            return [[b"set", b"k", rng.choice(words)]]
        case 1:
            return [[b"rpush", b"k", *some]]
        case 2:
            return [[b"sadd", b"k", *some]]
        case 3:
            return [[b"sadd", b"k", *numbers]]
        case 4:
            return [[b"hset", b"k", *(word for pair in zip(some, reversed(some), strict=True) for word in pair)]]
        case _:
            return [[b"zadd", b"k", *(word for pair in zip(scores, some, strict=True) for word in pair)]]


def shown(kind: bytes, reply: Reply) -> object:
    """A value, without an order where it has none."""
    if isinstance(reply, SetReply):
        reply = reply.members
    if isinstance(reply, dict):
        reply = [half for pair in reply.items() for half in pair]
    if isinstance(reply, Pairs):
        reply = [
            half
            for member, score in reply.pairs
            for half in (member, format_score(score) if isinstance(score, float) else score)
        ]
    if not isinstance(reply, list):
        return reply
    if kind == b"hash":
        return sorted(map(repr, zip(reply[::2], reply[1::2], strict=True)))
    return sorted(map(repr, reply)) if kind == b"set" else reply


def look(ask: object, kind: bytes) -> object:
    """What is at k."""
    assert callable(ask)
    return shown(kind, ask(LOOKS[kind]))


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.long
def test_values_move_between_redis_and_raftkv(server: RedisServer, seed: int) -> None:
    """What either dumps, the other restores to the same, in all the forms that Redis has for it; short strings are the same bytes."""
    rng = random.Random(seed)
    for _ in range(60):
        driver = Driver()
        server.ask([b"flushall"])
        requests: Sequence[list[bytes]] = value(rng)
        for request in requests:
            assert server.ask(request) == driver.run(request)
        kind = server.ask([b"type", b"k"])
        name = getattr(kind, "text", "").encode()
        wanted = look(server.ask, name)
        theirs, ours = server.ask([b"dump", b"k"]), driver.run([b"dump", b"k"])
        assert isinstance(theirs, bytes)
        assert isinstance(ours, bytes)
        assert theirs == ours or name != b"string" or len(ours) > 20
        assert server.ask([b"restore", b"k", b"0", ours, b"replace"]) == OK
        assert driver.run([b"restore", b"k", b"0", theirs, b"replace"]) == OK
        assert look(server.ask, name) == look(driver.run, name) == wanted
