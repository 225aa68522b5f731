"""Values that MessagePack alone does not restore."""

from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Flag, IntEnum, StrEnum
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

from raftkv.objects.values.record_fields import field_names
from tests.objects.everyday import BERLIN


class Size(IntEnum):
    SMALL = 1


class Status(StrEnum):
    PAID = "paid"


class Point(NamedTuple):
    x: int
    y: int


@dataclass(eq=False)
class Line:
    price: float = 0.0
    note: Any = None


class Access(Flag):
    READ = 1
    WRITE = 2


class Pair(msgspec.Struct, frozen=True, array_like=True, tag=True):
    first: Any


class Renamed(msgspec.Struct, rename="camel"):
    unit_price: Any


def exactly(value):
    """Return what is equal for values with the same types, contents and order, except for the order of sets."""
    if isinstance(value, set | frozenset):
        return type(value), sorted(map(repr, map(exactly, value)))
    if isinstance(value, dict):
        return type(value), getattr(value, "default_factory", None), list(map(exactly, value.items()))
    if isinstance(value, list | tuple):
        return type(value), list(map(exactly, value))
    if names := field_names(value):
        return type(value), [exactly(getattr(value, name)) for name in names]
    return repr(value)


def reordered(items):
    ordered = OrderedDict(items)
    for key in list(ordered)[:1]:
        ordered.move_to_end(key)
    return ordered


HASHABLE = [
    *(Decimal("19.50"), UUID(int=1), date.min, datetime.min, time(9), timedelta(-1, 2, 3)),
    *(datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=BERLIN), datetime(2026, 1, 1, tzinfo=timezone(timedelta(hours=1)))),
    *(Size.SMALL, Status.PAID, Access.READ | Access.WRITE, (7, (Decimal(8),)), frozenset({9}), Point(1, 2)),
    Pair(UUID(int=2)),
]
UNTYPED = [
    *HASHABLE,
    *({1}, set(), {UUID(int=1), "a"}, bytearray(1), Line(0, note=(1,)), Renamed(Decimal(1)), Counter("aab")),
    *(defaultdict(list, a=[(1,)]), defaultdict(Line), defaultdict(None), reordered({(1,): Decimal(1), (2,): 2})),
]
CLASSES = [Size, Status, Access, Point, Pair, Line, Renamed]
