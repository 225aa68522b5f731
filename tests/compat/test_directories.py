"""Data directories and backups that a release wrote open whole, take new writes, and open again."""

import contextlib
import json
import re
import time
from uuid import UUID

import pytest
import redis

import raftkv
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.objects import syncobj
from tests.compat import (
    features,
    functions,
    internals,
    layouts,
    long_data,
    programs,
    tagged,
    task_conditions,
    task_limits,
)
from tests.compat.nodes import DEADLINE_S, NodeProcess, call, command_line, free_address, wait_until
from tests.compat.recordings import DATA
from tests.compat.release import COMMITS, unpack
from tests.e2e.redis_data import running_redis

pytestmark = pytest.mark.usefixtures("own_logging")
CLOCK_TOLERANCE_MS = 5_000
with_features = pytest.mark.parametrize("release", [*COMMITS][1:])
since_version_5 = pytest.mark.parametrize("release", [*COMMITS][4:])
since_version_6 = pytest.mark.parametrize("release", [*COMMITS][5:])
since_version_7 = pytest.mark.parametrize("release", [*COMMITS][6:])
since_version_9 = pytest.mark.parametrize("release", [*COMMITS][14:])
since_version_10 = pytest.mark.parametrize("release", [*COMMITS][15:])


@pytest.fixture(params=COMMITS)
def release(request):
    """The name of each release."""
    return request.param


def restore(release, name, directory):
    """Unpack a recorded directory; what the release read from it."""
    unpack((DATA / release / "directories" / f"{name}.tar.xz").read_bytes(), directory)
    return json.loads((directory / "contents.json").read_text())


@contextlib.contextmanager
def opened_host(directory, address, consumers=(), **conf):
    """The recorded SyncObj program, once it has caught up."""
    host = programs.host_class(syncobj)(address, consumers, journalFile=str(directory / "journal"), **conf)
    try:
        wait_until("the host", host.isReady)
        yield host
    finally:
        host.destroy_synchronous()


@pytest.mark.parametrize("name", ["log_tail", "snapshot"])
def test_a_crashed_server_has_every_value_ttl_and_session(release, name, tmp_path):
    """All reads give what they gave before the crash, and what was about to expire does."""
    contents = restore(release, name, tmp_path)
    client = free_address()
    node = raftkv.Node(tmp_path / "n1", client=client, peer=free_address())
    for start in (1, 2):
        with node:
            wait_until("expiry", lambda: call(client, "EXISTS brief", "HEXISTS hash brief") == [0, 0])
            recorded = contents["replies"]
            assert dict(zip(recorded, map(repr, call(client, *recorded)), strict=True)) == recorded
            clock_behind_ms = max(contents["written_at_ms"] - time.time() * 1000, 0)
            *keys, [field] = call(client, *contents["expiring"])
            for expires_at_ms in (*keys, field):
                assert abs(expires_at_ms - contents["expires_at_ms"]) <= CLOCK_TOLERANCE_MS + clock_behind_ms
            assert call(client, "INCR starts") == [start]


@pytest.mark.parametrize("name", ["log_tail", "snapshot"])
def test_a_crashed_server_can_be_read_without_a_start(release, name, tmp_path):
    """Its clock stands still, so what was about to expire is still there."""
    restore(release, name, tmp_path)
    with raftkv.Node(tmp_path / "n1", read_only=True) as node:
        assert (node.client.exists("brief"), node.client.hexists("hash", "brief")) == (1, True)
        assert raftkv.ReplicatedDict(node, "absent").index(len).counts() == {}


def test_an_embedded_node_has_its_collections_and_its_machine(release, tmp_path):
    """The machine is rebuilt from a checkpoint and later commands, with the times that they had."""
    contents = restore(release, "embedded", tmp_path)
    node = raftkv.Node(tmp_path / "n1", client=None, peer=free_address())
    with node, programs.Bank.replicated(node, "bank") as bank:
        assert repr(bank.state()) == contents["bank"]
        made = programs.collections(node)
        assert made["settings"] == {"colour": "blue", "größe": [1, 2.5, None, {"a": True}], "lease": 1}
        assert made["settings"].ttl("lease") > 1e9
        assert made["tokens"] == {"alice": b"\x00password", "bob": b"\xa5\xab,\xc2\x8a\xdd"}
        assert made["orders"] == {"first": programs.ORDER}
        assert made["list"].copy() == [1, "two", [3]]
        assert made["queue"].copy() == [{"job": 1}]
        assert made["set"] == {1, "1"}
        assert made["counter"].add() == 43
        assert bank.deposit("bob", 1) == 8
    with node, programs.Bank.replicated(node, "bank") as bank:
        assert bank.state()[0] == {"alice": 5, "bob": 8}


