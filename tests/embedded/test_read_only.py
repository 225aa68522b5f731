"""A read-only node shows the data of a stopped one, and changes and contacts nothing."""

import asyncio
import errno
import os
import shutil

import msgspec
import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

import raftkv
from raftkv import Node, ReplicatedDict
from raftkv.admin import servers
from raftkv.errors import DiskFull
from raftkv.kv.acl.check import denial
from raftkv.kv.acl.users import READ_ONLY_DEFAULT
from raftkv.kv.command import Kind
from raftkv.kv.commands.table import SPECS
from raftkv.server import read_only
from raftkv.server.recovery import survivor
from raftkv.server.startup import data_directory
from raftkv.storage import ephemeral_disk
from raftkv.storage.disk import OsDisk
from raftkv.storage.state.rocksdb import StoreSettings
from raftkv_cli.main import main
from tests.objects.conftest import node_at

FLAGS = {"dark": True, "brief": 1}
TTL_MS = 100_000


class Tally(raftkv.Machine):
    total: int = 0

    @raftkv.command
    def add(self) -> None:
        self.total += 1

    @raftkv.query
    def get(self) -> int:
        return self.total


def write_stopped_node(directory):
    with node_at(directory, name="n3", password="a password", secret=b"sixteen letters or more") as node:
        ReplicatedDict(node, "flags").update(FLAGS)
        node.client.execute("HPEXPIRE", "flags", TTL_MS, "FIELDS", 1, "brief")
        with Tally.replicated(node, "tally") as tally:
            tally.add()
    return directory


@pytest.fixture(scope="module")
def stopped(tmp_path_factory, own_logging):
    return write_stopped_node(tmp_path_factory.mktemp("stopped"))


@pytest.fixture(scope="module")
def reader(stopped):
    with Node(stopped, read_only=True) as node:
        yield node


def files_in(directory):
    return {path: (path.stat().st_mtime_ns, path.is_file() and path.read_bytes()) for path in directory.rglob("*")}


def command(*words):
    return CliRunner().invoke(main, [str(word) for word in words])


def test_it_ignores_the_settings_of_the_node_and_changes_no_file(stopped, tmp_path):
    before = files_in(stopped)
    settings = {"name": "n3", "join": "127.0.0.1:1", "backup_to": tmp_path, "secret_file": "missing", "shared": True}
    with Node(stopped, read_only=True, **settings) as node, raftkv.connect(node.url) as client:
        assert ReplicatedDict(node, "flags").copy() == ReplicatedDict(client, "flags").copy() == FLAGS
        status, copy = node.status(), node._run._server._directory.disk.root
        assert (len(status.nodes), [one.name for one in status.report.listeners]) == (1, ["socket"])
    assert (files_in(stopped) == before, copy.exists(), os.listdir(tmp_path)) == (True, False, [])


def test_time_stands_at_the_last_write(stopped, reader):
    with Node(stopped, read_only=True) as later:
        flags = ReplicatedDict(later, "flags")
        flags.index(bool).counts()  # an entry, which has a timestamp
        assert flags.ttl("brief", consistent=True) == ReplicatedDict(reader, "flags").ttl("brief") > 0


def test_every_way_of_writing_is_refused(reader):
    flags = ReplicatedDict(reader, "flags")
    with raftkv.connect(reader.url) as other:
        for write in (
            lambda: flags.set("dark", False),
            lambda: flags.__setitem__("dark", False),
            lambda: flags.modify("dark", lambda dark: not dark),
            flags.clear,
            lambda: other.delete("flags"),
            lambda: reader.client.transact(lambda t: flags.using(t).pop("dark")),
            lambda: reader.client.execute("EVAL", "return redis.call('DEL', 'flags')", 0),
            lambda: other.execute("ACL", "SETUSER", "default", "+@all"),
            raftkv.Lock(reader, "lock").acquire,
        ):
            with pytest.raises(raftkv.InvalidRequest):
                write()
    assert flags.copy(consistent=True) == FLAGS


@pytest.mark.parametrize(("name", "total"), [("tally", 1), ("unknown", 0)])
def test_a_machine_answers_queries_and_refuses_commands(reader, name, total):
    with raftkv.connect(reader.url) as other:
        for source in (reader, other):
            with Tally.replicated(source, name) as tally:
                with pytest.raises(raftkv.InvalidRequest, match="read-only"):
                    tally.add()
                assert tally.get() == total


def test_the_only_writes_that_pass_are_checked_inside_or_change_no_data():
    allowed = {
        spec.name
        for spec in SPECS.values()
        if spec.kind is Kind.WRITE and not spec.subcommands
        if denial(READ_ONLY_DEFAULT, [spec.name.encode(), *[b"1"] * (abs(spec.arity) - 1)]) is None
    }
    scripts = {f"{name}{suffix}" for name in ("eval", "evalsha", "fcall") for suffix in ("", "_ro")}
    assert allowed == scripts | {"raftkv.exec", "raftkv.once", "raftkv.session", "raftkv.htrack"}


def test_an_index_works_and_a_watch_ends_after_its_initial_items(reader):
    async def watch():
        return {
            change.key: change.value async for change in raftkv.aio.ReplicatedDict(reader, "flags").watch(initial=True)
        }

    flags = ReplicatedDict(reader, "flags")
    assert flags.index(type).find(bool, consistent=True) == {"dark": True}
    assert {change.key: change.value for change in flags.watch(initial=True)} == asyncio.run(watch()) == FLAGS
    assert list(flags.watch()) == list(raftkv.Registry(reader).watch("")) == []


