"""The test cluster: each injected fault has the documented effect and can be undone."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import warnings
from pathlib import Path
from typing import Any

import pytest

import raftkv
from raftkv import ReplicatedDict
from raftkv.storage import ephemeral_disk
from raftkv.testing.cluster import Cluster
from raftkv.testing.fault_proxy import Links
from raftkv_cli.polling import wait_until

pytestmark = pytest.mark.usefixtures("own_logging")
PATIENCE_SECONDS = 60.0


@pytest.mark.long
def test_a_leader_that_is_cut_off_is_replaced(raftkv_cluster: Cluster) -> None:
    """Behind the cut nothing can be written nor surely read, and clients say so; on the other side all goes on, and is here after that."""
    old = raftkv_cluster.leader
    here = ReplicatedDict(old, "state")
    here["colour"] = "blue"
    raftkv_cluster.partition(old)
    new = raftkv_cluster.leader
    assert new is not old
    ReplicatedDict(new, "state").within(PATIENCE_SECONDS)["colour"] = "red"
    with pytest.raises(raftkv.RaftkvError):
        here.within(0.3).get("colour", consistent=True)
    assert here["colour"] == "blue"
    raftkv_cluster.heal()
    assert here.within(PATIENCE_SECONDS).get("colour", consistent=True) == "red"


@pytest.mark.long
def test_a_killed_leader_hands_nothing_over_and_keeps_its_disk(raftkv_cluster: Cluster) -> None:
    """Calls to the killed leader get no reply, and others continue. Acknowledged writes survive killing all nodes."""
    client = raftkv_cluster.client.within(PATIENCE_SECONDS)
    assert client.incr("sum") == 1
    leader = raftkv_cluster.leader
    raftkv_cluster.kill(leader)
    with pytest.raises(raftkv.Unavailable):
        leader.client.get("sum")
    assert client.incr("sum") == 2
    raftkv_cluster.kill(*raftkv_cluster.nodes)
    with pytest.raises(raftkv.Unavailable):
        client.within(0.3).get("sum")
    raftkv_cluster.restart(*raftkv_cluster.nodes)
    assert client.incr("sum") == 3


@pytest.mark.long
def test_a_paused_node_answers_when_it_goes_on(raftkv_cluster: Cluster) -> None:
    """Its connections stay open and its callers wait, while the others elect a new leader."""
    node = raftkv_cluster.leader
    with raftkv.connect(node.url, timeout=PATIENCE_SECONDS) as client:
        client.set("colour", "blue")
        raftkv_cluster.pause(node)
        answers: list[bytes | None] = []
        asking = threading.Thread(target=lambda: answers.append(client.get("colour")))
        asking.start()
        assert raftkv_cluster.leader is not node
        assert raftkv_cluster.client.within(PATIENCE_SECONDS).set("colour", "red")
        assert not answers
        raftkv_cluster.resume(node)
        asking.join(PATIENCE_SECONDS)
    assert answers == [b"red"]


@pytest.mark.long
def test_a_paused_node_may_be_closed(raftkv_cluster: Cluster) -> None:
    """It ends as any other does, by itself or with the program, and can be started again."""
    node = raftkv_cluster.leader
    raftkv_cluster.pause(node)
    node.close()  # which raises an error if the node does not end
    with pytest.raises(raftkv.Unavailable, match="is not running"):
        node.client.get("colour")
    node.start()
    raftkv_cluster.pause(node)


@pytest.mark.long
def test_a_running_node_restarts_gracefully(raftkv_cluster: Cluster) -> None:
    """A paused one too: what it was held up in does not keep it."""
    for node in raftkv_cluster.nodes:
        raftkv_cluster.pause(node)
        raftkv_cluster.restart(node)
        assert node.client.within(PATIENCE_SECONDS).incr("restarts")
    assert raftkv_cluster.client.get("restarts") == b"3"


@pytest.mark.long
def test_a_full_disk_moves_the_leadership_or_stops_writes(raftkv_cluster: Cluster) -> None:
    """While another node has space it leads, and writes go on. When none has, they are refused, and reads go on."""
    client = raftkv_cluster.client
    old = raftkv_cluster.leader
    raftkv_cluster.fill_disk(old)
    wait_until("another leader", lambda: raftkv_cluster.leader is not old, PATIENCE_SECONDS)
    assert client.within(PATIENCE_SECONDS).incr("sum") == 1
    raftkv_cluster.fill_disk(*raftkv_cluster.nodes)

    def refused() -> bool:
        try:
            client.within(0.5).set("colour", "blue")
        except raftkv.RaftkvError as error:
            return "disk" in str(error)
        return False

    wait_until("a refusal", refused, PATIENCE_SECONDS)
    assert client.within(PATIENCE_SECONDS).get("sum") == b"1"
    raftkv_cluster.free_disk(*raftkv_cluster.nodes)
    assert client.within(PATIENCE_SECONDS).set("colour", "red")


@pytest.mark.long
@pytest.mark.parametrize(("wrong", "expired"), [(1, False), (3, True)])
def test_time_is_what_a_majority_of_the_clocks_says(raftkv_cluster: Cluster, wrong: int, expired: bool) -> None:
    """One clock that is a day ahead expires nothing, whichever node leads next; all do."""
    raftkv_cluster.client.set("session", "alice", ex=3600)
    raftkv_cluster.kill(*raftkv_cluster.nodes)
    raftkv_cluster.skew_clock(86_400, *raftkv_cluster.nodes[:wrong])
    raftkv_cluster.restart(*raftkv_cluster.nodes)
    client = raftkv_cluster.client.within(PATIENCE_SECONDS)
    assert client.incr("writes") == 1
    assert client.get("session") == (None if expired else b"alice")


@pytest.mark.long
def test_a_step_moves_absolute_times_and_leaves_durations_alone(raftkv_cluster: Cluster) -> None:
    """Two of three wall clocks step by a day. TIME follows them at every node, and a lock outlives the next election."""
    client = raftkv_cluster.client.within(PATIENCE_SECONDS)
    client.set("lock", "alice", ex=3600)
    expiry = client.execute("EXPIRETIME", "lock")
    raftkv_cluster.skew_clock(86_400, *raftkv_cluster.nodes[1:])
    wait_until("the new offset", lambda: client.execute("EXPIRETIME", "lock") > expiry + 86_000, PATIENCE_SECONDS)
    for node in raftkv_cluster.nodes:
        wait_until("the new time", lambda node=node: int(node.client.execute("TIME")[0]) > expiry, PATIENCE_SECONDS)
    raftkv_cluster.kill(raftkv_cluster.leader)
    assert client.incr("writes") == 1
    assert 3000 < client.execute("TTL", "lock") <= 3600


@pytest.mark.long
def test_nothing_is_left_of_a_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No thread, no file; also when a node is still paused, and another one is dead."""
    monkeypatch.setattr(ephemeral_disk, "IN_MEMORY", tmp_path)
    monkeypatch.setattr(ephemeral_disk, "LEAST_BYTES", 0)
    before = set(threading.enumerate())
    with Cluster() as cluster:
        assert os.listdir(tmp_path)
        cluster.pause(cluster.nodes[0])
        cluster.kill(cluster.nodes[1])
    assert not os.listdir(tmp_path)
    assert not [thread for thread in set(threading.enumerate()) - before if not thread.name.startswith("raftkv-work")]


