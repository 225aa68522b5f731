"""The history file on a real file system: which operations on a directory count as a copy."""

import random
import shutil
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.codec.envelope import wrap
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.storage.disk import OsDisk
from raftkv.storage.start_record import (
    HISTORY_MAGIC,
    HISTORY_PATH,
    HISTORY_VERSION,
    History,
    load_history,
    store_history,
)

COPIED = "its files were copied"


def write(directory, **fields):
    """Store a history, and wait until the file system's clock has moved on."""
    disk = OsDisk(directory)
    store_history(disk, History(**fields))
    clock, written = directory.parent / "clock", (directory / HISTORY_PATH).stat().st_ctime_ns
    for _ in range(1_000_000):
        clock.touch()
        if clock.stat().st_ctime_ns > written:
            return


def evidence(directory):
    return load_history(OsDisk(directory))[1]


@pytest.mark.parametrize("stopped", [False, True])
@pytest.mark.parametrize(
    "restore",
    [
        "rm -r data && cp -a backup data",
        "cp -a backup/. data",
        "rm -r data && mv backup data",
        "tar -C backup -cf - . | tar -C data -xf -",
        "rsync -aI --delete --inplace backup/ data/",
    ],
)
def test_a_restored_directory_is_noticed(tmp_path, restore, stopped):
    """Also when the copy reuses inode numbers or overwrites the files in place."""
    if not all(shutil.which(tool) for tool in ("sh", restore.split()[0])):
        pytest.skip("the tool is not installed")
    write(tmp_path / "data", stopped=stopped)
    shutil.copytree(tmp_path / "data", tmp_path / "backup")
    write(tmp_path / "data", starts=(0, 5), stopped=stopped)
    assert evidence(tmp_path / "data") is None
    subprocess.run(["sh", "-c", restore], cwd=tmp_path, check=True)
    assert evidence(tmp_path / "data") == COPIED


def test_a_renamed_directory_is_no_copy(tmp_path):
    """Nor is one without a history, as release 0.1.0 leaves it."""
    assert evidence(tmp_path / "data") is None
    write(tmp_path / "data")
    assert evidence((tmp_path / "data").rename(tmp_path / "moved")) is None


@pytest.mark.parametrize(("stopped", "expected"), [(True, None), (False, COPIED)])
def test_changed_permissions_are_no_copy_after_a_graceful_stop(tmp_path, stopped, expected):
    """After a crash they cannot be distinguished from a backup of the running node that was copied over its files."""
    write(tmp_path / "data", stopped=stopped)
    if OsDisk(tmp_path / "data").fingerprint(HISTORY_PATH).inode is None:
        pytest.skip("this file system has no inode generations")
    for path in (tmp_path / "data").iterdir():
        path.chmod(0o660)
    assert evidence(tmp_path / "data") == expected


@pytest.mark.parametrize("survival", list(Survival))
def test_a_crash_during_a_write_is_no_copy(survival):
    """The old or the new history is found, with its stamp."""
    for operation in range(1, 10):
        disk = SimDisk(random.Random(operation))
        store_history(disk, History(index=1))
        disk.crash_at(disk.operations + operation)
        with pytest.raises(Crashed):
            store_history(disk, History(index=2))
        disk.crash(survival)
        history, found = load_history(disk)
        assert (history.index in (1, 2), found) == (True, None)


@pytest.mark.long
@given(st.binary(max_size=60), st.booleans())
def test_a_corrupt_history_raises_the_alarm(noise, wrapped):
    """It may have held a mark. No content stops the node."""
    disk = SimDisk(random.Random(0))
    disk.put(HISTORY_PATH, wrap(HISTORY_MAGIC, HISTORY_VERSION, noise) if wrapped else noise)
    assert load_history(disk)[1] is not None