@pytest.mark.long
@pytest.mark.parametrize("is_only_voter", [True, False])
def test_a_write_after_the_stored_commit_index_is_shown(make_node, tmp_path, monkeypatch, is_only_voter):
    """The log of a killed node does not record the commit of its last entry."""
    client = make_node(client=None).start().client
    client.set("last", "overwritten")
    client.set("last", "acknowledged")
    shutil.copytree(tmp_path / "data", tmp_path / "killed")
    monkeypatch.setattr(read_only, "is_only_voter", lambda *arguments: is_only_voter)
    change_stored(monkeypatch, committed=-1)
    with capture_logs() as logs, Node(tmp_path / "killed", read_only=True) as node:
        assert node.client.execute("GET", "last") == b"acknowledged"
    assert [event["count"] for event in logs if event["event"] == "unconfirmed_entries"] == [1] * (not is_only_voter)


def test_a_log_that_may_have_lost_its_end_is_refused(stopped, tmp_path, monkeypatch):
    copy = shutil.copytree(stopped, tmp_path / "copy")
    change_stored(monkeypatch, suspect=1)
    with pytest.raises(raftkv.Corrupt, match="recover --data-dir"), Node(copy, read_only=True):
        pass


def change_stored(monkeypatch, **offsets):
    """Set these indexes of a stopped node, relative to its last entry."""
    stored_state = survivor.stored_state

    def changed(*given):
        stored = stored_state(*given)
        return msgspec.structs.replace(stored, **{name: stored.last.index + by for name, by in offsets.items()})

    monkeypatch.setattr(survivor, "stored_state", changed)


@pytest.mark.long
def test_a_running_node_and_its_reader_exclude_each_other(make_node, tmp_path):
    with make_node() as node, pytest.raises(raftkv.DirectoryInUse, match="--server"):
        Node(tmp_path / "data", read_only=True).start()
    with Node(tmp_path / "data", read_only=True), pytest.raises(raftkv.DirectoryInUse, match="read_only"):
        make_node(timeout=0.1).start()
    node.start()


@pytest.mark.parametrize("name", ["", "missing"])
def test_a_directory_without_a_node_is_refused_and_stays_as_it_is(tmp_path, name):
    with pytest.raises(raftkv.InvalidSettings, match="not the data directory"):
        Node(tmp_path / name, read_only=True).start()
    assert os.listdir(tmp_path) == []


@pytest.mark.long
@pytest.mark.parametrize("words", ["get flags", "shell", "export", "ls", "scan", "tasks list", "fs ls"])
def test_a_command_reads_a_stopped_node(stopped, words, monkeypatch):
    monkeypatch.chdir(stopped.parent)
    monkeypatch.setenv("RAFTKV_PASSWORD", "that of another cluster")
    result = command(*words.split(), "--server", stopped.name, "--read-only", *["KEYS", "*"] * (words == "shell"))
    assert result.exit_code == 0, result.output
    assert " " in words or "flags" in result.stdout
    assert "users" not in result.stderr


@pytest.mark.parametrize("is_host", [False, True])
def test_the_name_of_a_stopped_nodes_directory_means_it_unless_a_host_has_that_name(stopped, monkeypatch, is_host):
    monkeypatch.chdir(stopped.parent)
    monkeypatch.setattr(servers, "_is_host", lambda name: is_host)
    assert (servers.with_socket(stopped.name) == stopped.name) is is_host
    assert is_host or "--read-only" in command("get", "flags", "--server", stopped.name, "--timeout", "0.01").output


@pytest.mark.long
def test_it_rewrites_no_table_although_a_compaction_is_due(tmp_path, monkeypatch, own_logging):
    """The copy is usually in memory, so a compaction could fill that with all the data."""
    with monkeypatch.context() as patch:
        patch.setattr(data_directory, "StoreSettings", lambda **limits: StoreSettings(**limits | {"compacts": False}))
        for run in range(10):
            with node_at(tmp_path) as node:
                node.client.set("run", run)
    tables = {table.name for table in tmp_path.rglob("*.sst")}
    assert len(tables) >= 8
    with Node(tmp_path, read_only=True) as reader:
        assert reader.client.get("run") == b"9"
        copy = reader._run._server._directory.disk.root
        assert {table.name for table in copy.rglob("*.sst") if table.is_symlink()} == tables


@pytest.mark.parametrize("full_at", ["CURRENT", ".log"])
def test_a_lack_of_temporary_space_names_the_place_and_tmpdir(stopped, tmp_path, monkeypatch, full_at):
    def copy_or_fail(source, target, copy=shutil.copyfile):
        if str(target).endswith(full_at):
            raise OSError(errno.ENOSPC, "No space left on device")
        copy(source, target)

    monkeypatch.setattr(ephemeral_disk, "_parent_directory", lambda: OsDisk(tmp_path))
    monkeypatch.setattr(shutil, "copyfile", copy_or_fail)
    with pytest.raises(DiskFull, match=f"in {tmp_path} .* {stopped}: .*TMPDIR"):
        Node(stopped, read_only=True).start()
    assert not os.listdir(tmp_path)
