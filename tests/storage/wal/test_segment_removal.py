"""The space of removed segments is freed in the background, without delaying the log."""

import os
import sys
import threading
from pathlib import Path

import pytest

from raftkv.errors import StorageError
from raftkv.raft.types import Entry, EntryKind, HardState, SnapshotMeta
from raftkv.storage import disk as disk_module
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="files are freed there as they are removed")

CONTENT = b"x" * (3 << 20)


def wait_until_freed() -> None:
    """Until no thread is at it."""
    for thread in threading.enumerate():
        if thread.name == "raftkv-free":
            thread.join()


def test_only_a_file_without_a_name_is_emptied(tmp_path: Path) -> None:
    """Not one that was not removed after all, nor one to which a backup has a hard link."""
    disk, names = OsDisk(tmp_path), ["stays", "linked", "goes"]
    for name in names:
        (tmp_path / name).write_bytes(CONTENT)
    disk.hard_link("linked", "backup")
    with (tmp_path / "goes").open("rb") as gone:
        with disk.deferred_free([*names, "missing"]):
            disk.unlink("linked")
            disk.unlink("goes")
        wait_until_freed()
        assert os.fstat(gone.fileno()).st_size == 0
    assert (tmp_path / "stays").read_bytes() == (tmp_path / "backup").read_bytes() == CONTENT


def test_nothing_is_emptied_when_the_removal_fails(tmp_path: Path) -> None:
    """A crash may bring its name back."""
    disk = OsDisk(tmp_path)
    (tmp_path / "goes").write_bytes(CONTENT)

    def remove() -> None:
        with disk.deferred_free(["goes"]):
            disk.unlink("goes")
            disk.sync_directory("missing")

    with (tmp_path / "goes").open("rb") as gone:
        with pytest.raises(StorageError):
            remove()
        wait_until_freed()
        assert gone.read() == CONTENT


@pytest.mark.parametrize("spare", [True, False])
def test_a_compaction_waits_for_the_space_only_if_it_is_needed(
    spare: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every write of the node waits with it."""
    compacted, free = threading.Event(), disk_module._free_gradually
    in_time: list[bool] = []

    def free_afterwards(descriptors: list[int]) -> None:
        in_time.append(compacted.wait(30))
        free(descriptors)

    monkeypatch.setattr(disk_module, "_free_gradually", free_afterwards)
    wal = Wal.open(OsDisk(tmp_path), WalSettings(segment_bytes=16_384))
    for index in range(1, 11):
        wal.write([LogWrite(index, HardState(1), None, (Entry(index, 1, EntryKind.BATCH, b"x" * 5_000),), index)])
    if spare:
        wal.reserve()
    wal.compact(SnapshotMeta(9, 1))
    compacted.set()
    wal.close()
    wait_until_freed()
    assert in_time == [True] * spare
