"""Embedded and shared nodes whose files are deleted, and the checks that find missing files."""

import os
import shutil
from contextlib import closing, suppress

import pytest
from click.testing import CliRunner

from raftkv import ReplicatedDict
from raftkv.errors import RaftkvError, ReplyError, Unavailable
from raftkv.server import deleted_files
from raftkv.server.reports import next_start
from raftkv.server.startup import data_directory
from raftkv.storage.disk import OsDisk
from raftkv.storage.missing_files import missing_state_files
from raftkv.storage.state.rocksdb import RocksStore
from raftkv.storage.wal.wal import Wal, WalSettings
from raftkv_cli.main import main
from tests.embedded.sites import eventually, serves, site_at
from tests.storage.deletions import DELETIONS, delete_files, delete_logs, empty, remove

SMALL_SEGMENTS = WalSettings(segment_bytes=1 << 20)
NEVER_MS = 3_600_000
READING_SCRIPT = "EVAL", "return redis.call('GET', 'large')", 0


@pytest.fixture
def site(tmp_path, own_logging, monkeypatch):
    monkeypatch.setattr(deleted_files, "CHECK_MS", 20)
    monkeypatch.setattr(next_start, "POLL_SECONDS", 0.02)
    monkeypatch.setattr(data_directory, "WAL_SETTINGS", SMALL_SEGMENTS)
    with site_at(tmp_path) as made:
        yield made


def wait_for_loss(node):
    eventually(lambda: node.status().report.files_lost)


def compact(node):
    for number in range(8):
        node.client.set("key", number)
    run = node._live_run()
    run._loop.call_soon_threadsafe(run._server._node.replica.compact)
    eventually(lambda: run._server._io._wal.begin.index)


def config_check(site, directory):
    words = ["--name", "n1", "--data-dir", str(directory), "--client", site.peers["n3"], "--peer", site.peers["n1"]]
    return CliRunner().invoke(main, ["config", "check", *words, "--cluster", f"n1={site.peers['n1']}"])


def test_a_deleted_log_takes_no_more_writes(site):
    node = site.node().start()
    node.client.set("key", "kept")
    delete_logs(site.root / "n1")
    wait_for_loss(node)
    with suppress(Unavailable):
        node.client.within(0.2).delete("key")
    assert node.client.get("key") == b"kept"


@pytest.mark.long
@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize("delete", DELETIONS)
def test_a_program_can_carry_its_data_to_a_new_node(site, delete, shared):
    directory = site.root / "n1"
    with site.node(shared=shared, history_ms=0) as node:
        items = ReplicatedDict(node, "items")
        items["tea"] = 1
        delete(directory)
        wait_for_loss(node)
        with pytest.raises(Unavailable, match=r"read and save the data.*to a new node"):
            node.client.within(1).set("late", 1)
        node._live_run().connect().close()  # as another thread would
        saved = dict(items)
    if delete is delete_logs:
        empty(directory)
    assert not list(directory.glob("*"))
    with site.node(shared=shared) as node:
        items = ReplicatedDict(node, "items")
        assert not items
        items.update(saved)
        assert items == {"tea": 1}


@pytest.mark.long
def test_an_attached_process_learns_why_it_cannot_connect(site):
    host, attached = site.node(shared=True).start(), site.node(shared=True).start()
    empty(site.root / "n1")
    wait_for_loss(host)
    with pytest.raises(ConnectionRefusedError, match="were deleted"):
        attached._live_run().connect()


@pytest.mark.long
@pytest.mark.parametrize("compact_bytes", [1 << 20, 1 << 30])
def test_the_only_voter_survives_the_errors_that_come_before_the_timer(site, monkeypatch, compact_bytes):
    """It needs new segments, and then either a flush or a write to the store fails."""
    monkeypatch.setattr(deleted_files, "CHECK_MS", NEVER_MS)
    node = site.node(compact_bytes=compact_bytes, history_ms=0).start()
    value, written = os.urandom(1 << 19), []
    node.client.set("first", "small")
    empty(site.root / "n1")
    with suppress(RaftkvError):
        for key in map(str, range(200)):
            node.client.within(3).set(key, value)
            written.append(key)
    assert node.status().report.files_lost
    assert node.client.get("first") == b"small"
    assert all(node.client.get(key) == value for key in written)
    node.client.execute("RAFTKV.BACKUP", "BEGIN")