def test_a_syncobj_host_with_a_password_has_its_state(release, tmp_path):
    """The key is derived as before, and the classes that the pickles name are found."""
    restore(release, "syncobj_host", tmp_path)
    consumers = counter, mapping, sequence, members, queue, heap = programs.batteries()
    with opened_host(tmp_path, free_address(), consumers, password=programs.PASSWORD) as host:
        kinds = [*map(type, consumers), raftkv.Busy]
        assert [list(map(type, kept)) for kept in host.kept] == [kinds, kinds]
        assert (counter.get(), mapping.rawData()) == (2, {1: {"nested": (1,)}, 2: {"nested": (2,)}})
        assert (sequence.rawData(), members.rawData()) == ([1, 2], {1, 2})
        assert [each.get(sync=True, timeout=DEADLINE_S) for each in (queue, queue, heap, heap)] == [1, 2, 1, 2]


def test_a_syncobj_host_has_the_state_that_it_imported(release, tmp_path):
    """The journal record of the import is a pickle of one of raftkv's own classes."""
    restore(release, "syncobj_imported", tmp_path)
    with opened_host(tmp_path, free_address()) as host:
        assert host.kept == ["from PySyncObj", "from raftkv"]
        assert host.keep("new", sync=True, timeout=DEADLINE_S) == 3


@pytest.mark.parametrize("name", ["features_in_log", "features_in_snapshot"])
@with_features
def test_a_crashed_server_has_every_feature_of_version_2(release, name, tmp_path):
    """The lease and the lock of a client that has not returned are still held."""
    contents, client = restore(release, name, tmp_path), free_address()
    node = raftkv.Node(tmp_path / "n1", client=client, peer=free_address())
    for _ in (1, 2):
        with node:
            features.check(client, contents)
            assert not raftkv.Lock(node, "held").acquire(blocking=False)
            assert raftkv.Registry(node).get("services/web").value == b"address"


@pytest.mark.long
@with_features
def test_a_task_that_the_release_enqueued_is_run(release, tmp_path):
    """Today's worker understands its arguments."""
    restore(release, "features_in_log", tmp_path)
    client = free_address()
    with (
        raftkv.Node(tmp_path / "n1", client=client, peer=free_address()) as node,
        features.worker(client, "--queue", "unserved"),
    ):
        assert features.declare_tasks(node)[0].get("queued").result(timeout=DEADLINE_S) == 2


@pytest.mark.long
@pytest.mark.parametrize("name", ["plain", "encrypted"])
@with_features
def test_a_backup_is_restored(release, name, tmp_path):
    """A restore ends all leases."""
    contents, client, peer = restore(release, "features_in_snapshot", tmp_path), free_address(), free_address()
    key = ("--key-file", tmp_path / "key") if name == "encrypted" else ()
    done = command_line(
        "backup", "restore", tmp_path / name, "--data-dir", tmp_path / "new", "--name", "n1", "--peer", peer, *key
    )
    assert done.returncode == 0, done.stderr
    with raftkv.Node(tmp_path / "new", client=client, peer=peer) as node:
        features.check(client, contents, restored=True)
        with raftkv.Lock(node, "held") as lock:
            assert lock.token > contents["token"]
        assert raftkv.Registry(node).get("services/web") is None


@pytest.mark.parametrize("name", ["layouts_in_log", "layouts_in_snapshot"])
@pytest.mark.parametrize("release", [*COMMITS][2:])
def test_a_crashed_server_has_its_packed_rows_blobs_effects_and_history(release, name, tmp_path, monkeypatch):
    """A moment of the release's history is rebuilt, which compares the digest after each of its entries."""
    contents, client = restore(release, name, tmp_path), free_address()
    now_ns, age_ns = time.time_ns, time.time_ns() - contents["written_at_ns"]
    monkeypatch.setattr(time, "time_ns", lambda: now_ns() - age_ns)  # or the history would have expired
    node = raftkv.Node(tmp_path / "n1", client=client, peer=free_address())
    for start in (1, 2):
        with node:
            assert layouts.read(client) == contents["replies"]
            settings = raftkv.ReplicatedDict(node, "settings")
            assert dict(settings.at(contents["position"])) == {"colour": "blue"}
            assert settings == {"colour": "red"}
            assert call(client, "HINCRBY counts starts 1") == [start]


