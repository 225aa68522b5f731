"""DUMP and RESTORE of streams: they round-trip through a real Redis with their groups, and invalid payloads do no harm."""

import random
import re
from collections.abc import Callable
from typing import cast

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from raftkv.codec.resp import encode_reply
from raftkv.kv.rdb.crc64 import crc64
from raftkv.kv.rdb.stream_format import (
    ConsumerContent,
    Delivered,
    GroupContent,
    StreamContent,
    decode_stream_dump,
    encode_stream_dump,
)
from raftkv.kv.replies import OK, CommandError, Failure
from tests.kv.commands.stream_group_requests import request
from tests.kv.driver import Driver, lower_limits
from tests.kv.redis_server import RedisServer

LOOKS = [
    [b"xrange", b"k", b"-", b"+"],
    [b"xinfo", b"stream", b"k", b"full", b"count", b"0"],
    [b"xinfo", b"groups", b"k"],
]
LENGTHS = [0, 1, 63, 64, 100, 4090, 4095, 4096, 16_377, 16_379, 70_000]
"""Of values: where the forms of a string and of its length change."""


def signed(body: bytes) -> bytes:
    """`body` with a version and its checksum."""
    data = body + b"\x0a\0"
    return data + crc64(data).to_bytes(8, "little")


class Sides:
    """A machine and the judge, which have the same at k now and then."""

    def __init__(self, server: RedisServer) -> None:
        self.server = server
        self.driver = Driver()
        server.wire([b"flushall"])
        server.wire([b"hello", b"2"])

    def contents(self) -> list[bytes]:
        """What the judge has, and what the machine has. In how many nodes the judge keeps it is of no concern."""
        told = [
            b"".join(map(self.server.wire, LOOKS)),
            b"".join(encode_reply(self.driver.run(look), 2) for look in LOOKS),
        ]
        return [re.sub(rb"(radix-tree-(?:keys|nodes)\r\n):\d+", rb"\1", each) for each in told]

    def go_and_come_back(self) -> None:
        """The machine takes what the judge has dumped, and the judge what the machine makes of that."""
        data = self.server.ask([b"dump", b"k"])
        assert isinstance(data, bytes)
        assert self.driver.run([b"restore", b"k", b"0", data, b"replace"]) == OK
        expected, got = self.contents()
        assert got == expected
        data = self.driver.run([b"dump", b"k"])
        assert isinstance(data, bytes)
        assert self.server.ask([b"restore", b"k", b"0", data, b"replace"]) == OK
        assert self.contents() == [expected, got]


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.long
def test_streams_go_to_redis_and_come_back(server: RedisServer, seed: int) -> None:
    """Whatever was done to a stream and its groups: entries, IDs, what is pending, for whom and since when. There it can be used on."""
    rng = random.Random(seed)
    sides = Sides(server)
    for _ in range(60):
        for _ in range(30):
            args = [b"k" if arg == b"a" else arg for arg in request(rng)]
            if args[0] not in (b"rename", b"copy", b"del"):
                server.wire(args)
        if server.ask([b"exists", b"k"]):
            sides.go_and_come_back()


@pytest.mark.long
def test_entries_of_any_length_and_number_go_to_redis_and_come_back(server: RedisServer) -> None:
    """Where the forms of strings, of lengths and of nodes change."""
    sides = Sides(server)
    for number, size in enumerate(LENGTHS, 1):
        server.ask([b"xadd", b"k", b"%d" % number, b"f", b"x" * size, b"y" * size, b"-17"])
        sides.go_and_come_back()
    for number in range(100, 450):
        server.ask([b"xadd", b"k", b"%d-18446744073709551615" % number, b"f", b"%d" % -(number**5)])
    server.ask([b"xadd", b"k", b"18446744073709551615-1", b"f", b"v"])
    server.ask([b"xdel", b"k", b"200-18446744073709551615"])
    sides.go_and_come_back()


def test_a_boundary_length_does_not_crash_the_server(server: RedisServer) -> None:
    """Its own payload is read. It either loads ours, or is so old that it refuses it."""
    sides = Sides(server)
    server.ask([b"xadd", b"k", b"1", b"f", b"x" * 16_378])
    assert sides.driver.run([b"restore", b"k", b"0", server.ask([b"dump", b"k"])]) == OK
    reply = server.ask([b"restore", b"k", b"0", sides.driver.run("dump k"), b"replace"])
    assert reply in (OK, Failure("ERR", "DUMP payload version or checksum are wrong"))
    expected, got = sides.contents()
    assert got == expected


# What comes from elsewhere.

OF_REDIS_7_2 = StreamContent(
    [((1, 1), [b"f", b"v"])],
    (1, 1),
    (0, 0),
    1,
    [GroupContent(b"g", (1, 1), 1, {(1, 1): Delivered(5, 2)}, [ConsumerContent(b"c", 7, [(1, 1)])])],
)