def node_with_a_lost_value(site):
    with site.node(history_ms=0) as node:
        node.client.set("large", os.urandom(40_000))
        compact(node)
    node = site.node(history_ms=0).start()
    empty(site.root / "n1")
    return node


@pytest.mark.long
@pytest.mark.parametrize("read", [("GET", "large"), ("MGET", "key", "large")])
def test_a_read_of_a_lost_value_does_not_stop_the_only_voter(site, read):
    node = node_with_a_lost_value(site)
    with pytest.raises((ReplyError, Unavailable), match="was deleted"):
        node.client.within(2).execute(*read)
    assert node.client.get("key") == b"7"


@pytest.mark.long
def test_a_script_is_refused_once_the_loss_is_known(site):
    node = node_with_a_lost_value(site)
    wait_for_loss(node)
    with pytest.raises(Unavailable, match="was deleted"):
        node.client.within(2).execute(*READING_SCRIPT)
    assert node.client.get("key") == b"7"


@pytest.mark.long
def test_scripts_and_the_writes_after_them_get_the_advice(site):
    node = site.node().start()
    script = "EVAL", "return redis.call('INCR', KEYS[1])", 1, "hits"
    node.client.execute(*script)
    delete_logs(site.root / "n1")
    wait_for_loss(node)
    for request in (script, ("DEL", "hits")):
        with pytest.raises(Unavailable, match="was deleted"):
            node.client.within(1).execute(*request)
    assert node.client.get("hits") == b"1"


@pytest.mark.long
def test_a_script_that_finds_the_loss_does_not_stop_the_only_voter(site, monkeypatch):
    monkeypatch.setattr(deleted_files, "CHECK_MS", NEVER_MS)
    node = node_with_a_lost_value(site)
    with pytest.raises(Unavailable, match="was deleted"):
        node.client.within(2).execute(*READING_SCRIPT)
    wait_for_loss(node)
    assert node.client.get("key") == b"7"


@pytest.mark.long
def test_a_reopened_store_can_read_all_its_deleted_tables(tmp_path):
    path, rows = tmp_path / "state", {b"k%02d" % number: b"value" for number in range(40)}
    with closing(RocksStore(path)) as store:
        for key, value in rows.items():
            store.write({key: value})
            store.flush()
    with closing(RocksStore(path)) as store:
        assert len(store.data_files()) > 16
        for table in path.glob("*.sst"):
            table.unlink()
        assert dict(store.scan(b"k", b"l")) == rows


@pytest.mark.long
def test_keys_still_expire(site):
    node = site.node().start()
    node.client.set("brief", 1, px=500)
    remove(site.root / "n1")
    wait_for_loss(node)
    eventually(lambda: node.client.get("brief") is None)


@pytest.mark.long
def test_a_node_that_stops_before_it_notices_recreates_nothing(site, monkeypatch):
    monkeypatch.setattr(deleted_files, "CHECK_MS", NEVER_MS)
    with site.node() as node:
        eventually(lambda: node.status().report.history.since_ms)
        empty(site.root / "n1")
        node.client.set("key", 1)
    assert not list((site.root / "n1").iterdir())


@pytest.mark.long
def test_an_ephemeral_node_is_exempt(site):
    ephemeral, durable = site.node("n2", data_dir=None).start(), site.node().start()
    delete_logs(ephemeral._run._server._io.data_dir)
    delete_logs(site.root / "n1")
    wait_for_loss(durable)
    assert all(serves(ephemeral) for _ in range(100))


def replace_with_copies(directory):
    for path in [*directory.glob("wal/*.log")]:
        shutil.copy(path, directory / "copy")
        (directory / "copy").replace(path)


