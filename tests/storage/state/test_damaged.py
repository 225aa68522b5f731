"""Marking a damaged state store and setting it aside."""

import random

import pytest

from raftkv.errors import StateDamaged, StorageError
from raftkv.node.repair.startup import snapshot_meta_of
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.sim.env.store import ModelEngine
from raftkv.storage.damaged import (
    ASIDE_PATH,
    NOTE_PATH,
    damage_reason,
    discard_set_aside,
    list_set_aside,
    mark_damaged,
    set_aside,
)
from raftkv.storage.state.directory import StateDirectory


def _with_state(disk: SimDisk) -> None:
    directory = StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
    directory.store.write({b"key": b"value"})
    directory.store.flush()
    directory.close()


def test_a_state_without_a_note_is_not_damaged() -> None:
    disk = SimDisk(random.Random(1))
    _with_state(disk)
    assert damage_reason(disk) is None


def test_a_note_survives_a_crash_and_says_why() -> None:
    """The next start learns what the last one stumbled over."""
    disk = SimDisk(random.Random(1))
    _with_state(disk)
    mark_damaged(disk, "block 7 is corrupt")
    disk.crash(Survival.LOST)
    disk.restart()
    assert damage_reason(disk) == "block 7 is corrupt"


def test_a_note_that_cannot_be_read_still_says_that_there_is_damage() -> None:
    """The disk that has spoiled the state may have spoiled that, too."""
    disk = SimDisk(random.Random(1))
    _with_state(disk)
    mark_damaged(disk, "block 7 is corrupt")
    disk.spoil(NOTE_PATH, 0)
    assert "Input/output error" in str(damage_reason(disk))


def test_a_state_that_is_set_aside_leaves_an_empty_one_and_is_kept() -> None:
    """The damaged files stay for inspection, and do not come back."""
    disk = SimDisk(random.Random(1))
    _with_state(disk)
    mark_damaged(disk, "corruption")
    assert set_aside(disk) == ASIDE_PATH
    disk.crash(Survival.LOST)
    disk.restart()
    assert damage_reason(disk) is None
    assert disk.exists(f"{ASIDE_PATH}/CURRENT")
    directory = StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)
    assert directory.store.get(b"key") is None


def test_a_state_is_set_aside_beside_what_could_not_be_removed() -> None:
    """What is left of another one neither keeps it from being moved nor is written over."""
    disk = SimDisk(random.Random(1))
    for _ in range(3):
        _with_state(disk)
        set_aside(disk)
    assert list_set_aside(disk) == [ASIDE_PATH, f"{ASIDE_PATH}-2", f"{ASIDE_PATH}-3"]
    assert not disk.exists("state")
    assert discard_set_aside(disk)
    assert list_set_aside(disk) == []


class _Stuck(SimDisk):
    """A disk on which one directory cannot be removed."""

    def remove_tree(self, path: str) -> None:
        if path == ASIDE_PATH:
            raise StorageError(f"cannot remove {path}: Permission denied")
        super().remove_tree(path)


def test_failed_removal_does_not_stop_the_others() -> None:
    """All that can be removed is, and the caller learns of what could not."""
    disk = _Stuck(random.Random(1))
    for _ in range(2):
        _with_state(disk)
        set_aside(disk)
    with pytest.raises(StorageError, match="Permission denied"):
        discard_set_aside(disk)
    assert list_set_aside(disk) == [ASIDE_PATH]


def test_a_state_that_was_set_aside_can_be_discarded() -> None:
    """Its space comes back, and the state that took its place is left alone."""
    disk = SimDisk(random.Random(1))
    assert not discard_set_aside(disk)
    _with_state(disk)
    set_aside(disk)
    _with_state(disk)
    used = sum(map(len, disk.files().values()))
    assert discard_set_aside(disk)
    assert not disk.exists(ASIDE_PATH)
    assert sum(map(len, disk.files().values())) == used // 2
    assert StateDirectory(disk, ModelEngine(disk), snapshot_meta_of).store.get(b"key") == b"value"
    assert not discard_set_aside(disk)


def test_a_damaged_current_is_an_error_of_the_state_and_not_of_the_log() -> None:
    """Only what can be had again is set aside: the error says that it is the state."""
    disk = SimDisk(random.Random(1))
    _with_state(disk)
    disk.flip("state/CURRENT", 22)
    with pytest.raises(StateDamaged, match="state/CURRENT"):
        StateDirectory(disk, ModelEngine(disk), snapshot_meta_of)


def test_a_copy_renamed_by_an_operator_is_not_removed() -> None:
    disk = SimDisk(random.Random(1))
    kept = [f"{ASIDE_PATH}-of-may", f"{ASIDE_PATH}-", f"{ASIDE_PATH}.tar"]
    for name in kept:
        disk.put(f"{name}/CURRENT", b"somebody's")
    _with_state(disk)
    set_aside(disk)
    assert list_set_aside(disk) == [ASIDE_PATH]
    assert discard_set_aside(disk)
    assert [name for name in kept if disk.exists(f"{name}/CURRENT")] == kept
