"""A quarantine survives restarts, crashes and errors, until a snapshot replaces the state."""

from itertools import count
from typing import Any

import pytest

from raftkv.codec.envelope import wrap
from raftkv.errors import DiskFull, StorageError
from raftkv.kv.rows.store import Store
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.storage.state.directory import CURRENT_MAGIC, FORMAT_VERSION, Current, StateDirectory
from raftkv.storage.state.snapshot_staging import Staging
from tests.storage.state.directories import crash_points, leader, meta_of, model, prepared, receive

WRONG = "it differs from the majority's at index 2"


def test_a_quarantine_is_found_by_every_later_start() -> None:
    """What `quarantine` has returned for survives losses of power, and what the node does with the state otherwise."""
    disk = prepared(0)
    state = model(disk)
    assert state.quarantined is None
    state.quarantine(state.generation, WRONG)
    assert state.quarantined == WRONG
    for _ in range(2):
        disk.crash(Survival.LOST)
        state = model(disk)
        assert state.quarantined == WRONG
        state.checkpoint().discard()
        state.reopen()
        assert (state.quarantined, meta_of(state.store).index) == (WRONG, 2)


def test_a_quarantine_ends_with_its_generation() -> None:
    """The switch to an installed snapshot ends it, and one that is put up late for the old state leaves the new one
    alone."""
    disk = prepared(0)
    state = model(disk)
    old = state.generation
    state.quarantine(old, WRONG)
    receive(state, leader(10))
    assert (state.quarantined, state.generation != old) == (None, True)
    state.quarantine(old, WRONG)
    assert state.quarantined is None
    disk.crash(Survival.LOST)
    state = model(disk)
    assert (state.quarantined, meta_of(state.store).index) == (None, 10)


def test_a_quarantine_does_not_wait_for_a_checkpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    """The leader that quarantines itself may be making a checkpoint of the wrong state at that moment, which takes long."""
    state = model(prepared(0))
    make = type(state.store).checkpoint

    def quarantined_meanwhile(store: Any, directory: Any) -> None:
        state.quarantine(state.generation, WRONG)
        make(store, directory)

    monkeypatch.setattr(type(state.store), "checkpoint", quarantined_meanwhile)
    state.checkpoint()
    assert state.quarantined == WRONG


def sweep(directory: type[StateDirectory] = StateDirectory) -> set[tuple[int, str | None]]:
    """A crash in every operation of a quarantine and the installation after it, with every fate of what was not synced: what
    is found afterwards. Once the marker is written, the old state is never found without it."""
    outcomes = set()
    quarantined: list[bool] = []

    def run(disk: SimDisk) -> None:
        quarantined.clear()
        state = model(disk, directory=directory)
        state.quarantine(state.generation, WRONG)
        quarantined.append(True)
        receive(state, leader(10))

    for operation, survival, disk, finished in crash_points(run):
        state = model(disk)
        found = meta_of(state.store).index, state.quarantined
        outcomes.add(found)
        where = operation, survival, disk.history[-1]
        assert found in ((10, None), (2, WRONG)) or (not quarantined and found == (2, None)), where
        assert found == (10, None) or not finished, where
    return outcomes


@pytest.mark.long
def test_a_crash_at_any_step_leaves_the_quarantine_or_the_new_state() -> None:
    """Between the quarantine and the end of the installation no crash leaves the wrong state without its marker, or the new
    one with it."""
    assert sweep() == {(2, None), (2, WRONG), (10, None)}


@pytest.mark.long
def test_a_kill_and_a_loss_of_power_later_leave_the_quarantine_or_the_new_state() -> None:
    """What a killed process left is not all durable; what the next one finds is."""
    for operation in count(1):
        finished = False
        for chance in range(12):
            disk = prepared(1000 * chance + operation)
            disk.crash_at(disk.operations + operation)
            quarantined = False
            try:
                state = model(disk)
                state.quarantine(state.generation, WRONG)
                quarantined = True
                receive(state, leader(10))
                finished = True
            except Crashed:
                finished = False
            disk.crash(Survival.CLEAN)
            state = model(disk)
            found = meta_of(state.store).index, state.quarantined
            assert found != (2, None) or not quarantined
            state.close()
            disk.crash(Survival.REORDERED if chance else Survival.LOST)
            state = model(disk)
            assert (meta_of(state.store).index, state.quarantined) == found
        if finished:
            break


class LiftedFirst(StateDirectory):
    """Removes the marker before the new state is in its place."""

    def install(self, staging: Staging) -> Store:
        self._switch(Current(self._current.generation, self._current.installed))
        return super().install(staging)


class Unsynced(StateDirectory):
    """Remembers a quarantine without waiting for the disk."""

    def quarantine(self, generation: str, reason: str) -> None:
        self._current = Current(generation, self._current.installed, reason)


class Carried(StateDirectory):
    """Applies the marker of the old state to the new one."""

    def _switch(self, current: Current) -> None:
        quarantined = self._current.quarantined if hasattr(self, "_current") else None
        super()._switch(Current(current.generation, current.installed, current.quarantined or quarantined))


@pytest.mark.parametrize("double", [LiftedFirst, Unsynced, Carried])
def test_quarantines_that_fail_are_caught(double: type[StateDirectory]) -> None:
    """Planted: a marker that goes too early, is not durable, or stays too long."""
    with pytest.raises(AssertionError):
        sweep(double)


@pytest.mark.parametrize("error", [StorageError("Input/output error"), DiskFull("no space left")])
def test_an_error_at_any_step_of_a_quarantine_is_reported(error: StorageError) -> None:
    """When `quarantine` returns, the marker is written; when it raises, the next start finds it or does not, and the state is
    whole."""
    outcomes = set()
    raised = True
    operation = 0
    while raised:
        operation += 1
        disk = prepared(operation)
        state = model(disk)
        disk.fail_at(disk.operations + operation, error)
        try:
            state.quarantine(state.generation, WRONG)
            raised = False
        except StorageError:
            raised = True
        disk.restart()
        state = model(disk)
        assert meta_of(state.store).index == 2
        assert state.quarantined == WRONG or raised
        outcomes.add((state.quarantined, raised))
    assert outcomes == {(None, True), (WRONG, True), (WRONG, False)}


def test_a_lack_of_space_leaves_the_quarantine_to_be_tried_again() -> None:
    """A marker that found no space changed nothing, and the same call succeeds later."""
    disk = prepared(0)
    state = model(disk)
    disk.capacity_bytes = sum(map(len, disk.files().values()))
    with pytest.raises(DiskFull):
        state.quarantine(state.generation, WRONG)
    assert state.quarantined is None
    disk.capacity_bytes = None
    state.quarantine(state.generation, WRONG)
    disk.crash(Survival.LOST)
    assert model(disk).quarantined == WRONG


def test_a_current_without_the_field_is_not_quarantined() -> None:
    """The field came later than the file."""
    disk = prepared(0)
    disk.put("state/CURRENT", wrap(CURRENT_MAGIC, FORMAT_VERSION, b"\x92\xacgen-00000001\xc0"))
    state = model(disk)
    assert (state.quarantined, state.installed, meta_of(state.store).index) == (None, None, 2)