def run(*arguments):
    done = command_line(*arguments)
    assert done.returncode == 0, done.stderr


def own_values(node, keys):
    """The values of those keys that the node serves instead of redirecting them."""
    found = {}
    for key in keys:
        try:
            found[key] = node.call(["GET", key]).decode()
        except redis.exceptions.MovedError:
            continue
    return found


def start_trusted_copy(node):
    """Start a sole voter whose settings do not found it. It waits, because an unpacked directory is a copy."""
    node.start()
    code = wait_until("the alarm", lambda: re.search(r"--trust-copy (copy-\w+)", node.log_path.read_text()))[1]
    node.stop()
    node.start("--trust-copy", code)


@pytest.mark.long
@pytest.mark.parametrize("source", ["directories", "backups"])
@pytest.mark.parametrize("release", [*COMMITS][3:])
def test_each_key_of_a_split_cluster_is_served_by_one_group(release, source, tmp_path):
    """The values are those written after the split, not the other group's old copies."""
    values = restore(release, "split_cluster", tmp_path)["values"]
    place = tmp_path if source == "directories" else tmp_path / "restored"
    with NodeProcess(place) as home, NodeProcess(place, "n2") as child:
        backups = sorted((tmp_path / "backups").iterdir(), key=lambda path: path.name != "home")
        for node, backup in zip((home, child), backups, strict=True):
            if source == "backups":
                run("backup", "restore", backup, "--data-dir", node.data_dir, "--name", node.name, "--peer", node.peer)
                node.start()
            else:
                start_trusted_copy(node)
        for node in (home, child):
            wait_until("a leader", lambda node=node: node.own_status()["role"] == "leader")
        if source == "backups":
            run("shard", "resume", "--server", f"{home.client},{child.client}")
        parts = [wait_until("its slots", lambda node=node: own_values(node, values)) for node in (home, child)]
        assert sorted([*parts[0].items(), *parts[1].items()]) == sorted(values.items())
        assert call(home.client, "SELECT 1", "GET unsharded")[1] == b"1"


@pytest.mark.long
@pytest.mark.parametrize("release", [*COMMITS][3:])
def test_an_export_is_imported(release, tmp_path):
    """Every type, its expiry time, the other databases and the registry arrive."""
    contents, client = restore(release, "export", tmp_path), free_address()
    with raftkv.Node(tmp_path / "n1", client=client, peer=free_address()) as node:
        run("import", tmp_path / "export.jsonl", "--server", client)
        recorded, expiry = contents["replies"], contents["expiry"]
        assert dict(zip(recorded, map(repr, call(client, *recorded)), strict=True)) == recorded
        assert dict(zip(expiry, call(client, *expiry), strict=True)) == expiry
        assert layouts.read(client) == contents["layouts"]
        assert call(client, "SELECT 2", ["GET", b"\xff key"])[1] == b"\x00\xfe"
        assert raftkv.Registry(node).get("config/colour").value == b"blue"


@pytest.mark.long
@pytest.mark.parametrize("source", ["log", "snapshot", "backup"])
@since_version_5
def test_long_names_and_strings_keep_their_values_and_ttls(release, source, tmp_path):
    """The newest version changes a part of an old string, and keeps the rest."""
    contents = restore(release, "long_data_in_log" if source == "log" else "long_data_in_snapshot", tmp_path)
    client, peer, data_dir = free_address(), free_address(), tmp_path / "n1"
    if source == "backup":
        data_dir = tmp_path / "restored"
        run("backup", "restore", tmp_path / "backup", "--data-dir", data_dir, "--name", "n1", "--peer", peer)
    node = raftkv.Node(data_dir, client=client, peer=peer)
    with node:
        wait_until(
            "the newest version", lambda: b"machine_version:%d" % MACHINE_VERSION in call(client, "INFO raft")[0]
        )
        assert long_data.read(client) == contents["replies"]
        before, *_ = call(client, "GET expiring", "SETRANGE expiring 0 new", "APPEND expiring end")
    with node:
        assert call(client, "GET expiring") == [b"new" + before[3:] + b"end"]
        for key in long_data.EXPIRING:
            assert call(client, ["PEXPIRETIME", key]) == [long_data.EXPIRES_AT_MS]


