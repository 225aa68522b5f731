"""The history commands and `ReplicatedDict.at` select databases, files, moments and nodes alike."""

import pytest

import raftkv
import raftkv.aio
from raftkv.backup.history.protocol import Place, Write
from raftkv.backup.history.selection import select_keys
from raftkv.fs import FileSystem, journal
from raftkv.testing import Cluster
from raftkv_cli.history.listing import WriteTable
from tests.admin.history.commands import position, run, writes
from tests.admin.history.values import mistake
from tests.backup.restored_nodes import restored
from tests.objects.conftest import node_at

pytestmark = pytest.mark.usefixtures("own_logging")


@pytest.mark.parametrize(
    ("url", "option", "database"),
    [
        ("a:1,b:2", None, None),
        ("raftkv://a:1/", None, None),
        ("raftkv://user:secret@a:1?timeout=5", None, None),
        ("raftkv://a:1,b:2/0", None, 0),
        ("raftkv://a:1?db=0", None, 0),
        ("raftkv://a:1/3?timeout=5", None, 3),
        ("raftkv://a:1/3", 0, 0),
    ],
)
def test_any_database_that_a_url_names_is_selected(url, option, database):
    """That includes 0, and --db takes precedence."""
    assert select_keys(url, (), option).database == database


@pytest.mark.parametrize(("option", "step_bytes"), [("--undo", journal.STEP_BYTES), ("--undo", 300), ("--before", 300)])
def test_a_removed_tree_is_listed_at_a_position_that_brings_it_back(monkeypatch, option, step_bytes):
    """Also if the removal took several writes. A later file stays."""
    with node_at(None) as node:
        files, old = FileSystem(node, skip_instance_cache=True), {f"/models/{n}/a.bin": b"%d" % n for n in range(5)}
        files.pipe(old)
        then = position(node)
        with monkeypatch.context() as patch:
            patch.setattr(journal, "STEP_BYTES", step_bytes)
            files.rm("/models", recursive=True)
        [removal] = {write["position"] for write in writes(node, "--since", then, "--key", "raftfs:/models*")}
        assert "raftfs:/models/3/a.bin" in run(node, "history", "--since", then, "--key", "raftfs:/models/3/*")
        files.pipe("/models/later", b"stays")
        run(node, "rewind", option, removal, "--yes")
        assert files.cat(files.find("/models")) == old | {"/models/later": b"stays"}


def test_a_terminal_gets_the_keys_that_fit():
    """The day is a heading."""
    write, table = (
        Write(Place(1042, 3), 1_800_000_000_000, "DEL", 0, [b"user:%d" % n for n in range(99)]),
        WriteTable(80),
    )
    day, line = table.lines(write)
    assert (day[:7], line.partition("DEL ")[2]) == ("2027-01", "user:0 user:1 user:2 user:3 and 95 more")
    assert [*table.lines(write)] == [line]


@pytest.mark.long
def test_a_backup_can_be_of_the_moment_before_a_write(tmp_path):
    """Two moments are refused."""
    with node_at(None) as node:
        node.client.set("key", "old")
        flush = mistake(node, "FLUSHALL")
        run(node, "backup", "create", tmp_path / "backup", "--before", flush, "--at", "now", exit_code=2)
        run(node, "backup", "create", tmp_path / "backup", "--before", flush)
    with restored(tmp_path / "backup", tmp_path / "restored") as successor:
        assert successor.client.get("key") == b"old"


@pytest.mark.long
def test_a_dict_finds_its_past_at_a_follower():
    """The leader's history does not reach back that far."""
    with Cluster() as cluster, raftkv.connect(cluster.url, db=2) as client:
        settings = raftkv.ReplicatedDict(client, "settings")
        settings["colour"] = "red"
        then = position(cluster)
        settings.clear()
        client.execute("RAFTKV.HISTORY", "PURGE")
        assert settings.at(then) == {"colour": "red"}
