"""Every kind of waiter goes on or fails with a reason when its cluster is wiped or goes back to an earlier state."""

import shutil
from concurrent.futures import wait
from contextlib import ExitStack, contextmanager

import pytest

import raftkv
from raftkv.coordination import Leader, backend
from raftkv.net.loopback import HOST, Ports
from tests.backup.restored_nodes import address, restored, run
from tests.coordination.conftest import DEADLINE_S, queue_of, until
from tests.objects.conftest import node_at

pytestmark = pytest.mark.usefixtures("own_logging")


@pytest.fixture(autouse=True)
def short_polls(monkeypatch):
    """Waiters ask again soon."""
    monkeypatch.setattr(backend, "POLL_S", 0.2)


@pytest.fixture
def found(threads):
    """Return a function that runs two nodes, always with the same settings and so with the same cluster id."""
    ports = Ports.free(2)
    peers = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(ports.peer)}

    @contextmanager
    def running(directory):
        nodes = [
            node_at(directory and directory / name, name=name, client=f"{HOST}:{port}", peer=peers[name], cluster=peers)
            for name, port in zip(peers, ports.client, strict=True)
        ]
        try:
            list(threads.map(raftkv.Node.start, nodes))
            yield nodes[0]
        finally:
            list(threads.map(raftkv.Node.close, nodes))

    return running


def successor(node, directory):
    """Return a node with the addresses of `node`."""
    return node_at(directory, client=address(node), peer=str(node._settings.peer))


class Waiters:
    """One waiter of each kind, behind a holder and a leader of the same client."""

    def __init__(self, client, threads):
        self.holder, self.leader = raftkv.Lock(client, "l", ttl=1.5), raftkv.Election(client, "e", ttl=1.5)
        assert self.holder.acquire()
        assert self.leader.campaign("old")
        self.lock, registry = raftkv.Lock(client, "l", ttl=1.5), raftkv.Registry(client)
        for _ in range(5):
            registry.put("before", b"")
        leaders, stored = self.leader.observe(reconnect_timeout=None), raftkv.ReplicatedDict(client, "d")
        assert next(leaders).value == b"old"
        changes = stored.watch(reconnect_timeout=None)
        stored["k"] = 1
        assert next(changes).value == 1
        task = raftkv.Tasks(client).task(name="never")(lambda: None)
        calls = {
            "lock": self.lock.acquire,
            "observer": leaders.__next__,
            "barrier": raftkv.Barrier(client, "b", 2, ttl=1.5).wait,
            "watch": registry.watch("k", reconnect_timeout=None).__next__,
            "dict": changes.__next__,
            "queue": lambda: raftkv.ReplicatedQueue(client, "q").get(3600),
            "result": task.enqueue().result,
        }
        self.futures = {name: threads.submit(call) for name, call in calls.items()}
        until("the waiters", lambda: b"blocked_clients:7" in client.execute("INFO", "clients"))

    def outcomes(self):
        """Wait for all, and return the result or the type of the error of each."""
        assert not wait(self.futures.values(), DEADLINE_S).not_done, self.futures
        return {name: type(one.exception()) if one.exception() else one.result() for name, one in self.futures.items()}


GOING_ON = {
    "lock": True,
    "observer": None,
    "barrier": True,
    "watch": raftkv.HistoryCompacted,
    "dict": raftkv.ChangesMissed,
    "result": raftkv.UnknownTask,
}


def going_on(waiters):
    """Return the outcomes without that of the queue, whose pop may be uncertain."""
    outcomes = waiters.outcomes()
    assert outcomes.pop("queue") in ("item", raftkv.Uncertain)
    assert waiters.holder.lost.wait(DEADLINE_S)
    return outcomes


@pytest.mark.long
def test_waiters_fail_when_a_durable_cluster_is_wiped(tmp_path, threads, found):
    """Their client refuses the new cluster, and that is no outage to wait out."""
    with ExitStack() as stack:
        with found(tmp_path / "old") as old:
            waiters = Waiters(stack.enter_context(raftkv.connect(old.url, timeout=2)), threads)
        with found(tmp_path / "new"):
            assert set(waiters.outcomes().values()) <= {raftkv.Unavailable, raftkv.Uncertain}
    assert [one.exception() for one in waiters.futures.values() if "created again" not in str(one.exception())] == []


@pytest.mark.long
def test_waiters_go_on_when_an_ephemeral_cluster_restarts(threads, found):
    """Others take the same lease ids at once, and pass the watch's revision."""
    with ExitStack() as stack:
        with found(None) as old:
            waiters = Waiters(stack.enter_context(raftkv.connect(old.url, timeout=5)), threads)
        with found(None) as new:
            for number in range(10):
                new.client.execute("RAFTKV.LEASE.GRANT", 60_000)
                new.client.execute("RAFTKV.REGISTRY.PUT", f"other{number}", "")
            raftkv.ReplicatedQueue(new, "q").put("item")
            assert raftkv.Barrier(new, "b", 2).wait(DEADLINE_S)
            assert going_on(waiters) == GOING_ON
            waiters.holder.release()
            assert queue_of(new.client, "l") == (1, 0)


@pytest.mark.long
@pytest.mark.parametrize("way", ["backup", "copy"])
def test_waiters_go_on_when_the_cluster_goes_back(tmp_path, threads, way):
    """A restored backup skips numbers, and a copy of the directory issues them again."""
    with node_at(tmp_path / "old") as first:
        first.client.set("k", "v")
        run("create", tmp_path / "backup", "--server", address(first))
    shutil.copytree(tmp_path / "old", tmp_path / "copy")
    with successor(first, tmp_path / "old") as old, raftkv.connect(old.url, timeout=1) as client:
        waiters = Waiters(client, threads)
        old.close()
        if way == "backup":
            new = restored(tmp_path / "backup", tmp_path / "new", client=address(old))
        else:
            new = successor(old, tmp_path / "copy")
        with new:
            until("the lock", waiters.futures["lock"].done)
            until("the watch", waiters.futures["watch"].done)
            raftkv.ReplicatedQueue(new, "q").put("item")
            assert raftkv.Barrier(new, "b", 2).wait(DEADLINE_S)
            assert going_on(waiters) == GOING_ON


def test_a_watch_from_a_revision_that_was_never_issued_fails(client, name):
    """It would skip the events up to that revision. It does not recover when the cluster gets there."""
    registry = raftkv.Registry(client)
    with registry.watch(name, since=registry.put(name, b"") + 1) as watch:
        for _ in range(2):
            with pytest.raises(raftkv.HistoryCompacted):
                watch.get(DEADLINE_S)
            registry.put(name, b"")


@pytest.mark.long
def test_a_lease_of_a_wiped_embedded_node_is_not_taken_for_its_namesake(tmp_path):
    """The node has a new client, which accepts the new cluster."""
    with node_at(tmp_path / "data") as node:
        election = raftkv.Election(node, "e", ttl=3600)
        assert election.campaign("old")
        node.close()
        shutil.rmtree(tmp_path / "data")
        node.start()
        with raftkv.Election(node, "e") as other:
            assert other.campaign("new")
            assert other.token == election.token
            election.resign()
            assert election.lost.is_set()
            assert other.leader() == Leader(b"new", other.token)
