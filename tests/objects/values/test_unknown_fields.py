"""A program whose class lacks some stored fields keeps them, or is refused."""

import asyncio
import copy
import uuid
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from typing import Annotated, TypedDict

import attrs
import msgspec
import pydantic
import pytest

import raftkv
from raftkv import ReplicatedDict, ReplicatedList, ReplicatedQueue, aio
from raftkv.objects.values import json_values, origins
from raftkv.objects.values.json_values import JsonValues


@dataclass
class Line:
    item: str
    count: int = 1


@dataclass
class Cart:
    lines: list[Line] = field(default_factory=list)
    saved: dict[str, Line] = field(default_factory=dict)


class LineStruct(msgspec.Struct, omit_defaults=True):
    item: str
    count: int = 1


class LineModel(pydantic.BaseModel):
    item: str
    count: int = 1


@attrs.define
class LineAttrs:
    item: str
    count: int = 1


class Row(msgspec.Struct, array_like=True, frozen=True):
    count: int


class LineDict(TypedDict):
    item: str
    count: int


def line(item, count=1, **more):
    return {"item": item, "count": count, **more}


TEA, JAM = line("tea", note="green"), line("jam", 2, note="plum")


def edited(kind, stored, edit, unknown=None):
    """Return the JSON after `edit`, which changes the value in place or returns a new one."""
    values, data = JsonValues(kind, None, unknown), msgspec.json.encode(stored)
    value = values.decode(data)
    return msgspec.json.decode(values.encode(edit(value) or value, data, derived=True))


@pytest.mark.parametrize("kind", [Line, LineStruct, LineModel, LineAttrs, LineDict])
def test_every_kind_of_record_keeps_its_fields_at_any_depth(kind):
    """Also if the function builds a new value."""
    new = {1: [(None, kind(item="tea", count=3))]}
    after = edited(dict[int, list[tuple[None, kind]]], {"1": [[None, TEA]]}, lambda _: new)
    assert after == {"1": [[None, TEA | {"count": 3}]]}


def _bump(cart):
    for one in cart.lines:
        one.count += 1
    cart.lines.reverse()


@pytest.mark.parametrize(
    ("edit", "lines", "saved"),
    [
        (_bump, [JAM | {"count": 3}, TEA | {"count": 2}], {}),
        (lambda cart: cart.lines.insert(0, Line("tea")), [line("tea"), TEA, JAM], {}),
        (lambda cart: Cart(cart.lines[1:]), [JAM], {}),
        (lambda cart: cart.saved.update(later=cart.lines.pop(0)), [JAM], {"later": TEA}),
        (lambda cart: Cart(copy.deepcopy(cart.lines)[::-1]), [JAM, TEA], {}),
        (lambda cart: Cart([*copy.deepcopy(cart.lines), Line("oil")]), [TEA, JAM, line("oil")], {}),
    ],
)
def test_unknown_fields_follow_their_record(edit, lines, saved):
    """They never pass to a neighbour, and are removed with the record."""
    after = edited(Cart, {"lines": [TEA, JAM], "owner": "ann"}, edit)
    assert after == {"lines": lines, "saved": saved, "owner": "ann"}


@pytest.mark.parametrize(
    "edit",
    [
        lambda cart: cart.saved.update(later=replace(cart.lines.pop(0), count=5)),
        lambda cart: Cart([replace(one, count=9) for one in reversed(cart.lines)], cart.saved),
        lambda cart: cart.saved.update(a=replace(cart.saved["b"]), b=replace(cart.saved["a"])),
    ],
)
def test_a_copy_that_has_moved_is_refused(edit):
    """It cannot be distinguished from a new record."""
    with pytest.raises(raftkv.InvalidRequest, match="field 'note'"):
        edited(Cart, {"lines": [TEA, JAM], "saved": {"a": TEA, "b": JAM}}, edit)


def test_records_stored_as_arrays_and_in_sets():
    """The former keep their last elements; the latter are found in any order."""

    assert edited(Row, [1, "note"], lambda _: Row(2)) == [2, "note"]
    rows = [[number, str(number)] for number in range(20)]
    assert sorted(edited(set[Row], rows, lambda found: found - {Row(0)})) == rows[1:]


def test_known_fields_are_not_kept_as_unknown():
    """An alias would hide the new value, and another member of a union has other fields."""

    class Aliased(pydantic.BaseModel):
        zip_code: int = pydantic.Field(alias="zip")

    class Cat(msgspec.Struct, tag=True):
        pass

    class Dog(msgspec.Struct, tag=True):
        pass

    assert edited(Aliased, {"zip": 1, "city": "x"}, lambda _: Aliased(zip=2)) == {"zip_code": 2, "city": "x"}
    assert edited(Cat | Dog, {"type": "Cat", "lives": 9}, lambda _: Dog()) == {"type": "Dog"}


