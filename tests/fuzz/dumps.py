"""Fuzzes the DUMP format as RESTORE reads it. An input is a value; its version and checksum are appended."""

from msgspec.structs import replace

from raftkv.kv.rdb.crc64 import crc64
from raftkv.kv.rdb.format import Content, decode_dump, encode_dump
from raftkv.kv.rdb.stream_format import (
    RDB_TYPES,
    ConsumerContent,
    Delivered,
    GroupContent,
    StreamContent,
    decode_stream_dump,
    encode_stream_dump,
)
from raftkv.kv.replies import CommandError
from raftkv.kv.rows.encoding import HASH, LIST, SET, SORTED_SET, STRING
from tests.fuzz.checks import expect
from tests.fuzz.target import Target

MOST_BYTES = 4096
MOST_ELEMENTS = 64


def run(data: bytes) -> None:
    """Check that the value is either refused, or within the limits and survives a round trip."""
    for rdb_version in (b"\x0a\0", b"\x50\0") if data[:1] == b"\x16" else (b"\x0a\0",):  # Valkey has its own type 22
        _run(data, data + rdb_version)


def _run(data: bytes, signed: bytes) -> None:
    signed += crc64(signed).to_bytes(8, "little")
    if data[:1] in RDB_TYPES:
        _run_stream(signed)
        return
    try:
        content = decode_dump(signed, MOST_BYTES, MOST_ELEMENTS)
    except CommandError:
        return
    expect(sum(map(len, content.elements)) <= MOST_BYTES + 20 * 2 * MOST_ELEMENTS, "a value is longer than it may be")
    expect(len(content.elements) <= 2 * MOST_ELEMENTS, "a value has more elements than it may have")
    plain = replace(content, due_ms=[])  # field expiry times are read but not written
    expect(
        decode_dump(encode_dump(content), 2 * MOST_BYTES, MOST_ELEMENTS) == plain,
        f"{content} is another value when it comes back",
    )


def _run_stream(signed: bytes) -> None:
    try:
        content = decode_stream_dump(signed, MOST_BYTES, MOST_ELEMENTS)
    except CommandError:
        return
    expect(len(content.entries) <= MOST_ELEMENTS, "a stream has more entries than it may have")
    expect(
        sum(len(field) for _, fields in content.entries for field in fields) <= MOST_BYTES,
        "a stream is longer than it may be",
    )
    known = replace(content, groups=[replace(group, read=group.read or 0) for group in content.groups])
    again = decode_stream_dump(encode_stream_dump(known), 8 * MOST_BYTES, 4 * MOST_ELEMENTS)
    expect(again == known, f"{content} is another stream when it comes back")


def seeds() -> list[bytes]:
    """Return every encoding: those that raftkv writes, and those of various Redis versions."""
    words = [b"a", b"7", b"-30000", b"x" * 70]
    plain = [
        Content(STRING, [b"text"]), Content(LIST, words), Content(SET, words), Content(HASH, words),
        Content(SORTED_SET, words, [1.0, -2.5, float("inf"), 0.0]),
    ]  # fmt: skip
    listpack = b"\x14\x14\0\0\0\4\0\1\1\x82ab\3\xc8\0\2\xf1\0\x7f\3\xff"
    return [
        *(encode_dump(content)[:-10] for content in plain),
        b"\0\xc3\x09\x40\x64\1aa\xe0\x57\0\1aa",
        b"\x0b\x0c\2\0\0\0\2\0\0\0\1\0\2\0",
        b"\r\x1b\x1b\0\0\0\x16\0\0\0\4\0\0\2f1\4\2v1\4\2f2\4\2v2\xff",
        b"\x0e\1\r\r\0\0\0\n\0\0\0\1\0\0\xf8\xff",
        b"\x0c\x19\x19\0\0\0\x16\0\0\0\4\0\0\3one\5\xf2\2\3two\5\xf3\xff",
        *(form + listpack for form in (b"\x10", b"\x14", b"\x12\1\2")),
        b"\x12\1\1\3abc",
        *(form + encode_stream_dump(_STREAM)[1:-10] for form in RDB_TYPES[:3]),
        b"\x1a\0\0\0\0\0\0\0\0\0\0\5\5\1\1p\1\1i\1\1\1\0",
        b"\x1b\0\0\0\0\0\0\0\0\0\1\1g\0\0\0\1" + bytes(24) + b"\1\0\1" + bytes(16) + b"\5\5\0\0\0",
        b"\x16\1\1a\1b" + b"\xff" * 8,
        b"\x16\1\7\1a\1b",
    ]


_STREAM = StreamContent(
    [((1, 1), [b"f", b"v"]), ((2, 0), [b"f", b"-7"]), ((2, 1), [b"g", b"x" * 70])],
    (3, 0),
    (0, 5),
    9,
    [
        GroupContent(
            b"g",
            (2, 0),
            4,
            {(1, 1): Delivered(5, 2)},
            [ConsumerContent(b"c", 7, [(1, 1)]), ConsumerContent(b"d", 7, [])],
        )
    ],
)

TARGET = Target("dumps", run, seeds)
