"""A replicated collection never changes a value silently."""

import asyncio
import enum
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from typing import NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pytest

import raftkv
from raftkv import aio
from raftkv.objects.values.json_values import JsonValues


@dataclass(frozen=True)
class Login:
    user: str
    token: bytes = b""


@dataclass
class TextLogin:
    user: str
    token: str


@dataclass
class User:
    user: str


@dataclass
class Dated:
    when: datetime


class Renamed(msgspec.Struct, rename="camel", tag=True):
    api_token: bytes


class Row(msgspec.Struct, array_like=True):
    token: bytes
    count: int = 0


class Pair(NamedTuple):
    token: bytes


class Typed(TypedDict):
    token: bytes


class Colour(enum.Enum):
    BLUE = "blue"


class Mood(enum.Enum):
    SAD = "blue"


class Repeating(tzinfo):
    """A zone in which every hour happens twice."""

    def utcoffset(self, when):
        return timedelta(hours=2 - when.fold)


IDENTIFIER = UUID(int=0xABC)
MANGLED = [
    (bytes, "password"),
    (bytes, ""),
    (bytearray, "password"),
    (bytes | None, "password"),
    (bytes, Decimal(1234)),
    (bytes, Colour.BLUE),
    (list[bytes], [b"fine", "password"]),
    (tuple[bytes, ...], ["password"]),
    (tuple[bytes, ...], {"password"}),
    (set[bytes], ["password"]),
    (set[bytes], {"password"}),
    (set[bytes], {"YR=="}),
    (set[bytes], {b"blue", "Ymx1ZQ=="}),
    (frozenset[Login], [{"user": "a", "token": "password"}]),
    (dict[str, bytes], {"a": "password"}),
    (dict[bytes, int], {"password": 1}),
    (Login, Login("a", "password")),
    (Login, {"user": "a", "token": "password"}),
    (Login, TextLogin("a", "password")),
    (Login, {"user": "a", "tokne": b"dropped"}),
    (list[Login], [{"user": "a", "token": "password"}]),
    (Renamed, {"apiToken": "password"}),
    (Row, ["password"]),
    (Row, [b"fine", 1, "dropped"]),
    (Pair, ["password"]),
    (Typed, {"token": "password"}),
    (User, Login("a", b"dropped")),
    (TextLogin, Login("a", b"password")),
    (TextLogin, {"user": "a", "token": b"password"}),
    (str, b"password"),
    (msgspec.Raw, b"password"),
    (set[str], [b"password"]),
    (Decimal, b"\xd7m\xf8"),
    (Colour, b"n[\x9e"),
    (Mood, Colour.BLUE),
    (float, 2**53 + 1),
    (set[float], [2**53 + 1]),
    (Dated, Dated(datetime(2030, 1, 1, tzinfo=timezone(timedelta(seconds=20))))),
]
CONVERTED = [
    (bytes, bytearray(b"a"), b"a"),
    (bytes, memoryview(b"a"), b"a"),
    (msgspec.Raw, [1], msgspec.Raw(b"[1]")),
    (float, 1, 1.0),
    (Decimal, "1.50", Decimal("1.50")),
    (Decimal, 0.1, Decimal("0.1")),
    (date, "2030-01-02", date(2030, 1, 2)),
    (Colour, "blue", Colour.BLUE),
    (tuple[int, bytes], [1, b"a"], (1, b"a")),
    (set[bytes], [b"a", b"a"], {b"a"}),
    (set[UUID], {str(IDENTIFIER).upper()}, {IDENTIFIER}),
    (frozenset[Login], [{"user": "a"}, {"user": "b"}], {Login("a"), Login("b")}),
    (Login, {"user": "a", "token": b"b"}, Login("a", b"b")),
    (Login, User("a"), Login("a")),
    (Renamed, {"type": "Renamed", "apiToken": b"a"}, Renamed(b"a")),
    (Row, [b"a"], Row(b"a")),
    (datetime, datetime(2030, 1, 1, 2, tzinfo=Repeating()), datetime(2030, 1, 1, tzinfo=UTC)),
]


@pytest.mark.parametrize(("kind", "value"), MANGLED)
def test_a_value_that_would_be_changed_is_refused(kind, value):
    """At any depth, and whatever container or record holds it."""
    with pytest.raises(raftkv.InvalidRequest):
        JsonValues(kind).encode(value)


@pytest.mark.parametrize(("kind", "value", "back"), CONVERTED)
def test_a_conversion_that_the_type_asks_for_and_that_loses_nothing_is_accepted(kind, value, back):
    """Programs written for release 0.1.0 rely on these."""
    values = JsonValues(kind)
    assert values.decode(values.encode(value)) == back


def test_no_way_of_writing_takes_text_for_bytes(node):
    """For threads and for asyncio; nothing is stored."""
    writes = {
        "ReplicatedDict": [
            ("set", "a", "password"), ("setdefault", "a", "password"), ("update", {"a": "password"}), ("load", {"a": "password"}),
            ("compare_and_set", "a", None, "password"),
        ],
        "ReplicatedList": [("append", "password"), ("appendleft", "password"), ("extend", [b"fine", "password"])],
        "ReplicatedQueue": [("put", "password")],
    }  # fmt: skip

    async def write(kind, method, arguments):
        await getattr(getattr(aio, kind)(node, "mangled", bytes), method)(*arguments)

    for kind, calls in writes.items():
        for method, *arguments in calls:
            with pytest.raises(raftkv.InvalidRequest, match="bytes"):
                getattr(getattr(raftkv, kind)(node, "mangled", bytes), method)(*arguments)
            with pytest.raises(raftkv.InvalidRequest, match="bytes"):
                asyncio.run(write(kind, method, arguments))
    assert not node.client.exists("mangled")
