"""The history of running nodes: across their faults, on a full disk, turned off, and purged."""

import json
import random

import pytest

import raftkv
from raftkv.backup.history import archive, keeper
from raftkv.backup.history.protocol import Cursor, Place, ReadHash
from raftkv.client.direct import DirectConnection
from raftkv.errors import DiskFull, InvalidRequest
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.replica.disk_space import DiskSpace
from raftkv.node.replica.interfaces import ReplicaSettings
from raftkv.server import node_config
from raftkv.storage.state.directory import StateDirectory
from raftkv.storage.state.reclaim import Reclaimer
from raftkv.storage.wal.wal import Wal
from raftkv.testing import Cluster
from tests.admin.history.commands import position, run
from tests.backup.restored_nodes import address
from tests.objects.conftest import eventually, node_at

pytestmark = pytest.mark.usefixtures("own_logging")


def status(node):
    return json.loads(node.client.execute("RAFTKV.STATUS"))


def hash_at(node, index):
    """Return the hash as `node` rebuilds it, or None if that is outside its history."""
    with DirectConnection(address(node), timeout_s=30) as connection:
        try:
            pages = list(Cursor(ReadHash(Place(index), b"hash")).pages(connection.call))
        except InvalidRequest as error:
            assert "earliest moment" in str(error)  # noqa: PT017 - it is one of two valid outcomes
            return None
    return {item.name: item.value for page in pages for item in page.items}


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(5))
def test_every_node_rebuilds_what_a_model_had(monkeypatch, seed):
    """Across compactions, a version raise, restarts, kills and a snapshot, which leaves a gap on one node only."""
    monkeypatch.setattr(archive, "SPAN_ENTRIES", 60)
    rng, model, expected = random.Random(seed), {}, {}
    held = dict.fromkeys(("oldest_live_version", "max_machine_version"), MACHINE_VERSION - 1)
    monkeypatch.setattr(node_config, "ReplicaSettings", lambda **given: ReplicaSettings(**given | held))
    with Cluster(compact_entries=40) as cluster:

        def write(count):
            for _ in range(count):
                field, value = b"%d" % rng.randrange(8), b"%d" % rng.randrange(1000)
                model[field] = value
                cluster.client.hset("hash", field, value)
                expected[cluster.client.execute("RAFTKV.REVISIONS", "hash")[0]] = dict(model)

        write(70)
        assert status(cluster.leader)["machine_version"] == MACHINE_VERSION - 1
        del held["max_machine_version"]
        for node in cluster.nodes:
            cluster.restart(node)
            write(5)
        eventually(lambda: all(status(node)["machine_version"] == MACHINE_VERSION for node in cluster.nodes))
        lagging = next(node for node in cluster.nodes if node is not cluster.leader)
        cluster.kill(lagging)
        write(150)
        cluster.restart(lagging)
        write(30)
        sample = [*rng.sample(sorted(expected), 8), sorted(expected)[120], max(expected)]
        found = {node.name: [hash_at(node, index) for index in sample] for node in cluster.nodes}
    for number, index in enumerate(sample):
        answers = [its[number] for its in found.values() if its[number] is not None]
        assert answers == [expected[index]] * max(len(answers), 1), index
    assert found[lagging.name][-2:] == [None, model]


