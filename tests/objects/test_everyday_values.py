"""Collections and tasks take everyday keys and values, and explain what they refuse."""

import asyncio
import dataclasses
import enum
import logging
import math
import re
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple
from uuid import UUID

import pytest

import raftkv
from raftkv import ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet, aio
from raftkv.objects.dict_keys import to_field
from raftkv.objects.machine.state import MachineState
from raftkv.objects.values.json_values import JsonValues
from raftkv.tasks.signature import Signature
from raftkv.tasks.values import ValueCodec
from tests.objects.everyday import BERLIN, KEYS, VALUES, exactly

NINE = datetime(2027, 3, 27, 9, tzinfo=BERLIN)
"""The clocks change in the following night."""


@dataclass
class Run:
    loss: float = 0.0
    due: datetime | None = None
    notes: Any = None


class Point(NamedTuple):
    x: int


class Colour(enum.Enum):
    BLUE = "blue"


def test_lists_queues_and_asyncio_return_values_unchanged(node):
    """Dicts are compared with a model elsewhere."""
    ReplicatedList(node, "values").extend(VALUES)
    assert exactly(ReplicatedList(node, "values").copy()) == exactly(VALUES)
    ReplicatedQueue(node, "jobs").put(VALUES)
    assert exactly(ReplicatedQueue(node, "jobs").get()) == exactly(VALUES)

    async def main():
        items = aio.ReplicatedDict(node, "awaited")
        await asyncio.gather(*(items.set(key, (key,)) for key in KEYS))
        return {key: await items.get(key) async for key in items}

    assert exactly(asyncio.run(main())) == exactly({key: (key,) for key in KEYS})


def test_the_stored_forms_are_fixed():
    """JSON is stored as before. Another encoding of a key would hide its item."""
    assert JsonValues(None).encode({"$set": [1.5, "é", None]}) == '{"$set":[1.5,"é",null]}'.encode()
    assert JsonValues(None).encode({"a": {2, 1}, "at": (NINE, math.inf)}) == (
        b'!{"a":{"$set":[1,2]},"at":{"$tuple":[{"$datetime":["2027-03-27T09:00:00","Europe/Berlin",0]},{"$float":"inf"}]}}'
    )
    assert [*map(to_field, ["1", -1, b"a", ('é"\n\x01', UUID(int=10))])] == [
        b"1",
        b"\xff-1",
        b'\xff{"$bytes":"YQ=="}',
        b'\xff{"$tuple":["\xc3\xa9\\"\\n\\u0001",{"$uuid":"00000000-0000-0000-0000-00000000000a"}]}',
    ]


def test_watches_expiry_and_atomic_changes_take_any_key(node):
    """A comparison finds a stored NaN, or a loop that retries it would never end."""
    items, key = ReplicatedDict(node, "any key"), (7, b"a")
    with items.watch() as changes:
        items.set(key, {math.nan}, ttl=3600)
        assert (next(changes).key, items.ttl(key) > 3500) == (key, True)
    assert items.expire(key, None)
    assert items.compare_and_set(key, items[key], (1,))
    assert not items.compare_and_set(key, [1], 2)
    assert items.popitem() == (key, (1,))


def test_equal_keys_are_one_key(node):
    """As in a dict. Other types are refused with their place."""
    numpy = pytest.importorskip("numpy")
    items = ReplicatedDict(node, "equal keys")
    items.update([(1, "a"), (True, "b"), (1.0, "c"), (numpy.int64(1), "d"), (Point(2), "e"), ((numpy.uint8(2),), "f")])
    assert exactly(items.copy()) == exactly({1: "d", (2,): "f"})
    for key, place in ((math.inf, "key"), (math.nan, "key"), (("a", [1]), "key[1]")):
        with pytest.raises(raftkv.InvalidArguments, match=re.escape(f"{place} has type")):
            items[key] = 1


@pytest.mark.parametrize("codec", [JsonValues, ValueCodec])
def test_numpy_scalars_are_stored_as_pythons(codec):
    """Also within a record."""
    numpy = pytest.importorskip("numpy")
    given = [numpy.int64(1), numpy.float32(0.5), numpy.True_, numpy.str_("a"), numpy.longdouble(2)]
    assert exactly(codec(Any).decode(codec(Any).encode(given))) == exactly([1, 0.5, True, "a", 2.0])
    assert codec(Run).decode(codec(Run).encode(Run(numpy.float32(0.5), notes=numpy.int8(1)))) == Run(0.5, notes=1)
    assert JsonValues(None).encode(given) == b'[1,0.5,true,"a",2.0]'