@pytest.mark.long
@since_version_5
def test_tagged_keys_are_found_and_tagged_values_keep_their_types(release, tmp_path):
    """`repr` distinguishes what `==` does not, such as a set from a frozenset, or two time zones."""
    restore(release, "tagged_values", tmp_path)
    with raftkv.Node(tmp_path / "n1", client=None, peer=free_address()) as node:
        stored = raftkv.ReplicatedDict(node, "dict")
        assert set(stored) == set(tagged.ITEMS)
        assert repr({key: stored[key] for key in tagged.ITEMS}) == repr(tagged.ITEMS)
        assert repr(raftkv.ReplicatedList(node, "list").copy()) == repr([*tagged.ITEMS.values()])


@pytest.mark.long
@since_version_5
def test_a_saved_rewind_plan_is_resumed(release, tmp_path):
    """The list that was half restored gets each element once."""
    contents, client = restore(release, "rewind_plan", tmp_path), free_address()
    with raftkv.Node(tmp_path / "n1", client=client, peer=free_address()):
        run("rewind", "--resume", tmp_path / contents["plan"], "--yes", "--server", client)
        recorded = contents["replies"]
        assert dict(zip(recorded, map(repr, call(client, *recorded)), strict=True)) == recorded


@pytest.mark.long
@since_version_5
def test_the_marker_of_a_dropped_state_keeps_its_bytes(release, tmp_path):
    """It is an English sentence, but a restarted node compares it, so it must never be reworded."""
    assert restore(release, "dropped_state", tmp_path)["marker"] == internals.DROPPED_STATE_MARKER
    assert internals.DROPPED_STATE_MARKER.encode() in (tmp_path / "n3" / "state" / "CURRENT").read_bytes()


@pytest.mark.long
@since_version_5
def test_a_node_that_dropped_its_state_is_rebuilt(release, tmp_path):
    """The nodes have new addresses, so each is given that of another."""
    values = restore(release, "dropped_state", tmp_path)["values"]
    with NodeProcess(tmp_path) as first, NodeProcess(tmp_path, "n2") as second, NodeProcess(tmp_path, "n3") as dropped:
        for node, other in ((first, second), (second, dropped), (dropped, first)):
            node.start("--join", other.peer)
        dropped.wait_until_serving()
        assert dropped.call("INCR new") == 1
        assert call(dropped.client, "READONLY", ["MGET", *values])[1] == [value.encode() for value in values.values()]


@pytest.mark.long
@since_version_6
def test_none_dates_and_floats_are_found_as_keys(release, tmp_path):
    restore(release, "later_keys", tmp_path)
    with raftkv.Node(tmp_path / "n1", client=None, peer=free_address()) as node:
        items, members = raftkv.ReplicatedDict(node, "dict"), raftkv.ReplicatedSet(node, "set")
        assert set(items) == members.copy() == set(tagged.LATER_KEYS)
        for key in tagged.LATER_KEYS:
            assert (items[key], key in members) == (repr(key), True)
        for name, (kind, value) in tagged.MAPPINGS.items():
            assert repr(raftkv.ReplicatedDict(node, name, kind)["value"]) == repr(value)


@pytest.mark.long
@pytest.mark.parametrize(
    ("release", "name"), [("0.6.0", "long_journal"), *((release, "typed_snapshot") for release in [*COMMITS][6:])]
)
def test_a_machine_keeps_the_types_that_no_annotation_names(release, name, tmp_path):
    contents = restore(release, name, tmp_path)
    node, pages = raftkv.Node(tmp_path / "n1", client=None, peer=free_address()), contents["pages"]
    for start in (1, 2):
        with node, programs.Wiki.replicated(node, "wiki") as wiki:
            assert wiki.describe() == pages
            assert wiki.edit(0, UUID(int=start), "new") == contents["edits"] + start
            pages = wiki.describe()


@pytest.mark.long
def test_a_long_journal_shrinks_without_a_call(tmp_path):
    """Release 0.6.0 saved no snapshot of this state. The second start reads the typed one."""
    contents = restore("0.6.0", "long_journal", tmp_path)
    node = raftkv.Node(tmp_path / "n1", client=None, peer=free_address())
    with node:
        assert node.client.xlen("wiki") >= contents["edits"]
        with programs.Wiki.replicated(node, "wiki"):
            wait_until("a short journal", lambda: node.client.xlen("wiki") < 5)
    with node, programs.Wiki.replicated(node, "wiki") as wiki:
        assert wiki.describe() == contents["pages"]
        assert wiki.edit(0, UUID(int=0), "") == contents["edits"] + 1