@pytest.mark.long
def test_a_purge_leaves_no_deleted_data_in_any_file(tmp_path):
    """Not in the history, the WAL or the store. The node restarts afterwards, and keeps a new history."""
    secret = random.Random(1).randbytes(64)

    def holders():
        files = [path for path in tmp_path.rglob("*") if path.is_file() and path.name not in ("LOCK", "spare")]
        return {path.relative_to(tmp_path).parts[0] for path in files if secret in path.read_bytes()}

    with node_at(tmp_path) as node:
        node.client.mset({"secret": secret, "kept": "value"})
    with node:
        then = position(node)
        node.client.delete("secret")
        assert holders() == {"past", "state", "wal"}
        assert "purged the history of" in run(node, "history", "purge", "--yes")
        assert "earliest moment" in run(node, "rewind", "--to", then, exit_code=1)
    assert holders() == set()
    with node:
        then = position(node)
        node.client.delete("kept")
        run(node, "rewind", "--to", then, "--key", "kept", "--yes")
        assert node.client.get("kept") == b"value"


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "step", "problem"),
    [
        (Reclaimer, "_compact", ".sst still holds"),
        (Reclaimer, "_empty_blob_files", ".blob still holds"),
        (Wal, "end_segment", "the log still holds"),
        (archive.Archive, "clear", "could not be deleted"),
    ],
)
def test_a_purge_fails_if_a_step_silently_did_nothing(tmp_path, monkeypatch, owner, step, problem):
    """Repeating it after the fault succeeds."""
    with node_at(tmp_path) as node:
        node.client.mset({key: random.Random(key).randbytes(20_000) for key in ("secret", "kept")})
    with node:
        position(node)
        node.client.delete("secret")
        with monkeypatch.context() as patch:
            patch.setattr(owner, step, lambda *_: None)
            patch.setattr(keeper, "PURGE_GRACE_MS", 200)
            assert problem in run(node, "history", "purge", "--yes", exit_code=1)
        node.client.set("mark", "")  # the error advises a write; the new history may not have begun yet
        run(node, "history", "purge", "--yes")


@pytest.mark.long
def test_operators_see_when_the_history_gives_way_or_is_off(tmp_path):
    """A full disk deletes it, and so does turning it off."""
    with node_at(tmp_path) as node:
        then = position(node)
        assert "history on" in run(node, "status")
        assert "ok       history" in run(node, "doctor")
        node._settings.injected.disk_full = True
        eventually(lambda: status(node)["report"]["history"]["since_ms"] is None)
        assert "disk space has shortened the history" in run(node, "doctor", exit_code=1)
        assert "nearly full" in run(node, "rewind", "--to", then, exit_code=1)
    with node_at(tmp_path, history_ms=0) as node:
        eventually(lambda: not (tmp_path / "past").exists())
        with pytest.raises(InvalidRequest, match="history_ms"):
            raftkv.ReplicatedDict(node, "settings").at(1)


@pytest.mark.long
def test_scripts_are_replayed_in_part_and_a_whole_cluster_is_purged():
    """A position may lie between two scripts of one entry. A purge names the node that it could not reach."""
    with Cluster() as cluster:
        with DirectConnection(address(cluster.leader)) as connection:
            script = "return redis.call('HINCRBY', KEYS[1], 'count', 1)"
            assert connection.pipeline([("EVAL", script, 1, "counts")] * 5) == [1, 2, 3, 4, 5]
        counts = raftkv.ReplicatedDict(cluster.client, "counts")
        listed = [json.loads(line) for line in run(cluster, "history", "--key", "counts", "--json").splitlines()]
        assert [counts.at(write["position"])["count"] for write in listed] == [1, 2, 3, 4, 5]
        assert run(cluster, "history", "purge", "--yes") == "purged the history of n1, n2, n3\n"
        down = next(node for node in cluster.nodes if node is not cluster.leader)
        cluster.kill(down)
        counts["count"] = 6
        assert f"{down.name} was not purged" in run(cluster, "history", "purge", "--yes", exit_code=1)
        cluster.restart(down)
        assert raftkv.ReplicatedDict(down, "counts").copy(consistent=True) == {"count": 6}


@pytest.mark.long
def test_a_full_disk_deletes_the_history_while_the_store_is_closed(tmp_path, monkeypatch):
    """Its checkpoints share the store's tables, so until then not even dropping the state would free any space."""

    def fill_disk(state):
        monkeypatch.setattr(state, "free_bytes", lambda: 0)
        raise DiskFull("no space to open the store")

    monkeypatch.setattr(keeper, "UPDATE_MS", 50)
    monkeypatch.setattr(StateDirectory, "reopen", fill_disk)
    with node_at(tmp_path) as node:
        node.client.set("key", "value")
        eventually(lambda: any(tmp_path.glob("past/*/log")))
        monkeypatch.setattr(DiskSpace, "should_reopen", True)
        eventually(lambda: not (tmp_path / "past").exists())
