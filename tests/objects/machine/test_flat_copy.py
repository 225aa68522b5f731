"""Rollbacks of a flat state start from a copy, and give what a replay gives."""

from collections import defaultdict
from dataclasses import field
from typing import Any

import msgspec
import pytest

import raftkv
from raftkv.objects.machine import state as machine_state
from raftkv.objects.machine.state import MachineState, Raised

VALUES = {
    "flat": lambda machine: [1],
    "nested": lambda machine: [[1]],
    "in a dict": lambda machine: {"a": [1]},
    "shared": lambda machine: machine.log,
    "subclass": lambda machine: defaultdict(int),
}


class Notes(raftkv.Machine):
    log: list[int] = field(default_factory=list)
    value: Any = None

    @raftkv.command
    def keep(self, kind: str) -> None:
        self.value = VALUES[kind](self)

    @raftkv.command
    def note(self, number: int) -> None:
        """Changes every mutable part before it raises."""
        self.log.append(number)
        parts = self.value.values() if isinstance(self.value, dict) else self.value or ()
        for part in [*parts, self.value]:
            if isinstance(part, list):
                part.append(number)
        if number < 0:
            raise ValueError(number)


def begun():
    state = MachineState(Notes)
    state.apply(state.activation_record({"keep": 1, "note": 1}), 1)
    return state


def call(state, name, argument):
    return state.apply(msgspec.msgpack.encode(state.call(name, (argument,), {})), 2)


@pytest.mark.parametrize("kind", VALUES)
def test_commands_that_raise_leave_no_trace(kind):
    state, expected = begun(), Notes()
    call(state, "keep", kind), expected.keep(kind)
    for number in (-1, -2, -3, 4, -5, -6, 7, 8, -9, -10):
        assert isinstance(call(state, "note", number), Raised) is (number < 0)
        if number > 0:
            expected.note(number)
        assert repr(state.machine) == repr(expected)


def test_a_saved_or_loaded_state_replaces_the_copy():
    state, other = begun(), begun()
    call(other, "note", 9)
    for replace, log in (state.snapshot, [1, 2]), (lambda: state.restore(other.snapshot()), [9, 2]):
        call(state, "note", 1), call(state, "note", -1)
        replace()
        call(state, "note", 2), call(state, "note", -1)
        assert state.machine.log == log


def test_rollbacks_decode_the_state_once_and_replay_each_command_once(monkeypatch):
    state, work = begun(), []
    for name in ("restored", "_run", "serialise"):
        original = getattr(machine_state, name)
        monkeypatch.setattr(machine_state, name, lambda *args, f=original, name=name: work.append(name) or f(*args))
    for number in range(150):
        call(state, "note", number), call(state, "note", -1), call(state, "note", -1)
    assert work == ["restored", *["_run"] * 150]
