"""Leases: renewal, the local deadline, outages and forks."""

import os
import threading
from contextlib import ExitStack

import pytest

import raftkv
from raftkv.coordination import keeper, lost
from raftkv.testing import Cluster
from tests.coordination.conftest import DEADLINE_S, until


@pytest.mark.parametrize("kind", ["client", "text client", "node", "url"])
def test_keys_end_with_their_lease(node, client, name, kind):
    """Every kind of source works, and leaving the block deletes the lease's keys."""
    with raftkv.connect(node.url, decode_responses=True) as text:
        source = {"client": client, "text client": text, "node": node, "url": node.url}[kind]
        registry = raftkv.Registry(source)
        with raftkv.Lease(source, ttl=30) as lease:
            revision = registry.put(name, "é", lease=lease)
            assert registry.get(name) == raftkv.coordination.Entry(name, "é".encode(), revision, revision, 1, lease.id)
            assert not lease.lost.is_set()
        assert registry.get(name) is None
        assert lease.lost.is_set()
        assert lease.gone.is_set()
        assert lease.remaining == 0
        with pytest.raises(raftkv.LeaseExpired):
            registry.put(name, b"", lease=lease)


@pytest.mark.long
def test_one_thread_renews_many_leases_while_the_pool_is_exhausted(node, monkeypatch):
    """They outlive an unrenewed lease that was granted after them, and the thread ends with the last one."""
    monkeypatch.setattr(keeper, "_BATCH", 16)
    monkeypatch.setattr(keeper, "_SMALL_BATCH", 8)
    before = set(threading.enumerate())
    with raftkv.connect(node.url, max_connections=1) as client, ExitStack() as stack:
        leases = [stack.enter_context(raftkv.Lease(client, ttl=1)) for _ in range(50)]
        [thread] = [one for one in set(threading.enumerate()) - before if one.name == "raftkv-leases"]
        unrenewed = client.execute("RAFTKV.LEASE.GRANT", 1100)
        with client.transaction():
            until("the expiry", lambda: node.client.execute("RAFTKV.LEASE.TTL", unrenewed) is None)
        assert all(client.execute("RAFTKV.LEASE.TTL", lease.id) for lease in leases)
    thread.join(DEADLINE_S)
    assert not thread.is_alive()


def test_batches_are_small_until_a_lease_is_late(client, monkeypatch):
    """So that renewals neither delay other writes nor fall behind on a slow cluster."""
    monkeypatch.setattr(keeper, "_SMALL_BATCH", 2)
    with ExitStack() as stack:
        [first, *_] = [stack.enter_context(raftkv.Lease(client, ttl=600))._kept for _ in range(5)]
        granted_s, sizes = keeper.monotonic(), []
        with keeper._lock, monkeypatch.context() as patch:
            for passed_s in (210, 310):
                patch.setattr(keeper, "monotonic", lambda passed_s=passed_s: granted_s + passed_s)
                sizes.append(len(first._keeper._plan()))
    assert sizes == [2, 5]


def test_a_lease_counts_from_when_its_grant_was_sent(client, intercept):
    """A reply that is slow to arrive does not move the deadline."""
    applied = []

    def slow(send):
        reply = send()
        applied.append(keeper.monotonic())
        threading.Event().wait(0.05)
        return reply

    intercept("RAFTKV.LEASE.GRANT", slow)
    with raftkv.Lease(client, ttl=3) as lease:
        assert lease.lost.deadline_s < applied[0] + 3 * keeper._TRUSTED


def test_a_deadline_that_has_passed_cannot_be_postponed(monkeypatch):
    """The event is set even if nobody looked at it between the deadline and a late renewal."""
    now = [0]
    monkeypatch.setattr(lost, "monotonic", lambda: now[0])
    event = lost.LostEvent()
    event.postpone(5)
    now[0] = 4
    event.postpone(9)
    assert not event.wait(0)
    now[0] = 9
    event.postpone(14)
    assert event.is_set()


def test_a_renewal_reports_a_revoked_lease(client):
    """The lease is gone, and the object can be granted again."""
    with raftkv.Lease(client, ttl=0.5) as lease:
        first = lease.id
        client.execute("RAFTKV.LEASE.REVOKE", first)
        assert lease.gone.wait(DEADLINE_S)
        assert lease.lost.is_set()
        lease.grant()
        assert lease.id > first
        assert not lease.gone.is_set()


@pytest.mark.long
def test_an_outage_sets_lost_but_the_lease_survives(own_logging):
    """`lost` is set while the renewal hangs. The renewals go on, and find the lease alive."""
    with Cluster() as cluster, raftkv.Lease(cluster.client, ttl=3) as lease:
        cluster.pause(*cluster.nodes)
        assert lease.lost.wait(DEADLINE_S)
        assert lease.remaining == 0
        assert not lease.gone.is_set()
        cluster.resume(*cluster.nodes)
        until("a renewal", lambda: lease.remaining or lease.gone.is_set())
        assert lease.lost.is_set()
        assert not lease.gone.is_set()


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_child_leaves_its_parents_leases_and_locks_alone(client, name):
    """Leaving the inherited blocks releases nothing, and the child's own requests use leases of its own."""
    with raftkv.Lock(client, name + "spare"):
        pass
    with ExitStack() as stack:
        lease, lock = stack.enter_context(raftkv.Lease(client)), stack.enter_context(raftkv.Lock(client, name))
        with raftkv.Lock(client, name + "spare") as used:
            spare = used._grants[used._latest].id
        if (child := os.fork()) == 0:
            code = 1
            try:
                stack.close()
                with raftkv.Lock(client, name + "child") as own:
                    code = int(own._grants[own._latest].id <= spare or lock.acquire(blocking=False))
            finally:
                os._exit(code)
        assert os.waitpid(child, 0)[1] == 0
        assert client.execute("RAFTKV.LEASE.TTL", lease.id)
        assert client.execute("RAFTKV.LOCK.CHECK", name, lock.token) == b"OK"


@pytest.mark.parametrize(
    "call",
    [
        lambda client: raftkv.Lease(client, ttl=0),
        lambda client: raftkv.Lease(client, ttl=float("nan")),
        lambda client: raftkv.Lease(client, ttl="5"),
        lambda client: raftkv.Lease("localhost:7001"),
        lambda client: raftkv.Lease(None),
        lambda client: raftkv.aio.Lease(client),
        lambda client: raftkv.Lock(client, ""),
        lambda client: raftkv.Lock(client, "a").acquire(5),
        lambda client: raftkv.Lock(client, "a").acquire(timeout=-2),
        lambda client: raftkv.Lock(client, "a").acquire(False, 1),
        lambda client: raftkv.Semaphore(client, "a", 0),
        lambda client: raftkv.Barrier(client, "a", 1001),
        lambda client: raftkv.Registry(client).watch(reconnect_timeout=0),
    ],
)
def test_bad_arguments_are_rejected(client, call):
    """The error is also a ValueError."""
    with pytest.raises(raftkv.InvalidSettings):
        call(client)