def test_times_of_numpy_and_pandas_lose_no_digit():
    """Nanoseconds are refused, never rounded or stored as a number."""
    numpy, pandas, values = pytest.importorskip("numpy"), pytest.importorskip("pandas"), JsonValues(None)
    given = {
        numpy.int64(1): numpy.datetime64("2030-01-02"), 2: numpy.datetime64("2030-01-02", "ns"), 3: pandas.Timestamp(NINE),
        4: numpy.timedelta64(2, "D"), 5: pandas.Timedelta(days=2), 6: numpy.float32("inf"), 7: numpy.bytes_(b"a"),
    }  # fmt: skip
    plain = [date(2030, 1, 2), datetime(2030, 1, 2), NINE, timedelta(2), timedelta(2), math.inf, b"a"]
    assert exactly(values.decode(values.encode(given))) == exactly(dict(enumerate(plain, 1)))
    for value in (numpy.datetime64(1, "ns"), numpy.datetime64("NaT", "s"), pandas.Timestamp(1), pandas.NaT):
        with pytest.raises(raftkv.InvalidRequest, match=r"value\[0\]"):
            values.encode([value])


def test_a_time_zone_is_kept_or_its_loss_is_reported_once(caplog):
    """A declared type keeps the JSON that earlier releases read."""
    caplog.set_level(logging.WARNING)
    values = JsonValues(None, "zones")
    assert (values.decode(values.encode(NINE)) + timedelta(days=1)).astimezone(BERLIN).hour == 9
    JsonValues(Run, "zones").encode(Run(due=NINE.astimezone(UTC)))
    assert not caplog.records
    for _ in range(2):
        assert b'"2027-03-27T09:00:00+01:00"' in JsonValues(Run, "zones").encode(Run(due=NINE))
        ValueCodec(datetime, "a task with zones").encode(NINE)
    assert (caplog.text.count("time_zone_not_stored"), caplog.text.count("value.due")) == (2, 1)
    other = NINE.astimezone(pytest.importorskip("dateutil.tz").gettz("Europe/Berlin"))
    assert values.decode(JsonValues(None, "other zones").encode(other)) == NINE
    assert caplog.text.count("time_zone_not_stored") == 3


@pytest.mark.parametrize(
    ("kind", "value", "words", "advised_kind", "advised"),
    [
        (None, {"a": [(1, Run())]}, "['a'][0][1] has type Run", dict[str, list[tuple[int, Run]]], None),
        (None, [Colour.BLUE], "[0] has type Colour", list[Colour], None),
        (None, [Point(1)], "[0] has type Point", list[Point], None),
        (None, {Path("a"): 1}, ".keys() has type PosixPath, which cannot be stored; convert it with str", None, {"a": 1}),
        (None, {1: bytearray(1)}, "[1] has type bytearray, which cannot be stored; convert it with bytes", None, {1: b"0"}),
        (Run, Run(notes=[deque()]), ".notes[0] has type deque, which cannot be stored; convert it with list", Run, Run(notes=[[]])),
        (Run, Run(notes={"a": (1,)}), ".notes['a'] has type tuple", Run, Run(notes={"a": [1]})),
        (list[Run], [Run(math.inf)], "[0].loss is inf", None, [dataclasses.asdict(Run(math.inf))]),
    ],
)  # fmt: skip
def test_a_refusal_names_the_part_and_its_advice_works(kind, value, words, advised_kind, advised):
    """The advice is another type for the same value, or another value."""
    with pytest.raises(raftkv.InvalidRequest, match=re.escape("value" + words)):
        JsonValues(kind).encode(value)
    values, value = JsonValues(advised_kind), advised or value
    assert values.decode(values.encode(value)) == value


def test_a_task_names_the_part_that_it_refuses():
    """Its arguments are MessagePack, which has other limits."""
    for value, words in (({"a": [object()]}, "value['a'][0] has type object"), ([2**70], "value[0] is out of range")):
        with pytest.raises(raftkv.InvalidArguments, match=re.escape(words)):
            Signature("task", lambda argument: None).encode_arguments([value], {})


def test_a_declared_type_reads_tagged_values_only_without_loss():
    """Unknown fields could not be kept when the value is written back."""
    untyped, runs = JsonValues(None), JsonValues(Run)
    assert runs.decode(untyped.encode({"due": NINE})) == Run(due=NINE)
    for values, value in (
        (runs, {"due": NINE, "more": 1}),
        (JsonValues(str), b"a"),
        (JsonValues(list[bytes]), ("YQ==",)),
    ):
        with pytest.raises(raftkv.Undecodable):
            values.decode(untyped.encode(value))


@pytest.mark.parametrize(
    "stored",
    [
        b"!",
        b'!{"$class":"os.system"}',
        b'!{"$set":[[]]}',
        b'!{"$time":["09:00","../../etc/passwd",0]}',
        b"!" + b"[" * 99_999,
    ],
    ids=lambda stored: repr(stored[:12]),
)
def test_malformed_tagged_data_is_undecodable(stored):
    """Only the listed tags are read."""
    with pytest.raises(raftkv.Undecodable):
        JsonValues(None).decode(stored)