@pytest.mark.parametrize("delete", [*DELETIONS, replace_with_copies])
def test_another_link_does_not_hide_a_deletion(tmp_path, delete):
    with closing(Wal.open(OsDisk(tmp_path / "data"), SMALL_SEGMENTS)) as wal:
        shutil.copytree(tmp_path / "data", tmp_path / "links", copy_function=os.link)
        assert wal.deleted_file() is None
        delete(tmp_path / "data")
        assert wal.deleted_file() is not None


def test_inode_numbers_that_never_match_are_no_deletion(tmp_path, monkeypatch):
    monkeypatch.setattr(os.path, "samestat", lambda first, second: False)
    with closing(Wal.open(OsDisk(tmp_path), SMALL_SEGMENTS)) as wal:
        assert wal.deleted_file() is None


def test_a_renamed_log_is_not_deleted(tmp_path):
    wal = Wal.open(OsDisk(tmp_path / "old"), SMALL_SEGMENTS)
    (tmp_path / "old").rename(tmp_path / "new")
    assert wal.deleted_file() is None
    (tmp_path / "new/hard_state").unlink()
    wal.close()
    assert wal.deleted_file() == "hard_state"


@pytest.mark.long
def test_config_check_agrees_with_a_start_on_every_file(site):
    original = site.root / "n1"
    with site.node(history_ms=0) as node:
        node.client.set("large", os.urandom(20_000))
        compact(node)
    files = {path: path.stat().st_mtime_ns for path in original.rglob("*") if path.is_file()}
    assert {".sst", ".blob"} <= {path.suffix for path in files}
    assert config_check(site, original).exit_code == 0
    assert {path: path.stat().st_mtime_ns for path in original.rglob("*") if path.is_file()} == files
    for number, path in enumerate(files):
        copy = shutil.copytree(original, site.root / f"copy{number}")
        (copy / path.relative_to(original)).unlink()
        checked = config_check(site, copy)
        try:
            site.node(data_dir=copy).start().close()
        except RaftkvError:
            assert (checked.exit_code, f"{path.name} is missing" in checked.output) == (1, True), path
        else:
            assert checked.exit_code == 0, path


@pytest.mark.long
def test_a_state_that_the_log_can_rebuild_is_only_a_warning(site):
    site.node().start().close()
    shutil.rmtree(site.root / "n1/state")
    checked = config_check(site, site.root / "n1")
    assert (checked.exit_code, "rebuilds" in checked.output) == (0, True)
    assert serves(site.node().start())


@pytest.mark.long
@pytest.mark.parametrize(
    "pattern", ["identity.*", "wal/manifest", "state/CURRENT", "state/*/MANIFEST*", "state/*/*.sst"]
)
def test_the_rehearsal_finds_missing_files(site, pattern):
    node, directory = site.node(history_ms=0).start(), site.root / "n1"
    compact(node)
    assert not node.status().report.start_problems
    paths = sorted(directory.glob(pattern))
    for path in paths:
        path.unlink()
    eventually(lambda: node.status().report.start_problems)
    eventually(lambda: [directory / path for path in node.status().report.missing_files] == paths)


@pytest.mark.long
def test_a_file_that_a_compaction_removes_during_the_check_is_not_missing(site):
    site.node().start().close()
    listings = iter([{"000098.sst"}, {"000099.sst"}])
    assert not missing_state_files(OsDisk(site.root / "n1"), lambda path: next(listings))


@pytest.mark.long
@pytest.mark.parametrize("delete", [empty, remove, delete_files])
def test_continuous_backup_restores_every_acknowledged_write(site, delete):
    (site.root / "backups").mkdir()
    settings = {"backup_to": str(site.root / "backups"), "backup_log_ms": 500, "restore_if_empty": True}
    with site.node(**settings) as node:
        count = node.client.incr("count")
        eventually(lambda: node.status().report.last_backup_ms)
        delete(site.root / "n1")
        with suppress(Unavailable):
            while not node.status().report.files_lost:
                count = node.client.within(2).incr("count")
    with site.node(**settings) as node:
        assert node.client.get("count") == b"%d" % count