def test_an_untouched_field_keeps_its_stored_type():
    """The class reads the text as a number, and the list as a set."""
    assert edited(LineModel, line("tea", "007"), lambda one: setattr(one, "item", "jam")) == line("jam", "007")
    stored = {"tags": [3, 1, 3], "other": [1]}
    assert edited(dict[str, set[int]] | Row, stored, lambda one: one["other"].add(2)) == stored | {"other": [1, 2]}


def _in_batch(lines):
    with lines.batch() as batch:
        batch["a"] = replace(lines["a"], count=2)


def _after_a_change(lines):
    with lines.watch() as changes:
        ReplicatedDict(lines._where, lines.name)["a"] = TEA
        lines["a"] = replace(next(changes).value, count=2)


async def _with_asyncio(node, name, unknown):
    lines = aio.ReplicatedDict(node, name, Line, unknown_fields=unknown)
    await lines.set("a", replace(await lines.get("a"), count=2))


def test_modify_and_compare_and_set_keep_the_fields_of_a_copy(node):
    raw, lines = ReplicatedDict(node, "derived"), ReplicatedDict(node, "derived", Line)
    raw["a"] = TEA
    lines.modify("a", lambda one: replace(one, count=2))
    assert lines.compare_and_set("a", Line("tea", 2), Line("tea", 3))
    assert raw["a"] == TEA | {"count": 3}


@pytest.mark.parametrize("unknown", [None, "keep"])
def test_every_way_of_assigning_a_copy_is_refused_or_keeps_the_fields(node, unknown):
    """Only a value that is not derived from the item replaces it whole."""
    raw = ReplicatedDict(node, "ways")
    for write in (
        lambda lines: lines.set("a", replace(lines["a"], count=2), ttl=60),
        lambda lines: lines.update({"a": replace(dict(lines.items())["a"], count=2)}),
        lambda lines: lines.load({"a": replace(lines.copy()["a"], count=2)}),
        _in_batch,
        _after_a_change,
        lambda lines: lines.set("a", replace(ReplicatedDict(node, lines.name, Line)["a"], count=2)),
        lambda lines: asyncio.run(_with_asyncio(node, lines.name, unknown)),
        lambda lines: node.client.transact(lambda t: lines.using(t).set("a", replace(lines.using(t)["a"], count=2))),
    ):
        raw.clear()
        raw["a"] = TEA
        json_values._incomplete.clear()
        with nullcontext() if unknown else pytest.raises(raftkv.InvalidRequest, match=r"'note'.*unknown_fields"):
            write(ReplicatedDict(node, "ways", Line, unknown_fields=unknown))
        assert raw["a"] == TEA | {"count": 2 if unknown else 1}
    raw["a"] = TEA | {"count": 2}
    raw["b"] = line("jam")
    lines = ReplicatedDict(node, "ways", Line)
    lines["a"], lines["b"] = lines["b"], lines["a"]
    assert raw == {"a": line("jam"), "b": TEA | {"count": 2}}
    raw["unread"] = TEA
    lines["unread"] = Line("new")
    assert raw["unread"] == line("new")


@pytest.mark.parametrize("unknown", [None, "keep"])
def test_a_record_that_follows_a_deletion_in_a_batch_is_new(node, unknown):
    raw, lines = ReplicatedDict(node, "batched"), ReplicatedDict(node, "batched", Line, unknown_fields=unknown)
    raw["a"] = TEA
    lines.copy()
    with lines.batch() as batch:
        del batch["a"]
        batch["a"] = Line("oil")
        batch["a"] = Line("jam")
    assert raw == {"a": line("jam")}


def test_the_object_that_was_read_keeps_fields_that_its_record_has_gained_since(node):
    """If the record has changed otherwise too, it may be an unrelated one."""
    raw, lines = ReplicatedDict(node, "gained"), ReplicatedDict(node, "gained", Line)
    raw.update(same=line("tea"), other=line("tea"))
    same, other = lines["same"], lines["other"]
    raw.update(same=TEA, other=JAM)
    lines.copy()
    same.count = 2
    lines["same"] = same
    with pytest.raises(raftkv.InvalidRequest, match="'note'"):
        lines["other"] = other
    other = lines["other"]
    other.count = 3
    lines["other"] = other
    assert raw == {"same": TEA | {"count": 2}, "other": JAM | {"count": 3}}