LEFT = """
import sys
from pathlib import Path
from raftkv.storage import ephemeral_disk
from raftkv.testing.cluster import Cluster
ephemeral_disk.IN_MEMORY, ephemeral_disk.LEAST_BYTES = Path(sys.argv[1]), 0
cluster = Cluster(2).start()
cluster.pause(cluster.nodes[0])
"""


@pytest.mark.long
def test_nothing_is_left_of_a_cluster_that_nobody_closes(tmp_path: Path) -> None:
    """A notebook may end without closing its cluster, whose files take up memory."""
    command = [sys.executable, "-c", LEFT, str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=True)
    assert "Traceback" not in ended.stderr
    assert not os.listdir(tmp_path)


FORKED = """
import os, sys, warnings
from raftkv.testing.cluster import Cluster
warnings.simplefilter("ignore")  # Python 3.12 and newer warn of every fork beside threads
with Cluster(1) as cluster:
    child = os.fork()
    if child == 0:
        sys.exit(7)
    sys.stdout.write(str(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])))
    cluster.kill(*cluster.nodes)
    cluster.restart(*cluster.nodes)
    sys.stdout.write(str(cluster.client.incr("sum")))
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only there a forked process can leave RocksDB as it is")
def test_a_forked_process_leaves_the_cluster_to_its_parent() -> None:
    """It may come to the end of the block, too."""
    ended = subprocess.run(
        [sys.executable, "-c", FORKED], capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False
    )
    assert (ended.returncode, ended.stdout) == (0, "71"), ended.stderr


def test_a_cluster_that_cannot_start_leaves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """A setting that is refused ends what had begun before."""
    ended: list[Links] = []
    leave = Links.__exit__

    def left(links: Links, *error: Any) -> None:
        leave(links, *error)
        ended.append(links)

    monkeypatch.setattr(Links, "__exit__", left)
    with pytest.raises(raftkv.InvalidSettings, match="unheard_of"), Cluster(unheard_of=1):
        pass
    assert len(ended) == 1


@pytest.mark.long
def test_a_cluster_that_runs_is_not_started_again(raftkv_cluster: Cluster) -> None:
    """A second start would leak the running nodes."""
    nodes = raftkv_cluster.nodes
    with pytest.raises(raftkv.InvalidRequest, match="already"), raftkv_cluster:
        pass
    assert raftkv_cluster.nodes == nodes
    assert raftkv_cluster.client.incr("sum") == 1


@pytest.mark.long
def test_a_node_of_another_cluster_is_refused(raftkv_cluster: Cluster) -> None:
    """What cannot be killed here is not said to have been."""
    with pytest.raises(raftkv.InvalidRequest, match="not a node of this cluster"):
        raftkv_cluster.kill(raftkv.Node(None))


def test_an_idle_asyncio_client_closes_its_sockets_with_its_event_loop(cluster):
    client = raftkv.connect_async(cluster.url)
    with warnings.catch_warnings(record=True) as errors:
        warnings.simplefilter("always", ResourceWarning)
        assert [asyncio.run(client.incr("runs")) for _ in range(2)] == [1, 2]
        client.close()
        gc.collect()
    assert [each.message for each in errors if "transport" in str(each.message).lower()] == []
