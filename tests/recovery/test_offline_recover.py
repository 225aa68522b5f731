"""`raftkv recover --data-dir`: what the new epoch holds, and when the backup forbids it."""

import shutil
from contextlib import closing

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.errors import InvalidRequest
from raftkv.events import event_logger
from raftkv.kv.shards.steps import RECOVERED
from raftkv.raft.types import Entry, EntryKind, HardState
from raftkv.server.recovery.survivor import open_survivor
from raftkv.sim.sweeps.fork import PARENT, parent_log
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import create_identity, load_identity
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings
from raftkv_cli.commands.recovery.command import recover
from tests.continuous.nodes import wait_for_full_backup
from tests.objects.conftest import node_at

pytestmark = pytest.mark.usefixtures("own_logging")


def run_recover(directory, *options, name="raftkv"):
    words = ["--data-dir", directory, "--cluster-name", name, *options]
    return CliRunner().invoke(recover, list(map(str, words)), catch_exceptions=False)


def token_of(node):
    with raftkv.Lock(node.client, "report") as lock:
        return lock.token


def lagging_copy(root, **settings):
    """Return a copy of a node that has missed the last writes, and the highest token among them."""
    with node_at(root / "node", **settings) as node:
        node.client.set("order", "open")
        token_of(node)
        if settings:  # or the next run makes it, and that alone shows that the backup is ahead
            wait_for_full_backup(settings["backup_to"])
    shutil.copytree(root / "node", root / "copy")
    with node_at(root / "node", **settings) as node:
        node.client.set("order", "paid")
        return root / "copy", max(token_of(node) for _ in range(5))


def backed_up(root):
    (root / "backups").mkdir()
    return {"backup_to": str(root / "backups"), "backup_log_ms": 100}


@pytest.mark.long
def test_no_token_is_issued_again_and_the_earlier_data_is_kept(tmp_path):
    copy, highest = lagging_copy(tmp_path)
    before = load_identity(OsDisk(copy))
    run_recover(copy)
    with node_at(copy) as node:
        assert node.client.get("order") == b"open"
        assert token_of(node) > highest
    kept = OsDisk(copy / "set-aside-1")
    with open_survivor(kept, load_identity(kept), event_logger()) as data:
        assert (data.identity, data.stored.fenced) == (before, None)
        assert 0 < data.stored.last.index < 100


@pytest.mark.long
def test_a_backup_that_is_ahead_must_be_given_up(tmp_path):
    copy, _ = lagging_copy(tmp_path, **backed_up(tmp_path))
    before = load_identity(OsDisk(copy))
    with pytest.raises(InvalidRequest, match="has writes that"):
        run_recover(copy)
    assert load_identity(OsDisk(copy)) == before
    assert run_recover(tmp_path / "node").exit_code == 0
    assert run_recover(copy, "--ignore-backup").exit_code == 0


@pytest.mark.long
def test_a_longer_log_of_another_history_does_not_hide_the_backup(tmp_path):
    settings = backed_up(tmp_path)
    copy, _ = lagging_copy(tmp_path, **settings)
    with closing(Wal.open(OsDisk(copy), WalSettings())) as wal:
        last = wal.recovered.last
        entries = tuple(Entry(last.index + 1 + one, last.term, EntryKind.NOOP, b"") for one in range(100))
        wal.write([LogWrite(0, None, None, entries, wal.recovered.committed)])
    with pytest.raises(InvalidRequest, match="has writes that"):
        run_recover(copy)


@pytest.mark.long
def test_a_backup_that_cannot_be_read_may_be_ahead(tmp_path):
    lagging_copy(tmp_path, **backed_up(tmp_path))
    (tmp_path / "backups").rename(tmp_path / "mounted elsewhere")
    with pytest.raises(InvalidRequest, match="--ignore-backup"):
        run_recover(tmp_path / "node")
    assert run_recover(tmp_path / "node", "--backup-to", tmp_path / "mounted elsewhere").exit_code == 0


def test_a_group_that_is_sharded_only_in_the_unapplied_log_is_suspended(tmp_path):
    disk = OsDisk(tmp_path)
    with closing(Wal.open(disk, WalSettings(segment_bytes=1 << 16))) as wal:
        create_identity(disk, PARENT)
        wal.write([LogWrite(0, HardState(1), None, parent_log(), 0)])
    run_recover(tmp_path, name=PARENT.cluster_name)
    with open_survivor(disk, load_identity(disk), event_logger()) as data:
        assert data.configuration.voters == (PARENT.node,)
        assert data.machine.shards is not None
        assert data.machine.shards.suspended == RECOVERED