def test_lists_and_queues_keep_the_fields_of_what_is_put_back(node):
    """An element carries them to another collection too."""
    raw, lines = ReplicatedList(node, "lines"), ReplicatedList(node, "lines", Line)
    raw.extend([TEA, line("oil"), JAM])
    with pytest.raises(raftkv.InvalidRequest, match="'note'"):
        lines[-1] = replace(lines[2], count=5)
    ReplicatedList(node, "lines", Line, unknown_fields="keep")[-1] = replace(lines[2], count=5)
    lines[0], lines[1] = lines[1], lines[0]
    jobs = ReplicatedQueue(node, "lines", Line)
    for _ in range(3):
        job = jobs.get()
        job.count += 1
        jobs.put(job)
    assert raw == [line("oil", 2), TEA | {"count": 2}, JAM | {"count": 6}]


@pytest.mark.parametrize(
    ("kind", "copied"), [(Line, replace), (LineStruct, msgspec.structs.replace), (LineAttrs, attrs.evolve)]
)
def test_a_copy_of_a_removed_value_is_a_new_value(node, kind, copied, caplog):
    """It cannot be distinguished from another job for the same item, so there is one warning."""
    raw, jobs = ReplicatedQueue(node, "retried"), ReplicatedQueue(node, "retried", kind)
    raw.put(TEA)
    job = jobs.get()
    for one in (job, kind(job.item), copied(job, count=2)):
        jobs.put(one)
    assert [raw.get() for _ in range(3)] == [TEA, line("tea"), line("tea", 2)]
    assert caplog.text.count("unknown_fields_not_copied") == 1


def test_a_changed_copy_never_takes_the_fields_of_a_neighbour():
    """Not even of one that it now equals, in a list or in a set."""
    stored = [line("tea", 1, to="ann"), line("tea", 2, to="bob")]
    for unknown in (None, "keep"):
        for edit in (
            lambda lines: [replace(one, count=one.count - 1) for one in lines if one.count > 1],
            lambda lines: [replace(one, count=one.count + 1) for one in lines],
        ):
            with pytest.raises(raftkv.InvalidRequest):
                edited(list[Line], stored, edit, unknown)
    with pytest.raises(raftkv.InvalidRequest):
        edited(set[Row], [[1, "ann"], [2, "bob"]], lambda rows: {Row(row.count - 1) for row in rows if row.count > 1})


def test_one_replaced_element_of_a_list_keeps_its_fields():
    """Two at once are ambiguous, and the error says how to go on."""
    values = JsonValues(list[Line], "one element", "keep")
    stored = msgspec.json.encode([TEA, JAM])
    for count in (5, 6):
        tea, jam = values.decode(stored)
        stored = values.encode([replace(tea, count=count), jam], stored)
    assert msgspec.json.decode(stored) == [TEA | {"count": 6}, JAM]

    def both(lines):
        return [replace(one, count=9) for one in lines]

    with pytest.raises(raftkv.InvalidRequest, match=r"'note'.*unknown_fields=\"drop\""):
        edited(list[Line], [TEA, JAM], both)
    assert edited(list[Line], [TEA, JAM], both, "drop") == [line("tea", 9), line("jam", 9)]


def test_printing_and_comparing_change_no_later_write(node):
    """That holds for the views and for lists too."""
    raw, lines = ReplicatedDict(node, "shown"), ReplicatedDict(node, "shown", Line)
    raw_row, row = ReplicatedList(node, "shown row"), ReplicatedList(node, "shown row", Line)
    raw["a"], tea = TEA, Line("tea")
    raw_row.append(TEA)
    assert all("tea" in repr(one) for one in (lines, lines.items(), lines.values(), row))
    assert lines == lines.within(9) == {"a": tea}
    assert lines.items() >= lines.items() == {"a": tea}.items() == lines.items()
    assert all([tea in lines.values(), ("a", tea) in lines.items(), tea in row, row == [tea], not lines.undecodable()])
    lines["a"] = row[0] = Line("new")
    assert raw["a"] == raw_row[0] == line("new")