def test_the_forms_of_other_versions_are_read() -> None:
    """Redis 7.2 says also when a consumer was given something last; Redis 5 says nothing of what was deleted, added and read."""
    body = encode_stream_dump(OF_REDIS_7_2)[:-10]
    seen = (7).to_bytes(8, "little")
    newer = b"\x15" + body[1:].replace(seen, 2 * seen)
    assert decode_stream_dump(signed(newer), 1000, 10) == OF_REDIS_7_2
    remembered = b"\1\1\1" + b"\1\1\0\0\1"
    assert body.count(remembered) == 1
    older = b"\x0f" + body[1:].replace(remembered, b"\1\1\1").replace(b"\1g\1\1\1", b"\1g\1\1")
    found = decode_stream_dump(signed(older), 1000, 10)
    assert (found.entries, found.added, found.groups[0].read) == (OF_REDIS_7_2.entries, 1, None)
    driver = Driver()
    assert driver.run([b"restore", b"k", b"0", signed(older)]) == OK
    [group] = cast("list[dict[bytes, object]]", driver.run("xinfo groups k"))
    assert (group[b"entries-read"], group[b"lag"], group[b"pending"]) == (1, 0, 1)


def test_a_stream_that_cannot_be_is_refused() -> None:
    """This covers unordered or too large IDs, pending entries with no or two consumers, and duplicate names."""
    whole = OF_REDIS_7_2
    [group] = whole.groups
    entry = whole.entries[0]
    wrong = [
        replace(whole, entries=[entry, entry]),
        replace(whole, entries=[((2, 0), [b"f", b"v"])]),
        replace(whole, entries=[((0, 0), [b"f", b"v"])]),
        replace(whole, groups=[group, group]),
        replace(whole, groups=[replace(group, members=[])]),
        replace(whole, groups=[replace(group, members=[*group.members, ConsumerContent(b"d", 0, [(1, 1)])])]),
        replace(whole, groups=[replace(group, members=[*group.members, ConsumerContent(b"c", 0, [])])]),
        replace(whole, groups=[replace(group, pending={})]),
    ]
    assert decode_stream_dump(encode_stream_dump(whole), 1000, 10) == whole
    for content in wrong:
        with pytest.raises(CommandError, match="Bad data format"):
            decode_stream_dump(encode_stream_dump(content), 1000, 10)


@pytest.mark.parametrize(
    "request_of",
    [lambda name: [b"xadd", b"s", b"*", b"", b""], lambda name: [b"xgroup", b"createconsumer", b"s", b"g", name]],
)
def test_empty_entries_and_consumers_count_toward_the_limit(
    monkeypatch: pytest.MonkeyPatch, request_of: Callable[[bytes], list[bytes]]
) -> None:
    """A stream with very many entries without a byte is not dumped, nor one whose group has very many consumers."""
    lower_limits(monkeypatch, reply_bytes=10_000)
    driver = Driver()
    driver.write("xgroup create s g 0 mkstream")
    for count, done in ((100, True), (1000, False)):
        driver.write(*[request_of(b"%d" % number) for number in range(count)])
        assert isinstance(driver.run("dump s"), bytes) is done


def test_a_stream_to_which_all_was_added_can_grow() -> None:
    """Whatever is said of how many entries it was given: no number becomes too great for its row."""
    driver = Driver()
    assert driver.run([b"restore", b"k", b"0", encode_stream_dump(replace(OF_REDIS_7_2, added=2**64 - 1))]) == OK
    assert driver.run("xadd k 2-0 f v") == b"2-0"


@pytest.mark.long
@given(
    st.integers(0, 200),
    st.binary(min_size=1, max_size=3),
    st.sampled_from([b"\x0f", b"\x13", b"\x15", b"\x1a", b"\x1b"]),
)
def test_anything_is_a_stream_or_refused(at: int, other: bytes, form: bytes) -> None:
    """Whatever is changed in one: no other error comes of it, and what is taken can be written again."""
    body = form + encode_stream_dump(OF_REDIS_7_2)[1:-10]
    at %= len(body)
    try:
        content = decode_stream_dump(signed(body[:at] + other + body[at + len(other) :]), 1000, 10)
    except CommandError:
        return
    known = replace(content, groups=[replace(group, read=group.read or 0) for group in content.groups])
    assert decode_stream_dump(encode_stream_dump(known), 10_000, 100) == known


@pytest.mark.long
def test_a_stream_has_bounds(monkeypatch) -> None:
    """It has as many entries as a write may visit, if that does not take too long, and what is too much changes nothing."""
    driver = Driver()
    lower_limits(monkeypatch, elements=30_000)
    entries = [((number, 0), [b"f", b""]) for number in range(1, 30_002)]
    for count, done in ((20_000, True), (30_001, False)):
        data = encode_stream_dump(StreamContent(entries[:count], (count, 0), (0, 0), count, []))
        reply = driver.run([b"restore", b"k", b"0", data, b"replace"])
        assert reply == OK if done else isinstance(reply, Failure)
        assert driver.run("xlen k") == 20_000
