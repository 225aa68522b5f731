"""Corner cases of the simulated disk: pending changes of one name in two directories, and unreadable blocks."""

import random

import pytest

from raftkv.errors import StorageError, Unreadable
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.storage.disk import BLOCK_BYTES


def test_a_rename_is_not_undone_by_an_older_removal_of_its_target() -> None:
    """When a directory is synced, a rename out of it is durable together with what was done to the new name before."""
    disk = SimDisk(random.Random(1))
    disk.mkdir("to")
    disk.mkdir("to/name")
    disk.mkdir("from")
    disk.mkdir("from/name")
    for path in ("", "to", "from"):
        disk.sync_directory(path)
    disk.remove_tree("to/name")
    disk.rename("from/name", "to/name")
    disk.sync_directory("from")
    disk.sync_directory("to")
    disk.crash(Survival.LOST)
    assert disk.list("to") == ["name"]
    assert disk.list("from") == []


def test_a_write_that_fails_makes_no_block_readable() -> None:
    """Only one that has taken the place of the whole block does."""
    disk = SimDisk(random.Random(1))
    file = disk.create("a")
    file.write_at(0, bytes(BLOCK_BYTES))
    disk.spoil("a", 0)
    disk.fail_at(disk.operations + 1, StorageError("the disk failed"))
    for data in (bytes(BLOCK_BYTES), b"part"):
        with pytest.raises(StorageError):
            file.write_at(0, data)
        with pytest.raises(Unreadable):
            file.read_at(0, 1)
    file.write_at(0, b"x" * BLOCK_BYTES)
    assert file.read_at(0, 1) == b"x"


@pytest.mark.parametrize("size", [0, BLOCK_BYTES])
def test_a_block_that_was_cut_off_is_gone_although_the_node_died_in_that(size: int) -> None:
    """What the disk holds and which blocks of it can be read change together."""
    disk = SimDisk(random.Random(1))
    file = disk.create("a")
    file.write_at(0, bytes(2 * BLOCK_BYTES))
    disk.spoil("a", size)
    disk.crash_at(disk.operations + 1)
    with pytest.raises(Crashed):
        file.truncate(size)
    disk.restart()
    file = disk.open("a")
    file.write_at(size, b"new")
    assert file.read_at(size, 3) == b"new"