@pytest.mark.parametrize("was_read", [False, True])
@pytest.mark.parametrize("unknown", [None, "keep", "drop"])
def test_the_program_chooses_what_a_new_value_inherits(node, unknown, was_read):
    """Earlier reads matter only if it has not chosen, and then the write is refused until the item is deleted."""
    name = f"chosen {unknown} {was_read}"
    raw, lines = ReplicatedDict(node, name), ReplicatedDict(node, name, Line, unknown_fields=unknown).within(20)
    raw.update(dict.fromkeys("abcde", TEA))
    if was_read:
        lines.copy()
    if unknown is None and was_read:
        for key in "abcde":
            with pytest.raises(raftkv.InvalidRequest, match="'note'"):
                lines[key] = Line("new")
            del lines[key]
    lines["a"] = new = Line("new")
    lines.update(b=new, c=new)
    lines.load({"d": new})
    asyncio.run(aio.ReplicatedDict(node, name, Line, unknown_fields=unknown).set("e", new))
    assert raw == dict.fromkeys("abcde", line("new", note="green") if unknown == "keep" else line("new"))
    with pytest.raises(raftkv.InvalidSettings):
        ReplicatedList(node, name, Line, unknown_fields="ignore")


@pytest.mark.parametrize("kind", [Line, LineStruct, LineDict])
def test_a_record_without_unknown_fields_gets_none_where_it_moves(node, kind):
    """However many values were read after it, and at any depth."""
    raw, carts = ReplicatedDict(node, "moved"), ReplicatedDict(node, "moved", dict[str, kind])
    raw.update({key: {"x": TEA if key == "a" else line(key)} for key in "abcdefgh"})
    read = carts.copy()
    carts.update(a={"x": read["b"]["x"]}, b={"x": read["a"]["x"]})
    assert (raw["a"], raw["b"]) == ({"x": line("b")}, {"x": TEA})


def test_compare_and_set_works_after_a_field_with_a_generated_default_is_added(node):
    """An old item reads differently each time, so a retry loop would never end."""

    @dataclass
    class Numbered(Line):
        id: uuid.UUID = field(default_factory=uuid.uuid4)

    ReplicatedDict(node, "numbered")["a"] = [line("tea")]
    lines = ReplicatedDict(node, "numbered", list[Numbered])
    [read] = lines["a"]
    assert not lines.compare_and_set("a", [replace(read, count=7)], [])
    assert lines.compare_and_set("a", [read], [replace(read, count=2)])
    assert not lines.compare_and_set("a", [Numbered("tea", 2)], [])
    assert lines["a"] == [replace(read, count=2)]


def test_the_table_of_origins_is_bounded(monkeypatch):
    """It has the live objects that allow weak references, and the latest of the others."""
    monkeypatch.setattr(origins, "MAX_HELD", 10)
    table, held = origins.Origins(), Line("tea")
    table.add([(held, "first")], 1)
    for number in range(100):
        table.add([(Line("tea"), number), (last := LineStruct("tea"), number)], 1)
    assert (table.of(held), table.of(last), len(table._table), table.overflowed) == ("first", 99, 11, True)


@dataclass
class Cents:
    amount: int

    def __post_init__(self):
        self.amount *= 100


@attrs.define
class Doubled:
    amounts: list[int]

    def __attrs_post_init__(self):
        self.amounts = [2 * amount for amount in self.amounts]


class Secret(pydantic.BaseModel):
    password: pydantic.SecretStr


class Price(pydantic.BaseModel):
    cents: list[Annotated[int, pydantic.AfterValidator(lambda euros: 100 * euros)]]


class Excluded(pydantic.BaseModel):
    limits: dict[str, int] = pydantic.Field({"a": 1}, exclude=True)


class OtherLine(pydantic.BaseModel):
    item: str
    count: int = 1


def _with_attribute(value):
    value.note = "green"
    return value


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Cents, Cents(5)),
        (list[Cents], [{"amount": 5}]),
        (Doubled, Doubled([1])),
        (Secret, {"password": "hidden"}),
        (list[Secret], [{"password": "hidden"}]),
        (Price, {"cents": [5]}),
        (Price, Price(cents=[5])),
        (Excluded, Excluded(limits={})),
        (Excluded, {"limits": {"a": 2}}),
        (LineModel | OtherLine, OtherLine(item="tea")),
        (Line, _with_attribute(Line("tea"))),
    ],
)
def test_a_value_that_its_own_class_would_change_is_refused(kind, value):
    """Whether it is given as an instance or as a dict."""
    with pytest.raises(raftkv.InvalidRequest):
        JsonValues(kind).encode(value)


@pytest.mark.parametrize(("kind", "value"), [(LineStruct, LineStruct("tea")), (Line, {"item": "tea"})])
def test_defaults_are_stored(kind, value):
    """Otherwise a release that changes a default would change stored values."""
    assert msgspec.json.decode(JsonValues(kind).encode(value)) == line("tea")


def test_a_private_field_of_an_attrs_class_is_stored():
    """msgspec alone would skip it."""

    @attrs.define
    class Account:
        _pin: int = 0

    values = JsonValues(Account)
    assert values.decode(values.encode(Account(1234))) == Account(1234)
