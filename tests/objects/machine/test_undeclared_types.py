"""A class that declares less than the one that saved a snapshot gets the same values, or is refused."""

from dataclasses import dataclass, make_dataclass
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


SCALARS = [ID, PRICE, DAY, time(3), timedelta(1), datetime(2024, 1, 2), Status.DONE, Right.READ | Right.WRITE]


def given_to_hook(value, declared, *classes, kind=Any, **options):
    given = []
    options = {"field": "new", "hook": lambda saved: given.append(saved["part"]) or {}} | options
    reopened(value, declared, release(kind, *classes, **options))
    [part] = given
    return part


@pytest.mark.parametrize("original", SCALARS, ids=repr)
def test_a_hook_gets_a_declared_scalar_with_its_type(original):
    kind, value = type(original), {original: [original, None]}
    assert exactly(given_to_hook(value, dict[kind, list[kind | None]])) == exactly(value)


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ("LOWEST LOW HIGH", ["LOW", "HIGH"]),
        ("LOW", ["LOW", 2]),
        ("HIGH", [1, "HIGH"]),
    ],
)
def test_a_hook_gets_the_members_of_an_edited_enum_by_name_and_a_deleted_one_as_its_value(members, expected):
    old, new = Enum("Priority", "LOW HIGH"), Enum("Priority", members)
    assert given_to_hook([*old], list[old], new) == [new.__members__.get(each, each) for each in expected]


@pytest.mark.parametrize(
    "others",
    [[], ["LOW MEDIUM"], ["LOW HIGH", "LOW HIGH"], ["LOW HIGH", "LOW MEDIUM"], ["LOW MEDIUM", "LOW HIGH ALL"]],
)
def test_a_hook_is_refused_unless_one_enum_is_the_saved_one(others):
    old = Enum("Priority", "LOW HIGH")
    with pytest.raises(UnknownFormat, match=r"needs the enum that the field part\[\] had"):
        given_to_hook([*old], list[old], *(Enum("Other", members) for members in others))


def test_a_hook_gets_an_enum_that_has_gained_and_lost_names_only_if_the_class_names_it():
    old, new, given = Enum("Light", {"ON": "on", "OFF": "off"}), Enum("Light", {"ON": "on", "DARK": "off"}), []
    edited = release(Any, new, field="new", hook=lambda saved: given.append(saved["part"]) or {})
    with pytest.raises(UnknownFormat, match=r"may be Light, or one that you have deleted.*saved_enums"):
        reopened([*old], list[old], edited)
    type(edited.machine).saved_enums = {"part[]": new}
    reopened([*old], list[old], edited)
    assert given == [[new.ON, new.DARK]]


@pytest.mark.parametrize("is_declared_now", [False, True])
@pytest.mark.parametrize("other_members", ["ON OFF", "ON OFF ALL", "ON IDLE"])
def test_of_several_similar_enums_a_hook_gets_the_one_that_the_class_names(other_members, is_declared_now):
    old, new, other = Enum("Light", "ON OFF"), Enum("Light", "ON OFF DIM"), Enum("Fan", other_members)
    before = make_dataclass("Room", [("light", old), ("size", str)])
    after, given = make_dataclass("Room", [("light", new if is_declared_now else other), ("size", int)]), []

    def hook(saved):
        given.append(saved["part"]["light"])
        return {"part": {"light": (new if is_declared_now else other).ON, "size": 1}}

    edited = release(after, new, other, hook=hook)
    with pytest.raises(UnknownFormat, match=r"Fan or Light.*saved_enums = \{'part.light': TheEnum\}"):
        reopened(before(old.ON, "1"), before, edited)
    type(edited.machine).saved_enums = {"part.light": new}
    reopened(before(old.ON, "1"), before, edited)
    assert given == [new.ON]


@pytest.mark.parametrize("is_declared", [False, True])
@pytest.mark.parametrize("original", SCALARS, ids=repr)
def test_a_hook_with_the_former_name_is_refused_if_it_would_have_got_text_or_a_bare_value(original, is_declared):
    declared = dict[type(original), int] if is_declared else dict
    with pytest.raises(UnknownFormat, match="rename the hook to migrate_fields"):
        given_to_hook({original: 1}, declared, hook_name="migrate_state")


def test_a_hook_with_the_former_name_still_gets_plain_values():
    value = [{"a": (1, 0.5, b"", None)}, datetime(2024, 1, 2, tzinfo=UTC)]
    assert given_to_hook(value, list, hook_name="migrate_state") == [{"a": [1, 0.5, b"", None]}, value[1]]
