"""`raftkv history`, `raftkv rewind`, `raftkv backup create --at` and `ReplicatedDict.at`, with running nodes."""

import asyncio
import json
import random
import tempfile
from datetime import timedelta

import pytest

import raftkv
import raftkv.aio
from raftkv.admin.history import rewind
from raftkv.backup.history import changes
from raftkv.errors import InvalidRequest, ReplyError
from raftkv.fs import FileSystem
from raftkv.objects.machine.journal import Journal
from raftkv.testing import Cluster
from tests.admin.history.commands import position, run, writes
from tests.backup.restored_nodes import restored
from tests.objects.conftest import eventually, node_at

pytestmark = pytest.mark.usefixtures("own_logging")


def rewound(where, *arguments, exit_code=0):
    """Return the action of each key."""
    report = json.loads(run(where, "rewind", *arguments, "--json", exit_code=exit_code))
    return {change["key"]: change["action"] for change in report["changes"]}


def contents(client):
    return {key: (client.execute("DUMP", key), client.execute("PEXPIRETIME", key)) for key in client.scan_iter()}


@pytest.fixture
def node():
    with node_at(None) as running:
        yield running


def fill(client):
    for request in (
        *("SET string value EX 1000", "RPUSH list a b a c d", "SADD set a b c d", "ZADD zset -inf a 0.1 b 1e300 c 2 d"),
        *("HSET hash a 1 b 2 c 3 d 4", "HEXPIRE hash 1000 FIELDS 1 b", "EXPIRE list 1000", "HSET small a 1"),
        *("XADD stream 1-1 f a", "XADD stream 2-1 f b", "XADD stream 3-1 f c", "XGROUP CREATE stream group 0"),
        *("XREADGROUP GROUP group worker COUNT 2 STREAMS stream >", "XDEL stream 1-1 3-1"),
        "XGROUP CREATE empty group $ MKSTREAM",
    ):
        client.execute(*request.split())


@pytest.mark.long
@pytest.mark.parametrize("step", [2000, 2])
def test_every_type_comes_back_after_flushall(monkeypatch, step):
    """With TTLs, consumer groups and other databases, in one step or many. The rewind can be undone."""
    monkeypatch.setattr(changes, "STEP_ELEMENTS", step)
    with node_at(None) as node, raftkv.connect(node.url, db=3) as other:
        fill(node.client)
        other.set("other", "database")
        before = contents(node.client), node.client.execute("HPEXPIRETIME", "hash", "FIELDS", 2, "a", "b")
        node.client.flushall()
        node.client.set("list", "another type")
        node.client.set("new", "stays")
        [flush] = [write for write in writes(node) if write["command"] == "FLUSHALL"]
        assert "repeat with --yes" in run(node, "rewind", "--before", flush["position"])
        assert node.client.dbsize() == 2
        undo = run(node, "rewind", "--before", flush["position"], "--yes").split("same keys with")[1].split()
        assert (other.get("other"), node.client.getdel("new")) == (b"database", b"stays")
        assert (contents(node.client), node.client.execute("HPEXPIRETIME", "hash", "FIELDS", 2, "a", "b")) == before
        assert rewound(node, "--before", flush["position"]) == {}
        run(node, "rewind", *undo, "--yes")
        assert (sorted(node.client.scan_iter()), other.get("other")) == ([b"list", b"new"], None)


@pytest.mark.long
def test_only_selected_keys_go_back_and_changed_ones_stay(node, monkeypatch):
    """So do a machine's journal and a key that has expired since. A watch sees just the fields that go back."""
    client, settings, journal = node.client, raftkv.ReplicatedDict(node, "user:dict"), Journal(node, "user:machine")
    client.mset({"user:1": "old", "user:2": "old", "user:3": "old", "user:4": "old", "other": "old"})
    settings.update(same=1, colour="red")
    journal.save(journal.append({"call": b"1"}, 5), b"state")
    then = position(node)
    client.mset({"user:1": "bad", "user:2": "bad", "other": "bad", "user:new": "bad"})
    client.delete("user:3", "user:4", "user:machine:checkpoint")
    settings["colour"] = "bad"
    journal.append({"call": b"2"}, 5)
    flush = rewind.KeyWriter.flush

    def interfere(writer):
        client.set("user:4", "")  # changes the revision of the missing key, as the deletion of another may
        client.delete("user:4")
        client.mset({"user:2": "newer", "user:3": "newer"})
        flush(writer)

    monkeypatch.setattr(rewind.KeyWriter, "flush", interfere)
    with settings.watch() as watch:
        assert rewound(node, "--to", then, "--key", "user:*", "--delete-new", "--yes", exit_code=4) == {
            "user:1": "replace",
            "user:2": "left",
            "user:3": "left",
            "user:4": "create",
            "user:new": "delete",
            "user:dict": "replace",
            "user:machine": "skip",
            "user:machine:checkpoint": "skip",
        }
        change = next(iter(watch))
    assert (change.key, change.value) == ("colour", "red")
    assert client.mget("user:1", "user:2", "user:3", "other") == [b"old", b"newer", b"newer", b"bad"]


