"""Calls that would give a wrong result are refused by default: converted arguments, and queries that write."""

from dataclasses import field
from decimal import Decimal
from typing import Any

import msgspec
import pytest

import raftkv
from raftkv.objects.machine.state import MachineState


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


def holding(*items):
    state = MachineState(Notes)
    state.apply(state.activation_record({"add": 1}), 1)
    for item in items:
        state.apply(msgspec.msgpack.encode(state.call("add", (item,), {})), 2)
    return state


@pytest.mark.parametrize("item", [Decimal(7), {"price": [Decimal(7)]}])
def test_an_untyped_argument_does_not_become_text(item):
    with pytest.raises(raftkv.InvalidRequest, match=r"item\S* has type Decimal"):
        holding(item)
    with pytest.raises(raftkv.InvalidRequest, match="has type Decimal"):
        holding().query("has", (item,), {}, False)
    assert holding(msgspec.to_builtins(item)).query("has", (msgspec.to_builtins(item),), {}, False)


@pytest.mark.parametrize("fails", [False, True])
def test_every_query_of_a_small_state_is_undone_if_it_changes_that(fails):
    state = holding(2, 1)
    for _ in range(10):
        assert state.query("first", (), {}, False) == 2
    with pytest.raises(raftkv.InvalidRequest, match="is a query but changes"):
        state.query("first", (True, fails), {}, False)
    assert state.machine.items == [2, 1]


def test_a_frequent_query_is_checked_seldom_and_still_caught():
    state, snapshots = holding("b", "a" * 4_000), []
    for _ in range(100):
        state.query("first", (), {}, False)
    snapshot = state.machine.snapshot
    state.machine.snapshot = lambda: snapshots.append(None) or snapshot()
    for _ in range(175):
        state.query("first", (), {}, False)
    assert len(snapshots) == 2 * 10
    with pytest.raises(raftkv.InvalidRequest, match="is a query but changes"):
        state.query("first", (True,), {}, False)


def test_a_large_state_is_serialised_only_for_a_querys_first_calls():
    state = holding("b", "a" * 10_000)
    for _ in range(10):
        with pytest.raises(raftkv.InvalidRequest, match="is a query but changes"):
            state.query("first", (True,), {}, False)
    for _ in range(10):
        state.query("has", ("b",), {}, False)
    state.machine.snapshot = pytest.fail
    assert state.query("has", ("b",), {}, False)
