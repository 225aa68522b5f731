"""An argument does not silently change its type where it has no annotation."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from http import HTTPStatus
from typing import Annotated, Any, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pytest

import raftkv
from raftkv.tasks.signature import Signature

PRICE, ID = Decimal(7), UUID(int=7)
Colour, Size = Enum("Colour", {"RED": "red", "NONE": None}), StrEnum("Size", ["small"])


@dataclass
class Order:
    customer: str
    price: Decimal
    notes: Any = None


class Line(NamedTuple):
    price: Decimal
    note: Any


class Options(TypedDict):
    price: Decimal
    note: object


class Paid(msgspec.Struct, tag=True, array_like=True):
    amount: Decimal


class Noted(msgspec.Struct, tag=True, array_like=True):
    amount: Any


def signature(kind):
    def task(value):
        return value

    task.__annotations__["value"] = kind
    return Signature("task", task)


@pytest.mark.parametrize(
    "value", [PRICE, ID, date(2026, 1, 1), datetime(2026, 1, 1), time(7), timedelta(7), Colour.RED, Colour.NONE]
)
def test_a_value_that_would_arrive_converted_is_refused(value):
    with pytest.raises(raftkv.InvalidArguments, match=f"annotate it as {type(value).__name__}.*msgspec.to_builtins"):
        signature(Any).encode_arguments([value], {})
    signature(Any).encode_arguments([msgspec.to_builtins(value)], {})


@pytest.mark.parametrize(
    ("kind", "value", "path"),
    [
        (Any, {"lines": [1, PRICE]}, "['lines'][1]"),
        (Any, {ID: 1}, ".keys()"),
        (Any, {ID}, ""),
        (Any, Order("a", PRICE), ".price"),
        (object, PRICE, ""),
        (dict, {ID: 1}, ".keys()"),
        (set, {ID}, "[0]"),
        (Annotated[list, msgspec.Meta(title="list")] | None, [PRICE], "[0]"),
        (tuple[Decimal, Any], (PRICE, PRICE), "[1]"),
        (Order, Order("a", PRICE, [ID]), ".notes[0]"),
        (Order, {"customer": "a", "price": PRICE, "notes": ID}, "['notes']"),
        (Line, Line(PRICE, PRICE), "[1]"),
        (Options, {"price": PRICE, "note": PRICE}, "['note']"),
        (Paid | Noted, Noted(PRICE), "[0]"),
    ],
)
def test_the_refusal_names_the_part_at_any_depth(kind, value, path):
    with pytest.raises(raftkv.InvalidArguments) as refusal:
        signature(kind).encode_arguments([value], {})
    assert f"value{path} has type" in str(refusal.value)


@pytest.mark.parametrize(
    ("kind", "value", "arrives"),
    [
        (Any, (1, {7: b"x"}), [1, {7: b"x"}]),
        (Any, [HTTPStatus.OK, Size.small], [200, "small"]),
        (Any, datetime(2026, 1, 1, tzinfo=UTC), datetime(2026, 1, 1, tzinfo=UTC)),
        (dict[UUID, Any], {ID: 1}, {ID: 1}),
        (Order, Order(ID, PRICE, "note"), Order(str(ID), PRICE, "note")),
        (Paid | Noted, Paid(PRICE), Paid(PRICE)),
    ],
)
def test_a_value_that_arrives_equal_or_as_declared_is_accepted(kind, value, arrives):
    assert signature(kind).decode_arguments(signature(kind).encode_arguments([value], {})) == ((arrives,), {})


def test_variadic_arguments_are_checked_and_a_result_is_not():
    variadic = Signature("task", lambda *more, **named: None)
    for args, kwargs in (([PRICE], {}), ([], {"price": PRICE})):
        with pytest.raises(raftkv.InvalidArguments, match="would arrive as text"):
            variadic.encode_arguments(args, kwargs)
    assert variadic.decode_result(variadic.encode_result(PRICE)) == "7"