@pytest.mark.long
@pytest.mark.parametrize("source", ["log", "snapshot", "backup"])
@since_version_7
def test_functions_and_the_writes_around_logged_reads_are_kept(release, source, tmp_path):
    contents = restore(release, "functions_in_log" if source == "log" else "functions_in_snapshot", tmp_path)
    client, peer, data_dir = free_address(), free_address(), tmp_path / "n1"
    if source == "backup":
        data_dir = tmp_path / "restored"
        run("backup", "restore", tmp_path / "backup", "--data-dir", data_dir, "--name", "n1", "--peer", peer)
    node = raftkv.Node(data_dir, client=client, peer=peer)
    for start in (1, 2):
        with node:
            assert functions.read(client) == contents["replies"]
            assert call(client, "FCALL add 1 starts") == [start]


@pytest.mark.long
@since_version_7
def test_the_call_history_of_a_typed_snapshot_is_replayed_by_an_edited_class(release, tmp_path):
    contents = restore(release, "typed_snapshot", tmp_path)
    with (
        raftkv.Node(tmp_path / "n1", client=None, peer=free_address()) as node,
        programs.EditedWiki.replicated(node, "wiki", accept_changes=True) as wiki,
    ):
        assert wiki.edit(0, UUID(int=0), "") == 2 * (contents["edits"] + 1)


@pytest.mark.long
@since_version_7
def test_the_copy_of_an_interrupted_live_import_is_kept_from_another_source(release, tmp_path):
    """Following the empty server would erase the copy. The refusal shows that the release's record was understood."""
    recorded, client = restore(release, "interrupted_import", tmp_path)["replies"], free_address()
    with raftkv.Node(tmp_path / "n1", client=client, peer=free_address()), running_redis(tmp_path) as source:
        done = command_line("import", "redis", source.address, "--follow", "--server", client)
        assert done.returncode == 1
        assert "another server" in done.stderr
        assert dict(zip(recorded, map(repr, call(client, *recorded)), strict=True)) == recorded


@pytest.mark.long
@pytest.mark.parametrize("name", ["task_conditions_in_log", "task_conditions_in_snapshot"])
@since_version_9
def test_stored_settings_schedules_and_the_conditions_of_tasks_are_kept(release, name, tmp_path):
    contents, client, peer = restore(release, name, tmp_path), free_address(), free_address()
    with raftkv.Node(tmp_path / "n1", client=client, peer=peer) as node:
        assert task_conditions.read(client) == contents["replies"]
        [row] = json.loads(command_line("config", "get", "backup_keep", "--cluster", f"n1={peer}", "--json").stdout)
        assert row["value"] == contents["backup_keep"]
        tasks = features.declare_tasks(node)[0]
        assert tasks.unschedule("leap day")
        assert tasks.get("child").info().state == "scheduled"
        tasks.get("parent").cancel()
        wait_until("the child to end", lambda: tasks.get("child").info().state != "scheduled")


@pytest.mark.long
@pytest.mark.parametrize("name", ["task_limits_in_log", "task_limits_in_snapshot"])
@since_version_10
def test_declared_limits_untyped_arguments_and_dropped_replies_are_kept(release, name, tmp_path):
    restore(release, name, tmp_path)
    client = free_address()
    with raftkv.Node(tmp_path / "n1", client=client, peer=free_address()) as node:
        with pytest.raises(redis.ResponseError, match="FORGOTTEN"):
            call(client, task_limits.RETRY)
        [lease] = call(client, "RAFTKV.LEASE.GRANT 60000")
        [claimed] = call(client, f"RAFTKV.TASK.CLAIM {lease} 3 1 limited work")
        assert len(claimed) == task_limits.DECLARED_LIMIT
        tasks, _ = task_limits.declare_echo(node)
        with tasks.worker():
            assert repr(tasks.get("untyped").result(timeout=DEADLINE_S)) == repr(task_limits.PRICE)


@pytest.mark.long
@pytest.mark.parametrize(("release", "version"), [("2.0.0", 8), ("3.0.0", 9)])
def test_a_directory_that_was_held_opens_whole_and_rises_to_the_oldest_live_version(release, version, tmp_path):
    contents, client = restore(release, f"held_at_version_{version}", tmp_path), free_address()
    with raftkv.Node(tmp_path / "n1", client=client, peer=free_address()) as node:
        features.check(client, contents)
        assert node.status().machine_version == 10