@pytest.mark.long
def test_an_interrupted_rewind_is_completed_without_the_history(node, monkeypatch, tmp_path):
    """Its own writes may have displaced the moment. What was written since stays, and a truncated file is refused."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(changes, "STEP_ELEMENTS", 2)
    fill(node.client)
    files = FileSystem(node, skip_instance_cache=True)
    files.pipe("/file", b"content")
    before, then = contents(node.client), position(node)
    node.client.flushall()
    send, calls = rewind.KeyWriter._send, []

    def interrupt_twice(writer, commands):
        calls.append(None)
        if len(calls) in (6, 9):
            raise KeyboardInterrupt
        return send(writer, commands)

    monkeypatch.setattr(rewind.KeyWriter, "_send", interrupt_twice)
    assert f"--resume {tmp_path}" in run(node, "rewind", "--to", then, "--yes", exit_code=3)
    [first] = tmp_path.iterdir()
    run(node, "history", "purge", "--yes")
    whole = first.read_bytes()
    for damaged in (whole[:-1], b"", b"some other file" * 3):
        first.write_bytes(damaged)
        assert "not the complete file" in run(node, "rewind", "--resume", first, "--yes", exit_code=1)
    first.write_bytes(whole)
    run(node, "rewind", "--resume", first, "--yes", exit_code=3)
    [second] = tmp_path.iterdir()
    late = next(key for key, action in rewound(node, "--resume", second).items() if action == "create")
    node.client.set(late, "newer")
    outcome = rewound(node, "--resume", second, "--yes", exit_code=4)
    assert [key for key, action in outcome.items() if action != "create"] == [late]
    after = contents(node.client)
    assert [key for key in before if not key.startswith(b"raftfs:") and after[key] != before[key]] == [late.encode()]
    assert (files.cat("/file"), [*tmp_path.iterdir()]) == (b"content", [])


def test_a_moment_in_the_future_is_no_empty_list(node):
    """A Unix time reads as a position, and an empty list would say that nothing was written."""
    for since in ("1798300000", "2999-01-01 10:00"):
        assert "in the future" in run(node, "history", "--since", since, exit_code=1)


@pytest.mark.long
def test_files_come_back_with_their_checkpoints(node):
    """Later files stay unless they are to be deleted, and one file can be selected by its path."""
    files, large = FileSystem(node, skip_instance_cache=True), random.Random(1).randbytes(300_000)
    files.pipe({"/a/large": large, "/a/small": b"small", "/a/b/empty": b""})
    files.checkpoint("/a", "first")
    then = position(node)
    node.client.flushall()
    files.pipe({"/a/small": b"bad", "/a/later": b"later"})
    listed = writes(node, "--since", then, "--key", "raftfs:/a/s*")
    assert {key for write in listed for key in write["keys"]} == {"raftfs:changed:/a/small"}
    assert rewound(node, "--to", then, "--key", "raftfs:/a/small", "--yes") == {"raftfs:/a/small": "replace"}
    run(node, "rewind", "--to", then, "--yes")
    assert files.cat("/a", recursive=True, on_error="omit") == {
        "/a/large": large,
        "/a/small": b"small",
        "/a/b/empty": b"",
        "/a/later": b"later",
    }
    assert rewound(node, "--to", then, "--delete-new", "--yes") == {"raftfs:/a/later": "delete"}
    files.rm("/a", recursive=True)
    files.restore("/a", "first")
    assert files.cat("/a/large") == large


@pytest.mark.long
def test_a_dict_shows_its_past(node):
    """For a position and an age, through a node, a URL and asyncio. The mapping cannot be changed."""
    settings = raftkv.ReplicatedDict(node, "settings")
    settings["colour"] = "red"
    then = position(node)
    settings.clear()
    assert settings.at(then) == raftkv.ReplicatedDict(node.url, "settings").at(then) == {"colour": "red"}
    assert asyncio.run(raftkv.aio.ReplicatedDict(node, "settings").at(timedelta(0))) == {}
    with pytest.raises(TypeError):
        settings.at(then)["colour"] = "blue"
    with pytest.raises(InvalidRequest, match="earliest moment"):
        settings.at(timedelta(days=1))


@pytest.mark.long
def test_the_history_is_for_admins_and_shows_no_secret(node):
    """Values need --values, and passwords and their hashes never appear."""
    node.client.execute("ACL", "SETUSER", "app", "on", ">hunter2", "~*", "+@all", "-@admin")
    node.client.set("key", "private")
    assert "private" not in run(node, "history")
    assert [(write["command"], write.get("arguments")) for write in writes(node, "--values")] == [
        ("ACL", None),
        ("SET", {"key": "key", "value": "private"}),
    ]
    with raftkv.connect(node.url, username="app", password="hunter2") as app, pytest.raises(ReplyError, match="NOPERM"):
        raftkv.ReplicatedDict(app, "key").at(1)
    for words in (["BEGIN", "nonsense"], ["NEXT", "unknown", 1], ["PURGE", "nonsense"]):
        with pytest.raises(ReplyError):
            node.client.execute("RAFTKV.HISTORY", *words)


@pytest.mark.long
def test_a_backup_of_a_past_moment_restores_without_the_old_history(node, tmp_path):
    """The moment may be inside an entry."""
    fill(node.client)
    before = contents(node.client)
    node.client.flushall()
    index, _, command = writes(node)[-1]["position"].partition(".")
    run(node, "backup", "create", tmp_path / "backup", "--at", f"{index}.{int(command) - 1}")
    assert "earliest moment" in run(node, "backup", "create", tmp_path / "none", "--at", "1d", exit_code=1)
    with restored(tmp_path / "backup", tmp_path / "restored") as successor:
        assert contents(successor.client) == before
        assert "earliest moment" in run(successor, "rewind", "--to", index, exit_code=1)


@pytest.mark.long
def test_a_rewind_survives_the_loss_of_its_leader(monkeypatch):
    """The leader is killed in the middle of a large list, and every element is written exactly once."""
    monkeypatch.setattr(changes, "STEP_ELEMENTS", 50)
    with Cluster() as cluster:
        cluster.client.mset({f"key{number}": number for number in range(600)})
        cluster.client.rpush("list", *range(500))
        before, then = contents(cluster.client), position(cluster)
        cluster.client.flushall()
        send, calls, leader = rewind.KeyWriter._send, [], cluster.leader

        def kill_midway(writer, commands):
            calls.append(None)
            if len(calls) == 6:
                cluster.kill(leader)
            return send(writer, commands)

        monkeypatch.setattr(rewind.KeyWriter, "_send", kill_midway)
        run(cluster, "rewind", "--to", then, "--yes")
        assert cluster.leader is not leader
        assert contents(cluster.client) == before
        eventually(lambda: rewound(cluster, "--to", then) == {})


@pytest.mark.long
def test_the_layout_of_a_hash_or_set_is_no_difference(node):
    """Only content is compared. A hash that is created again gets its order of fields back."""
    for request in ("HSET grown z 1 a 2", "SADD set z m a", "HSET deleted z 1 m 2 a 3", "DEL deleted"):
        node.client.execute(*request.split())
    node.client.execute("HSET", "grown", "long", "v" * 5000)
    for request in ("HDEL grown long", "SREM set z", "SADD set z"):
        node.client.execute(*request.split())
    [deletion] = [write for write in writes(node) if write["command"] == "DEL"]
    assert rewound(node, "--before", deletion["position"], "--yes") == {"deleted": "create"}
    assert node.client.hkeys("deleted") == [b"z", b"m", b"a"]
