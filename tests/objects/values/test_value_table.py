"""The manual's table of what is kept, converted or refused is true."""

import math
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID

import pytest

import raftkv
from raftkv.objects.dict_keys import to_field, to_key
from raftkv.objects.machine.definition import Mark, Method
from raftkv.objects.values.json_values import JsonValues
from raftkv.tasks.signature import Signature
from tests.objects.everyday import BERLIN

PAGE = Path(__file__).parents[3] / "docs/reference/stored-classes.md"


@dataclass(frozen=True)
class User:
    name: str


class Point(NamedTuple):
    x: int


class Colour(Enum):
    BLUE = "blue"


class Name(str):
    __slots__ = ()


def samples():
    """Return the values for each row. Each is declared as its own class."""
    pydantic, numpy = pytest.importorskip("pydantic"), pytest.importorskip("numpy")
    return {
        "`str`, `int`, `None`, a `float` with a fraction": ["a", 1, None, 0.5],
        "`bool`, a whole `float`": [True, 2.0],
        "an `int` beyond 64 bits": [2**70],
        "infinity, NaN": [math.inf, math.nan],
        "`bytes`": [b"a"],
        "`bytearray`": [bytearray(1)],
        "`tuple`": [(1, "a")],
        "`UUID`, `date`, a naive `datetime`": [UUID(int=1), date.min, datetime(2026, 1, 31)],
        "a `datetime` in UTC": [datetime(2026, 1, 31, tzinfo=UTC)],
        "a `datetime` with a `ZoneInfo`": [datetime(2026, 1, 31, tzinfo=BERLIN)],
        "`Decimal`, `time`, `timedelta`": [Decimal("1.50"), time(9), timedelta(1)],
        "`set`, `frozenset`": [{1}, frozenset({1})],
        "`list`, `dict`": [[1], {"a": 1}],
        "`Counter`, `OrderedDict`": [Counter("a"), OrderedDict(a=1)],
        "`defaultdict`": [defaultdict(int, a=1)],
        "a named tuple": [Point(1)],
        "a plain `Enum`": [Colour.BLUE],
        "a dataclass": [User("a")],
        "a Pydantic model": [pydantic.create_model("Model", name=str)(name="a")],
        "a NumPy scalar, a subclass of `str`": [numpy.int64(1), Name("a")],
        "`Path`, `deque`, `complex`, other classes": [Path("a"), deque([1]), 1j, object()],
    }


def as_key(kind, value):
    """Return what a dict gives back for the key `value`."""
    return to_key(to_field(value))


def as_value(kind, value):
    """Return what a collection gives back."""
    values = JsonValues(None if kind is Any else kind, "table")
    return values.decode(values.encode(value))


def in_record(kind, value):
    """Return what the field of a stored dataclass gives back."""
    record = make_dataclass("Record", [("part", kind)])
    return as_value(record, record(value)).part


def to_task(kind, value):
    """Return what a task receives."""

    def task(argument: kind):
        pass

    signature = Signature("table", task)
    return signature.decode_arguments(signature.encode_arguments([value], {}))[0][0]


def to_machine(kind, value):
    """Return what a command receives."""

    def command(self, argument: kind) -> None:
        pass

    method = Method(command, Mark("command", 1))
    return method.arguments(method.encode((value,), {}))["argument"]


def outcome(store, kind, value):
    """Return the table's words for what `store` does to `value`."""
    try:
        back = store(kind, value)
    except raftkv.InvalidRequest:
        return "refused"
    return "kept" if (type(back), repr(back)) == (type(value), repr(value)) else "converted"


def row_of(label, value):
    """Return the row that is true for `value`."""
    cells = [label]
    for store in (as_key, as_value, in_record, to_task, to_machine):
        untyped, declared = outcome(store, Any, value), outcome(store, type(value), value)
        cells.append(untyped if untyped == declared else f"{untyped} / {declared}")
    return f"| {' | '.join(cells)} |"


@pytest.mark.long
def test_the_table_of_keys_and_values_is_true():
    """Every row holds for each of its samples, and the table has no other rows."""
    section = PAGE.read_text().partition("## Keys and values")[2].partition("\n## ")[0]
    written = [line for line in section.splitlines() if line.startswith("|")][2:]
    assert set(written) == {row_of(label, value) for label, values in samples().items() for value in values}
