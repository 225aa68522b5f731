"""An edited class that cannot load a typed snapshot replays the calls behind it, as 0.6.0 replayed its journal."""

from dataclasses import field, make_dataclass
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Any
from uuid import UUID

import msgspec
import pytest
from msgspec.structs import replace

import raftkv
from raftkv.errors import UnknownFormat
from raftkv.objects.machine.state import MachineState
from raftkv.objects.machine.typed_snapshots import call_history

ID = UUID(int=1)


def release(make, kind=list, *named, name="items", hook=None):
    """Return a machine that appends `make(number)` to a field of type `kind`, and knows the classes `named`."""

    @raftkv.command
    def add(self, number: int, padding: bytes = b"") -> None:
        self.latest = ID, self.now
        getattr(self, name).append(make(number))
        if number < 0:
            raise ValueError(number)

    @raftkv.query
    def show(self) -> str:
        return repr(getattr(self, name))

    members = {"__module__": __name__, "__annotations__": {"latest": Any, name: kind}, "add": add, "show": show}
    members |= {"latest": None, name: field(default_factory=list), **{one.__name__: one for one in named}}
    if hook:
        members["migrate_fields"] = staticmethod(hook)
    return type("Shop", (raftkv.Machine,), members)


def opened(kind, snapshot, **options):
    state = MachineState(kind, **options)
    state.restore(snapshot)
    return state


def after(state, number, padding=b""):
    call = replace(state.call("add", (number, padding), {}), id=b"id")
    state.apply(msgspec.msgpack.encode(call), 1_000 + number)
    return state.snapshot()


def saved(kind, padding=0):
    """Return the snapshot after the calls with 1 and 2, and one that fails. The program restarts after each."""
    state = MachineState(kind)
    state.apply(state.activation_record({"add": 1}), 0)
    snapshot = state.snapshot()
    for number in (1, -1, 2):
        snapshot = after(opened(kind, snapshot), number, Random(number).randbytes(padding))
    return snapshot


def line(*names):
    kind = make_dataclass("Line", [(name, int) for name in names])
    kind.__module__ = __name__
    return kind


@pytest.mark.parametrize("padding", [0, 5_000])
@pytest.mark.parametrize("kind", [list, Any])
@pytest.mark.parametrize("element", [Decimal, line("count"), Enum("Size", "S M L")])
def test_values_keep_their_type_when_its_declaration_is_removed(element, kind, padding, caplog):
    new = release(element, kind, element)
    state = opened(new, saved(release(element, list[element]), padding))
    assert not state.rewritten
    assert opened(new, after(state, 3)).machine.items == [element(1), element(2), element(3)]
    assert "state_converted" not in caplog.text


@pytest.mark.parametrize("element", [line("count"), Enum("Size", "S M L")])
def test_a_class_that_only_a_command_still_knows_is_restored(element):
    assert opened(release(element), saved(release(element, list, element))).machine.items == [element(1), element(2)]


def test_a_command_that_fails_after_a_replay_is_rolled_back():
    state = opened(release(Decimal), saved(release(Decimal, list[Decimal])))
    after(state, -1)
    assert state.machine.items == [Decimal(1), Decimal(2)]


def test_a_replay_with_other_data_must_be_accepted():
    old, new = line("count"), line("count", "price")
    snapshot, edited = saved(release(old, list, old)), release(lambda number: new(number, 5), list, new)
    with pytest.raises(UnknownFormat, match="price"):
        opened(edited, snapshot)
    state = opened(edited, snapshot, accept_changes=True)
    assert state.rewritten
    assert opened(edited, state.snapshot()).machine.items == [new(1, 5), new(2, 5)]


def test_a_corrected_command_changes_past_calls_only_if_that_is_accepted():
    snapshot, corrected = saved(release(int)), release(lambda number: 2 * number)
    assert opened(corrected, snapshot).machine.items == [1, 2]
    assert opened(corrected, snapshot, accept_changes=True).machine.items == [2, 4]
    assert not opened(release(int), snapshot, accept_changes=True).rewritten


def test_a_migration_need_not_convert_what_the_calls_rebuild():
    old, new = line("count"), line("count", "price")
    edited = release(
        lambda number: new(number, 5), list, new, name="rows", hook=lambda state: {"rows": state.pop("items"), **state}
    )
    assert opened(edited, saved(release(old, list, old))).machine.rows == [new(1, 5), new(2, 5)]


def test_a_replay_never_undoes_a_migration():
    edited = release(int, name="rows", hook=lambda state: {"rows": [*state.pop("items"), 9], **state})
    snapshot = after(opened(edited, saved(release(int))), 3)
    assert opened(release(int, name="rows"), snapshot, accept_changes=True).machine.rows == [1, 2, 9, 3]


def test_a_long_history_is_discarded_and_declared_types_are_still_restored():
    old = release(Decimal, list[Decimal])
    snapshot = after(opened(old, saved(old, call_history.MAX_BYTES // 2)), 3)
    assert len(snapshot) < 2_000
    assert opened(release(Decimal), snapshot).machine.items == [Decimal(1), Decimal(2), Decimal(3)]


def test_an_edited_machine_reopens_on_a_node(node):
    for number, kind in enumerate([list[Decimal], list, list]):
        with release(Decimal, kind).replicated(node, "undeclared") as shop:
            shop.add(number)
            assert shop.show() == repr([Decimal(earlier) for earlier in range(number + 1)])
