"""A cluster without space can be emptied through every interface, and then takes writes again."""

import os

import pytest

import raftkv
from raftkv.fs import FileSystem, journal
from raftkv.fs.layout import GATE, JOURNAL
from raftkv.testing.cluster import Cluster
from raftkv_cli.polling import wait_until
from tests.testing.space import accepts

pytestmark = pytest.mark.usefixtures("own_logging")
PATIENCE_SECONDS = 60.0


@pytest.mark.long
def test_objects_and_files_are_deleted_on_full_disks(raftkv_cluster: Cluster) -> None:
    """The client is that of a follower, and its session has seen a refusal."""
    node = next(node for node in raftkv_cluster.nodes if node is not raftkv_cluster.leader)
    client = node.client.within(PATIENCE_SECONDS)
    mapping, members = raftkv.ReplicatedDict(node, "dict"), raftkv.ReplicatedSet(node, "set")
    items, files = raftkv.ReplicatedList(node, "list"), FileSystem(client)
    mapping.update({str(number): number for number in range(5)})
    members.update("abc")
    items.extend(range(5))
    files.pipe({"/large": bytes(1 << 20), "/directory/small": b"x"})
    client.set("key", 1)
    raftkv_cluster.fill_disk(*raftkv_cluster.nodes)
    wait_until("a refusal", lambda: not accepts(node.client), PATIENCE_SECONDS)

    assert client.delete("key") == 1
    del mapping["0"]
    assert mapping.pop("1") == 1
    mapping.popitem()
    members.discard("a")
    members.pop()
    assert items.pop() == 4
    for collection in (mapping, members, items):
        collection.clear()
    files.rm("/large")
    files.rm("/directory", recursive=True)
    assert (len(mapping), len(members), len(items), files.ls("/")) == (0, 0, 0, [])
    assert not accepts(node.client)


@pytest.mark.long
def test_a_large_contended_removal_passes_an_interrupted_commit(
    raftkv_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The disks fill while a dead writer has left its journal and the gate. The removal needs a journal too."""
    monkeypatch.setattr(journal, "STEP_BYTES", 1200)
    monkeypatch.setattr(journal, "STALLED_S", 0)
    client = raftkv_cluster.leader.client
    files = FileSystem(client)
    with monkeypatch.context() as patch:
        patch.setattr(journal, "_complete", lambda store: None)
        with pytest.raises(journal.UploadExpired), files.transaction:
            files.pipe({f"/directory/{number}": b"x" for number in range(40)})
    client.set(GATE, "")
    assert client.exists(JOURNAL)
    raftkv_cluster.fill_disk(*raftkv_cluster.nodes)
    wait_until("a refusal", lambda: not accepts(client), PATIENCE_SECONDS)

    assert len(files.ls("/directory")) == 40
    with pytest.raises(raftkv.RaftkvError, match="disk"):
        FileSystem(client.within(2), skip_instance_cache=True).mv("/directory", "/moved", recursive=True)
    files._store.write([(b"SET", GATE, b"", b"NX")])
    files.rm("/directory", recursive=True)
    assert files.ls("/") == []


@pytest.mark.long
def test_deleting_keys_returns_below_the_quota() -> None:
    """The nodes compact their state without a restart."""
    with Cluster(3, quota_bytes=4 << 20) as cluster:
        client = cluster.client
        keys = [f"key:{number}" for number in range(400)]  # the quota may be exceeded by 64 MiB
        assert not all(accepts(client, os.urandom(256 << 10), key) for key in keys)
        assert client.within(PATIENCE_SECONDS).delete(*keys) >= 8
        assert client.within(PATIENCE_SECONDS).set("after", 1)