def test_the_stored_forms_of_floats_dates_and_members_are_fixed(node):
    """Another encoding would hide their items."""
    assert [to_field(key)[1:] for key in (None, 52.5, 1e-5, 1e-7, -0.0, date.min, NINE)] == [
        b"null", b"52.5", b"0.00001", b"1e-7", b"0", b'{"$date":"0001-01-01"}',
        b'{"$datetime":["2027-03-27T08:00:00",0.0,0]}',
    ]  # fmt: skip
    ReplicatedSet(node, "stored").update(["{", 1, None, 0.5, (1.0,), enum.StrEnum("Word", "a").a])
    assert set(node.client.smembers("stored")) == {b'"{"', b"1", b"null", b"0.5", b'!{"$tuple":[1]}', b'"a"'}


@pytest.mark.long
@pytest.mark.parametrize("other_items", [0, 2000])
def test_cached_reads_follow_writes_under_an_equal_key(node, other_items):
    """A large hash loses only the changed item from the cache. A Decimal is no key, whatever is cached."""
    keys = [1, 1.0, True, "1", b"1", b"\xff1", (1,), (1.0,), 0, -0.0, False, 0.5, None, "null", -1, -1.0]
    keys += [10**19, 1e19, 10**20, 1e20, date.min, datetime.min, NINE, NINE.astimezone(UTC)]
    items, model = ReplicatedDict(node, f"cached {other_items}"), {}
    items.load((f"other {number}", 0) for number in range(other_items))
    for number, written in enumerate(keys * 2):
        if number < len(keys):
            items[written] = model[written] = number
        else:
            assert items.pop(written, None) == model.pop(written, None)
        for key in keys * 2:
            assert (items.get(key), key in items) == (model.get(key), key in model)
        assert (items.get(Decimal(1)), Decimal(1) in items) == (None, False)


def test_a_set_takes_and_finds_the_keys_of_a_dict(node):
    """Equal members are one member, as in a set."""
    given = [*KEYS, NINE.astimezone(UTC), NINE, True, 1.0, Point(1), datetime(2026, 1, 31, fold=1)]
    members, items = ReplicatedSet(node, "any member"), ReplicatedDict(node, "the same keys")
    items.update((key, 1) for key in given)
    assert members.update(given) == len(items) == len(set(given))
    assert exactly(members.copy()) == exactly(set(items)) == exactly(set(given))
    assert all(key in members and key in items for key in given)
    for wrong in (math.nan, [1], "\ud800", datetime.min.replace(tzinfo=BERLIN)):
        assert (wrong in members, wrong in items) == (False, False)
        with pytest.raises(raftkv.InvalidRequest):
            members.add(wrong)


@dataclass
class Tree:
    words: Counter[str]
    children: OrderedDict[str, Tree]


def reordered(items):
    """Return an OrderedDict whose order is not that of insertion."""
    ordered = OrderedDict(items)
    ordered.move_to_end(next(iter(ordered)))
    return ordered


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Counter[str], Counter(tea=2, jam=-0.5)),
        (Counter, Counter([1, 1, "1"])),
        (Counter[date] | None, Counter([date.min])),
        (list[Counter[tuple[str, str]]], [Counter([("a", "b")])]),
        (OrderedDict, reordered({"a": (1,), "b": 2})),
        (OrderedDict[int, bytes], reordered({1: b"a", 2: b"b"})),
        (OrderedDict[str, Run], reordered({"a": Run(), "b": Run(1.5)})),
        (Tree, Tree(Counter("aab"), reordered({name: Tree(Counter(), OrderedDict()) for name in "ab"}))),
    ],
)
def test_counters_and_ordered_dicts_work_as_declared_types(kind, value):
    """They keep their class and their order, at any depth."""
    values = JsonValues(kind)
    assert repr(values.decode(values.encode(value))) == repr(value)
    with pytest.raises(raftkv.InvalidRequest):
        values.encode("aab")


def test_records_in_an_ordered_dict_keep_their_unknown_fields():
    """As in a declared dict."""
    values = JsonValues(OrderedDict[str, Run])
    runs = values.decode(b'{"a":{"more":1},"b":{}}')
    runs.move_to_end("a")
    stored = JsonValues(None).decode(values.encode(runs))
    assert [(key, run.get("more")) for key, run in stored.items()] == [("b", None), ("a", 1)]


@pytest.mark.parametrize(
    ("kind", "value"),
    [(defaultdict[str, int], defaultdict(int)), (deque[int], deque()), (Path, Path("a")), (Path, "a")],
)
def test_a_declared_type_that_cannot_work_is_named(kind, value):
    """Values that do not use that part of the type are still accepted."""

    class Keeper(raftkv.Machine):
        @raftkv.command
        def keep(self, argument: list[kind]) -> None:
            pass

    for encode in (
        JsonValues(list[kind]).encode,
        lambda given: Signature("task", Keeper().keep).encode_arguments([given], {}),
        lambda given: MachineState(Keeper).call("keep", (given,), {}, version=1),
    ):
        assert encode([])
        with pytest.raises(raftkv.InvalidRequest, match=f"{kind.__name__} is not supported as a declared type"):
            encode([value])
