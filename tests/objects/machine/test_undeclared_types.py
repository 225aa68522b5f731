"""A class that declares less than the one that saved a snapshot gets the same values, or is refused."""

from copy import deepcopy
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum, Flag
from functools import partial
from typing import Any, NamedTuple, TypedDict
from uuid import UUID

import msgspec
import pytest

from raftkv.errors import UnknownFormat
from tests.objects.machine.releases import release_in
from tests.objects.machine.typed_values import exactly

ID, PRICE, DAY = UUID(int=1), Decimal("1.50"), date(2024, 1, 2)
Status = Enum("Status", {"OPEN": "open", "DONE": "done"})
Right = Flag("Right", "READ WRITE")
release = partial(release_in, __name__)


@dataclass(frozen=True)
class Line:
    price: Decimal


@dataclass
class LooseLine:
    price: Any


class Labels(TypedDict):
    due: date


class Offer(TypedDict):
    price: int


class Pair(NamedTuple):
    first: Decimal


class Branch(msgspec.Struct, tag=True, array_like=True):
    amount: Decimal
    rest: list[Branch]


class LooseBranch(msgspec.Struct, tag="Branch", array_like=True):
    amount: Any
    rest: list[LooseBranch]


def reopened(value, declared, new):
    old = release(declared)
    old.machine.part = value
    new.restore(old.snapshot())
    new._roll_back()
    new.restore(new.snapshot())
    return new.machine


@pytest.mark.parametrize(
    ("value", "declared", "kind"),
    [
        ({"a": PRICE, "b": None, "c": 3}, dict[str, Decimal | int | None], dict),
        ({ID: [DAY]}, dict[UUID, list[date]], dict[Any, object]),
        ([timedelta(1)], list[timedelta], Any),
        ([datetime(2024, 1, 2), datetime(2024, 1, 2, tzinfo=UTC)], list[datetime], list),
        ((time(3), "1.5", PRICE), tuple[time, str, Decimal], tuple),
        ({ID}, set[UUID], set),
        ({Status.DONE: Right.READ | Right.WRITE}, dict[Status, Right], dict),
        ({(ID, 1): "1.5"}, dict[tuple[UUID, int], str], dict),
        ([{"due": DAY}], list[Labels], list),
        ({"a": {"price": 1}}, dict[str, Offer], dict),  # although Line has such a field
        ({ID: PRICE}, dict[UUID, Any], dict),
        ({}, dict[str, Line], dict),
    ],
)
def test_scalars_keep_the_types_that_were_declared(value, declared, kind, caplog):
    assert exactly(reopened(value, declared, release(kind)).part) == exactly(value)
    assert not caplog.text


def test_the_fields_of_records_keep_them_too():
    assert reopened([Line(PRICE)], list[Line], release(list[LooseLine])).part == [LooseLine(PRICE)]
    tree = reopened(Branch(PRICE, [Branch(PRICE, [])]), Branch, release(LooseBranch)).part
    assert tree == LooseBranch(PRICE, [LooseBranch(PRICE, [])])


@pytest.mark.parametrize(
    ("value", "declared", "accepted"),
    [
        ({"a": Line(PRICE)}, dict[str, Line], {"a": {"price": PRICE}}),
        ({"a": Pair(PRICE)}, dict[str, Pair], {"a": [PRICE]}),
        ({"a": {1}}, dict[str, set[int]], {"a": [1]}),
        ({"a": (1,)}, dict[str, tuple[int, ...]], {"a": [1]}),
    ],
)
def test_records_sets_and_tuples_are_refused_until_the_change_is_accepted_once(value, declared, accepted):
    with pytest.raises(UnknownFormat, match=r"part\[\].*accept_changes"):
        reopened(value, declared, release(dict))
    accepting, later = release(dict, accept_changes=True), release(dict)
    reopened(value, declared, accepting)
    later.restore(accepting.snapshot())
    assert later.machine.part == accepted


