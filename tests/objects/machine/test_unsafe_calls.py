"""Calls that would give a wrong result are refused by default: converted arguments, and queries that write."""

import dataclasses
import itertools
from dataclasses import field
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

import msgspec
import pytest
from msgspec.structs import replace

import raftkv
import raftkv.testing
from raftkv.objects.machine.digests import result_digest
from raftkv.objects.machine.state import MachineState
from raftkv.objects.values.untyped_parts import UntypedParts


class Notes(raftkv.Machine):
    items: list[Any] = field(default_factory=list)

    @raftkv.command
    def add(self, item: Any, price: Decimal = Decimal(1)) -> None:
        self.items.append(item)

    @raftkv.query
    def has(self, item: Any) -> bool:
        return item in self.items

    @raftkv.query
    def first(self, sorts: bool = False, fails: bool = False) -> int | str:
        if sorts:
            self.items.sort()
        return self.items[len(self.items) if fails else 0]


def add(state, item, **fields):
    state.apply(msgspec.msgpack.encode(replace(state.call("add", (item,), {}), **fields)), 2)


def holding(*items, kind=Notes):
    state = MachineState(kind)
    state.apply(state.activation_record({"add": 1}), 1)
    for item in items:
        add(state, item)
    return state


@pytest.mark.parametrize("item", [Decimal(7), {"price": [Decimal(7)]}])
def test_an_untyped_argument_does_not_become_text(item):
    with pytest.raises(raftkv.InvalidRequest, match=r"item\S* has type Decimal"):
        holding(item)
    with pytest.raises(raftkv.InvalidRequest, match="has type Decimal"):
        holding().query("has", (item,), {}, False)
    assert holding(msgspec.to_builtins(item)).query("has", (msgspec.to_builtins(item),), {}, False)


Colour = Enum("Colour", "RED")
RESULT = {UUID(int=1): [Decimal(7), Colour.RED, (1,)], "z": None}


class Shop(raftkv.Machine):
    @raftkv.command
    def sell(self) -> tuple[str, dict]:
        return self.show()

    @raftkv.query
    def show(self) -> tuple[str, dict]:
        return UUID(int=1), RESULT


def test_an_untyped_result_keeps_its_scalars_and_is_recorded_as_older_programs_record_it():
    state, expected = MachineState(Shop), (str(UUID(int=1)), {UUID(int=1): [Decimal(7), Colour.RED, [1]], "z": None})
    state.apply(state.activation_record({"sell": 1}), 1)
    outcome = state.apply(msgspec.msgpack.encode(replace(state.call("sell", (), {}), id=b"id")), 2)
    assert outcome.value == state.query("show", (), {}, False) == expected
    plain = msgspec.msgpack.decode(msgspec.msgpack.encode(expected))
    assert state.outcomes.receipt(b"id")[b"id"].result == result_digest(plain)


@pytest.mark.parametrize("equals", [lambda self, other: True, lambda self, other: self.price == other.price])
def test_the_equality_of_a_record_does_not_decide_whether_its_scalars_are_kept(equals):
    row = dataclasses.make_dataclass("Row", ["price"], namespace={"__eq__": equals}, eq=False)

    class Table(raftkv.Machine):
        @raftkv.query
        def rows(self) -> list:
            return [row(Decimal(7))]

    assert MachineState(Table).query("rows", (), {}, False) == [{"price": Decimal(7)}]


def test_a_result_is_searched_for_scalars_only_if_it_may_differ_from_its_plain_copy(monkeypatch):
    @dataclasses.dataclass
    class Row:
        extra: dict = dataclasses.field(compare=False)

    class Table(raftkv.Machine):
        @raftkv.query
        def record(self) -> Row:
            return Row({"price": Decimal(7)})

        @raftkv.query
        def rows(self) -> list[dict]:
            return [{"price": 7}]

    state, searched = MachineState(Table), []
    assert state.query("record", (), {}, False).extra == {"price": Decimal(7)}
    monkeypatch.setattr(UntypedParts, "split", searched.append)
    assert (state.query("rows", (), {}, False), searched) == ([{"price": 7}], [])


