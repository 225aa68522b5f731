"""The data directories of ephemeral nodes."""

import stat
import sys
from pathlib import Path

import pytest

from raftkv.storage import ephemeral_disk
from raftkv.storage.ephemeral_disk import EphemeralDisk


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where they are made."""
    monkeypatch.setattr(ephemeral_disk, "IN_MEMORY", tmp_path)
    monkeypatch.setattr(ephemeral_disk, "LEAST_BYTES", 0)
    return tmp_path


def test_nothing_is_left_of_it(place: Path) -> None:
    """The directory is private to its user, and is deleted on request."""
    disk = EphemeralDisk()
    disk.create("file").close()
    assert [*place.iterdir()] == [disk.root]
    if sys.platform != "win32":
        assert stat.S_IMODE(disk.root.stat().st_mode) == 0o700
    disk.destroy()
    assert not [*place.iterdir()]


def test_next_process_removes_the_directory_of_a_killed_one(place: Path) -> None:
    """An abandoned directory is recognized by its name and its free lock."""
    living, dead = EphemeralDisk(), EphemeralDisk()
    (place / "of others").mkdir()
    dead._held.release()
    made = EphemeralDisk()
    assert {*place.iterdir()} == {living.root, made.root, place / "of others"}


def test_a_place_without_room_is_not_taken(place: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A container may have a few megabytes of such memory: the node would be full at once."""
    monkeypatch.setattr(ephemeral_disk, "LEAST_BYTES", 1 << 60)
    monkeypatch.setattr(ephemeral_disk, "temp_directory", lambda: place / "temporary")
    assert EphemeralDisk().root.parent == place / "temporary"
