"""A state is saved only if each of its parts is restored with the same type, or as an equal value of its declared type."""

import math
import re
from collections.abc import Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import IntEnum, StrEnum
from typing import Annotated, Any, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pytest

import raftkv
from raftkv.objects.machine.state import MachineState, Raised
from tests.objects.everyday import BERLIN


class Size(IntEnum):
    SMALL = 1


class Status(StrEnum):
    PAID = "paid"


class Point(NamedTuple):
    x: int
    y: int


class Row(TypedDict):
    status: str


@dataclass
class Order:
    status: str
    note: Any = None


@dataclass(eq=False)
class Line:
    price: float = 0.0
    note: Any = None


def holding(kind, value):
    """Return a state whose field `part`, of type `kind`, was set to `value`. Another field names the everyday types."""

    class Shop(raftkv.Machine):
        part: kind | None = None
        named: tuple[Decimal, date, datetime, UUID, Size, Status, Point, set[int], bytearray, Line] | None = None

        @raftkv.command
        def put(self) -> None:
            self.part = deepcopy(value)

        @raftkv.command
        def fail(self) -> None:
            raise KeyError

    state = MachineState(Shop)
    state.apply(state.activation_record({"put": 1, "fail": 1}), 1)
    run(state, "put")
    return state


def run(state, command):
    """Apply a call of `command`."""
    return state.apply(msgspec.msgpack.encode(state.call(command, (), {})), 2)


UNTYPED = [
    Decimal(19),
    date.min,
    datetime.min,
    UUID(int=1),
    {1},
    frozenset({1}),
    (1,),
    Line(),
    Size.SMALL,
    bytearray(1),
]


@pytest.mark.parametrize(
    ("kind", "value", "path"),
    [
        *[(dict[str, dict], {"tea": {"count": 3, "price": value}}, "part[][]") for value in UNTYPED],
        (dict, {date.min: 1}, "part[key]"),
        (frozenset, frozenset({Decimal(1)}), "part[]"),
        (list[Line], [Line(), Line(note=Decimal(1))], "part[].note"),
        (list, (Decimal(1),), "part[]"),
        (object, (1,), "part"),
        (Order, Order(Status.PAID, note=Status.PAID), "part.note"),
        (str, Decimal(1), "part"),
        (Decimal, "1", "part"),
    ],
)
def test_a_value_that_would_change_its_type_is_not_saved(kind, value, path):
    """The snapshot names the field, and a rollback keeps the value."""
    state = holding(kind, value)
    with pytest.raises(ValueError, match=re.escape(f"the field {path} has")):
        state.snapshot()
    assert isinstance(run(state, "fail"), Raised)
    assert repr(state.machine.part) == repr(value)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (int, Size.SMALL),
        (Size, 1),
        (set[int], frozenset({1})),
        (str, Status.PAID),
        (Annotated[str, msgspec.Meta(title="status")], Status.PAID),
        (dict[str, list[Order]], {Status.PAID: [Order(Status.PAID)]}),
        (Row, {"status": Status.PAID}),
        (list, (1, 2)),
        (Sequence[str], (Status.PAID,)),
        (tuple[str, list[int]], (Status.PAID, (1,))),
        (Point, Point(Size.SMALL, 2)),
        (bytes, bytearray(1)),
        (frozenset[datetime], frozenset({datetime(2026, 1, 1, tzinfo=BERLIN)})),
        (time, time(9, tzinfo=BERLIN)),
    ],
)
def test_an_equal_value_of_the_declared_type_is_saved_with_one_warning(kind, value, caplog):
    state = holding(kind, value)
    state.snapshot()
    state.restore(state.snapshot())
    assert state.machine.part == msgspec.msgpack.decode(msgspec.msgpack.encode(value), type=kind)
    assert "state_not_saved" not in caplog.text
    assert caplog.text.count("state_converted") == 1


@pytest.mark.parametrize("value", [Decimal(19), UUID(int=1), date.min, Status.PAID])
def test_the_check_warns_once_of_a_scalar_that_stays_in_the_journal(value, caplog):
    state = holding(dict, {"tea": value})
    for _ in range(2):
        state.dry_run(state.call("put", (), {}))
    assert caplog.text.count("state_not_saved") == 1
    assert "the field part[] has" in caplog.text


@pytest.mark.parametrize("value", [{1}, (1,), Line()])
def test_the_check_refuses_a_container_in_an_untyped_part(value):
    state = holding(dict, {"tea": value})
    with pytest.raises(raftkv.InvalidRequest, match=re.escape("the field part[] has")):
        state.dry_run(state.call("put", (), {}))


def test_a_decimal_in_an_untyped_part_is_not_saved():
    """Restored as a string, 19 * 3 would be 191919."""
    with pytest.raises(ValueError, match="Decimal, which would be restored as str"):
        holding(dict, {"price": Decimal(19)}).snapshot()


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (dict, {"a": [math.nan, None, b"", True], (1, 2): datetime(2026, 1, 1, tzinfo=UTC), math.nan: 1}),
        (list[Decimal], [Decimal("NaN")]),
        (list[Line], [Line(math.nan), Line(0)]),
        (set[Line], {Line(note=note) for note in (1, "a", None, 2.5, b"")}),
        (dict[Line, Any], {Line(note=note): note for note in (1, "a", None)}),
        (set, {math.nan, 1, "a", None, (1, "a")}),
    ],
)
def test_states_that_do_not_equal_their_copies_keep_their_snapshots(kind, value):
    """So does an int in a record's float field."""
    state = holding(kind, value)
    state.restore(state.snapshot())
    assert len(state.machine.part) == len(value)


def test_a_default_that_is_converted_is_reported(caplog):
    """Stored journals were applied to the converted value, so it stays."""

    class Prices(raftkv.Machine):
        prices: dict = field(default_factory=lambda: {"tea": Decimal(19)})

    assert MachineState(Prices).machine.prices == {"tea": "19"}
    assert "default_converted" in caplog.text
