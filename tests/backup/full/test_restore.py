"""Restoring into a data directory: its identity, its refusals, and interruptions."""

import time
from pathlib import Path

import pytest

from raftkv.backup.full.archive import Backup
from raftkv.backup.full.unpack import Target, restore
from raftkv.errors import BackupError, RaftkvError
from raftkv.node.repair.startup import check_data_directory
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import load_identity
from raftkv.storage.wal.wal import Wal, WalSettings
from tests.backup.samples import CLUSTER_ID, backed_up, filled

WAL = WalSettings(segment_bytes=1 << 20)


def restore_to(directory, location, wall_ns=time.time_ns, **target):
    target = Target(data_dir=directory, name="r1", peer_address="127.0.0.1:1", **target)
    restore(Backup(location), target, WAL, wall_ns=wall_ns)
    return load_identity(OsDisk(directory))


@pytest.mark.long
def test_a_later_restore_supersedes_and_a_drill_does_not(tmp_path):
    """Epochs of one cluster grow with the time of the restore; a drill shares no id with it."""
    location = backed_up(tmp_path / "backup", filled().store, epoch=3)
    first = restore_to(tmp_path / "first", location)
    second = restore_to(tmp_path / "second", location, lambda: time.time_ns() + 10**9)
    drill = restore_to(tmp_path / "drill", location, new_cluster=True)
    assert 3 < first.epoch < second.epoch
    assert first.first_cluster_id.hex() == second.first_cluster_id.hex() == CLUSTER_ID
    assert len({CLUSTER_ID, first.cluster_id.hex(), second.cluster_id.hex(), drill.first_cluster_id.hex()}) == 4


def test_a_refused_restore_changes_nothing(tmp_path):
    """The directory is in use, the clock is behind, or the data turns out to be damaged at its end."""
    location = backed_up(tmp_path / "backup", filled(600).store)
    before = set(tmp_path.rglob("*"))
    with pytest.raises(BackupError, match="not empty"):
        restore_to(tmp_path, location)
    with pytest.raises(BackupError, match="clock"):
        restore_to(tmp_path / "data", location, lambda: 10**18)
    data = tmp_path / "backup/data.bin"
    data.write_bytes(data.read_bytes()[:-1])
    with pytest.raises(BackupError, match="truncated"):
        restore_to(tmp_path / "data", location)
    assert set(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("moves", range(5))
def test_a_node_refuses_an_interrupted_restore(tmp_path, monkeypatch, moves):
    """Wherever the final moves stop, the directory does not open as an empty or partial node."""
    location, directory, rename = backed_up(tmp_path / "backup", filled().store), tmp_path / "data", Path.rename

    def interrupted(path, target):
        if Path(target).parent == directory and len(list(directory.iterdir())) > moves:
            raise KeyboardInterrupt
        return rename(path, target)

    monkeypatch.setattr(Path, "rename", interrupted)
    with pytest.raises(KeyboardInterrupt):
        restore_to(directory, location)
    with pytest.raises(RaftkvError):  # noqa: PT012 - either step may refuse
        check_data_directory(directory, OsDisk(directory).list(""))
        Wal.open(OsDisk(directory), WAL).close()