def test_a_member_that_the_program_lacks_is_refused_and_an_enum_that_it_never_had_is_not():
    newer, unknown = Enum("Status", {"OPEN": "open", "LATE": "late"}), Enum("Size", {"SMALL": "s"})
    with pytest.raises(UnknownFormat, match="without their type"):
        reopened([newer.LATE], list[newer], release(list))
    assert reopened([unknown.SMALL], list[unknown], release(list)).part == ["s"]


# Migrations.


def migrated(value, declared, convert, kind=Any):
    return reopened(value, declared, release(kind, field="new", hook=lambda saved: {"new": convert(saved["part"])})).new


def test_a_value_that_a_hook_moves_or_makes_keeps_its_type_in_an_untyped_field():
    assert migrated([PRICE], list[Decimal], list) == [PRICE]
    assert migrated([150], list[int], lambda cents: [Decimal(cents[0]) / 100]) == [PRICE]


def test_a_hook_cannot_calculate_with_the_text_of_a_declared_decimal():
    with pytest.raises(UnknownFormat, match="as text"):
        migrated(PRICE, Decimal, lambda price: int(price * 3), int)


FINISHED = frozenset({Status.DONE})
SEARCHES = {
    "set": lambda values: [value in {Status.DONE} for value in values],
    "constant": lambda values: [value in FINISHED for value in values],
    "dict": lambda values: [{Status.DONE: 1}.get(value) for value in values],
    "intersection": lambda values: len(set(values) & FINISHED),
    "after other lookups": lambda values: [(Status(v).name, {"open": 0, "done": 1}[v], v in FINISHED) for v in values],
}


@pytest.mark.parametrize("declared", [list, list[Status]])
@pytest.mark.parametrize("search", SEARCHES)
def test_a_hook_that_would_miss_a_member_is_refused(search, declared):
    with pytest.raises(UnknownFormat, match="set or dict misses"):
        migrated([*Status], declared, SEARCHES[search])


def test_a_hook_that_would_miss_a_key_is_refused():
    with pytest.raises(UnknownFormat, match="set or dict misses"):
        migrated({Status.DONE: 5}, dict, lambda counts: counts.get(Status.DONE, 0))


@pytest.mark.parametrize("declared", [list, list[Status]])
@pytest.mark.parametrize(
    "is_done",
    [
        lambda value: Status(value) in FINISHED,
        lambda value: value in {"done"},
        lambda value: value in (Status.DONE,),
        lambda value: value in FINISHED or value == "done",
        lambda value: {"open": Status.OPEN, "done": Status.DONE}[value] == value == Status.DONE,
    ],
)
def test_a_hook_that_finds_its_members_is_not_refused(is_done, declared):
    assert migrated([*Status], declared, lambda values: [*map(is_done, values)], list[bool]) == [False, True]


SCALARS = [ID, PRICE, DAY, time(3), timedelta(1), datetime(2024, 1, 2)]


@pytest.mark.parametrize("is_declared", [False, True])
@pytest.mark.parametrize("original", SCALARS, ids=repr)
def test_a_hook_that_would_miss_a_scalar_is_refused(original, is_declared):
    kind = type(original) if is_declared else Any
    for search in (
        lambda keys: [key in {original} for key in keys],
        lambda keys: original in keys,
        lambda keys: deepcopy(keys).get(original),
    ):
        with pytest.raises(UnknownFormat, match="set or dict misses"):
            migrated({original: 5}, dict[kind, int], search)


@pytest.mark.parametrize("original", SCALARS, ids=repr)
def test_a_hook_that_finds_its_scalars_is_not_refused(original):
    kind, text = type(original), msgspec.to_builtins(original)

    def search(counts):
        [key] = counts
        return [counts[text], counts[key], key in {text}, key == original, msgspec.convert(key, kind) in {original}]

    assert migrated({original: 1}, dict[kind, int], search) == [1] * 5
