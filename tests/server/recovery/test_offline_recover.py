"""`raftkv recover --data-dir`: what the new epoch holds, and when the backup forbids it."""

import json
import os
import shutil
from contextlib import closing

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.errors import DirectoryInUse, InvalidRequest, InvalidSettings
from raftkv.kv.shards.steps import RECOVERED
from raftkv.raft.types import Entry, EntryKind, HardState
from raftkv.server.recovery import replacement
from raftkv.server.recovery.survivor import open_survivor
from raftkv.sim.sweeps.fork import PARENT, parent_log
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import create_identity, load_identity
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings
from raftkv.support.events import event_logger
from raftkv_cli.recovery.command import recover
from tests.backup.continuous.nodes import wait_for_full_backup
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
        assert (data.identity, data.stored.quarantined) == (before, None)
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


def with_unapplied_log(root):
    disk = OsDisk(root)
    with closing(Wal.open(disk, WalSettings(segment_bytes=1 << 16))) as wal:
        create_identity(disk, PARENT)
        wal.write([LogWrite(0, HardState(1), None, parent_log(), 0)])
    return disk


def files_in(root):
    return {path: (path.stat().st_ctime_ns, path.is_file() and path.read_bytes()) for path in (root, *root.rglob("*"))}


def shown_unchanged(root):
    """Return what --show prints. Even the attempt to open a file for writing fails, as on a read-only mount."""
    before, open_file = files_in(root), os.open

    def open_for_reading(path, flags, *arguments, **options):
        assert not (flags & (os.O_WRONLY | os.O_RDWR) and os.path.realpath(path).startswith(str(root.resolve())))
        return open_file(path, flags, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "open", open_for_reading)
        shown = json.loads(run_recover(root, "--show", "--json").stdout)
    assert files_in(root) == before
    return shown


def test_showing_repairs_nothing(tmp_path):
    disk = with_unapplied_log(tmp_path)
    disk.unlink("identity.2")
    disk.unlink("LOCK")
    assert shown_unchanged(tmp_path)["last"] == [parent_log()[-1].index, 1]


def test_showing_changes_no_state_and_completes_no_exchange(tmp_path, monkeypatch):
    with_unapplied_log(tmp_path)
    run_recover(tmp_path, name=PARENT.cluster_name)
    assert shown_unchanged(tmp_path)["epoch"] == 1
    with monkeypatch.context() as crash:
        crash.setattr(replacement, "_move_up", lambda disk: "")
        run_recover(tmp_path, name=PARENT.cluster_name)
    assert shown_unchanged(tmp_path)["epoch"] == 2


def test_a_wrong_confirmation_changes_no_file(tmp_path):
    with_unapplied_log(tmp_path)
    before = files_in(tmp_path)
    with pytest.raises(InvalidSettings):
        run_recover(tmp_path, name="another")
    assert files_in(tmp_path) == before


def test_the_directory_of_a_running_node_is_not_shown(tmp_path):
    with closing(Wal.open(with_unapplied_log(tmp_path), WalSettings())), pytest.raises(DirectoryInUse):
        run_recover(tmp_path, "--show")


def test_a_group_that_is_sharded_only_in_the_unapplied_log_is_suspended(tmp_path):
    disk = with_unapplied_log(tmp_path)
    run_recover(tmp_path, name=PARENT.cluster_name)
    with open_survivor(disk, load_identity(disk), event_logger()) as data:
        assert data.configuration.voters == (PARENT.node,)
        assert data.machine.shards is not None
        assert data.machine.shards.suspended == RECOVERED