@pytest.mark.parametrize("fails", [False, True])
def test_every_query_of_a_small_state_is_undone_if_it_changes_that(fails):
    state = holding(2, 1)
    for _ in range(10):
        assert state.query("first", (), {}, False) == 2
    with pytest.raises(raftkv.InvalidRequest, match="is a query but changes"):
        state.query("first", (True, fails), {}, False)
    assert state.machine.items == [2, 1]


LARGE = "b", "a" * 10_000


def test_a_query_of_a_state_of_n_kib_is_checked_in_every_nth_call():
    state, snapshots = holding(*LARGE), []
    snapshot = state.machine.snapshot
    state.machine.snapshot = lambda: snapshots.append(None) or snapshot()
    for _ in range(100):
        state.query("first", (), {}, False)
    assert len(snapshots) == 2 * 10


def test_a_query_that_always_changes_a_large_state_is_always_refused():
    state = holding(*LARGE)
    for _ in range(3):
        with pytest.raises(raftkv.InvalidRequest, match="is a query but changes"):
            state.query("first", (True,), {}, False)


def sorted_unchecked(state):
    """Return `state` after a query has sorted its items in a call that is not checked."""
    for sorts in (False, True):
        state.query("first", (sorts,), {}, False)
    assert state.machine.items == sorted(state.machine.items)
    return state


def test_the_change_of_an_unchecked_query_is_neither_saved_nor_recorded():
    assert sorted_unchecked(holding(*LARGE)).snapshot() == holding(*LARGE).snapshot()
    queried, other = sorted_unchecked(holding(*LARGE)), holding(*LARGE)
    for state in (queried, other):
        add(state, "c", id=b"id", checked=True)
    assert queried.outcomes.receipt(b"id") == other.outcomes.receipt(b"id")


def counting(calls):
    """Return a class that notes each run of its command in `calls`. It draws a new value, or shares one, on request."""

    class Counting(Notes):
        @raftkv.command
        def add(self, item: Any, price: Decimal = Decimal(1)) -> None:
            calls.append(item)
            self.items.append(f"c{len(calls)}" if item == "draw" else self.items[-1] if item == "share" else item)

    return Counting


def test_undoing_queries_does_not_draw_the_values_of_a_command_again():
    """Such a command is a mistake, but its caller has seen the first value."""
    state = holding(*LARGE, "draw", kind=counting([]))
    for _ in range(2):
        state.query("first", (), {}, False)
    state.snapshot()
    assert state.machine.items[-1] == "c3"


@pytest.mark.parametrize("first", [[], [[], "share"]], ids=["saved", "cannot be saved"])
def test_undoing_queries_replays_each_command_only_a_few_times(first):
    calls = []
    state = holding(*LARGE, *first, kind=counting(calls))
    for number in range(200):
        state.query("first", (), {}, False)
        add(state, number, id=b"%d" % number, checked=True)
    assert len(calls) < 10 * 200


def test_every_query_is_checked_in_a_process_that_uses_the_testing_module(node):
    with Notes.replicated(node, "checked notes", check=False) as notes:
        for item in LARGE:
            notes.add(item)
        assert notes.first() == "b"
        with pytest.raises(raftkv.InvalidRequest, match="is a query but changes"):
            notes.first(True)


def with_header(headers):
    class Stamped(Notes):
        def snapshot(self):
            return msgspec.msgpack.encode([next(headers), self.items])

        def restore(self, snapshot):
            self.items = msgspec.msgpack.decode(snapshot)[1]

    return Stamped


@pytest.mark.parametrize("ticks", [1, 2, 3, 7])
def test_a_query_is_answered_although_the_snapshot_has_a_time_or_a_nonce(ticks):
    state = holding(2, 1, kind=with_header(number // ticks for number in itertools.count()))
    assert [state.query("first", (), {}, True) for _ in range(20)] == [2] * 20


def test_a_query_that_changes_a_state_with_its_own_stable_format_is_refused():
    state = holding(2, 1, kind=with_header(itertools.repeat(0)))
    with pytest.raises(raftkv.InvalidRequest, match="is a query but changes"):
        state.query("first", (True,), {}, False)
    assert state.machine.items == [2, 1]
