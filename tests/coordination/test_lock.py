"""Locks, semaphores, elections and barriers."""

import threading

import pytest

import raftkv
from raftkv.coordination import Leader
from raftkv.testing import Cluster
from tests.coordination.conftest import DEADLINE_S, queue_of, revoke_holder, until
from tests.objects.conftest import node_at


@pytest.mark.long
@pytest.mark.parametrize("shared", [False, True])
def test_waiters_are_served_in_order_with_growing_tokens(node, name, threads, shared):
    """This also holds for threads that share one object, and for more waiters than pooled connections."""
    with raftkv.connect(node.url, max_connections=1) as client:
        lock, served = raftkv.Lock(client, name), []

        def work(number):
            with lock if shared else raftkv.Lock(client, name) as held:
                served.append((held.token, number))

        with lock:
            waiting = []
            for number in range(4):
                waiting.append(threads.submit(work, number))
                until("the request", lambda: queue_of(client, name) == (1, len(waiting)))
        assert [one.result(DEADLINE_S) for one in waiting] == [None] * 4
        assert served == sorted(served)
        assert [number for _, number in served] == [0, 1, 2, 3]
        assert queue_of(client, name) == (0, 0)


def test_it_behaves_as_a_threading_lock(client, name, threads):
    """It is not reentrant, any thread may release it, and a failed attempt leaves the queue."""
    lock = raftkv.Lock(client, name)
    assert lock.token == 0
    assert lock.acquire(blocking=False)
    assert lock.locked()
    assert not lock.acquire(blocking=False)
    assert not lock.acquire(timeout=0.02)
    assert queue_of(client, name) == (1, 0)
    threads.submit(lock.release).result(DEADLINE_S)
    assert not lock.locked()
    assert not lock.lost.is_set()
    with pytest.raises(RuntimeError):
        lock.release()


@pytest.mark.long
def test_handoffs_reuse_a_lease_which_is_revoked_once_idle(client, name, intercept):
    """Separate objects share the spare."""
    granted = []
    intercept("RAFTKV.LEASE.GRANT", lambda send: granted.append(send()) or granted[-1])
    for _ in range(5):
        with raftkv.Lock(client, name, ttl=3600):
            pass
    assert len(granted) == 1
    until("the revocation", lambda: client.execute("RAFTKV.LEASE.TTL", granted[0]) is None)


def test_a_stale_token_writes_nothing(client, name):
    """The holder learns of the loss from the transaction, and its release does not affect the next holder."""
    successor = raftkv.Lock(client, name)
    with raftkv.Lock(client, name, ttl=3600) as lock:
        with lock.transaction() as t:
            t.set(name, "first").get(name)
        assert t.results == [True, b"first"]
        revoke_holder(client, name)
        assert successor.acquire()
        assert successor.token > lock.token
        with pytest.raises(raftkv.LockLost), lock.transaction() as t:
            t.set(name, "stale")
        assert lock.lost.is_set()
    assert client.get(name) == b"first"
    assert queue_of(client, name) == (1, 0)
    successor.release()
    with pytest.raises(raftkv.LockLost), successor.transaction():
        pass


def test_an_immediate_write_is_refused_because_it_is_not_fenced(client, name):
    """Reads are allowed."""
    with raftkv.Lock(client, name) as lock, lock.transaction(name) as t:
        assert t.now.get(name) is None
        with pytest.raises(raftkv.InvalidRequest):
            t.now.set(name, "unfenced")


def test_a_thread_never_gets_the_token_of_its_successor(client, name, threads):
    """The cluster grants the lock to a second thread of the same object, which waits for the first to release."""
    with raftkv.Lock(client, name) as lock:
        first, second = lock.token, threads.submit(lambda: lock.acquire() and (lock.token, lock.lost))
        until("the request", lambda: queue_of(client, name) == (1, 1))
        revoke_holder(client, name)
        with pytest.raises(TimeoutError):
            second.result(0.1)
        with pytest.raises(raftkv.LockLost), lock.transaction() as t:
            t.set(name, "stale")
    token, lost = second.result(DEADLINE_S)
    assert token > first == lock.token
    assert not lost.is_set()
    lock.release()


@pytest.mark.parametrize(("error", "raised"), [(raftkv.Uncertain, raftkv.Unavailable), (KeyboardInterrupt,) * 2])
def test_a_request_whose_reply_is_lost_leaves_no_ticket(client, name, intercept, error, raised):
    """Other locks of the client are not affected."""

    def lose_reply(send):
        send()
        raise error

    with raftkv.Lock(client, name + "other") as other:
        intercept("RAFTKV.LOCK.ACQUIRE", lose_reply)
        with pytest.raises(raised):
            raftkv.Lock(client, name).acquire()
        assert queue_of(client, name) == (0, 0)
        assert not other.lost.is_set()


def test_a_release_that_fails_is_finished_in_the_background(client, name, intercept):
    """The lock does not stay taken for its TTL."""

    def refuse(send):
        raise raftkv.Unavailable

    intercept("RAFTKV.LOCK.RELEASE", refuse)
    with raftkv.Lock(client, name, ttl=3600):
        pass
    until("the release", lambda: queue_of(client, name) == (0, 0))


def test_a_waiter_whose_lease_ends_queues_again(client, name, threads, intercept):
    """Its caller sees only a longer wait."""
    with raftkv.Lock(client, name):
        granted = []
        intercept("RAFTKV.LEASE.GRANT", lambda send: granted.append(send()) or granted[-1])
        waiter = raftkv.Lock(client, name)
        acquired = threads.submit(waiter.acquire)
        until("the request", lambda: queue_of(client, name) == (1, 1))
        client.execute("RAFTKV.LEASE.REVOKE", granted[0])
        until("the second request", lambda: queue_of(client, name) == (1, 1))
    assert acquired.result(DEADLINE_S)
    assert not waiter.lost.is_set()


@pytest.mark.long
def test_closing_the_client_ends_a_wait(node, client, name, threads):
    """The waiter does not take it for an outage."""
    with raftkv.Lock(node, name):
        acquired = threads.submit(raftkv.Lock(client, name).acquire)
        until("the request", lambda: queue_of(client, name) == (1, 1))
        client.close()
        with pytest.raises(raftkv.Unavailable):
            acquired.result(DEADLINE_S)


def test_stopping_the_embedded_node_ends_a_wait(own_logging, threads):
    """Otherwise the thread would keep the program from ending."""
    with node_at(None) as node, raftkv.Lock(node, "l"):
        acquired = threads.submit(raftkv.Lock(node, "l").acquire)
        until("the request", lambda: queue_of(node.client, "l") == (1, 1))
        node.close()
        with pytest.raises(raftkv.Unavailable):
            acquired.result(DEADLINE_S)


@pytest.mark.long
def test_an_outage_costs_neither_the_token_nor_the_place_in_the_queue(own_logging, threads):
    """A fenced commit that gets no reply is uncertain, not lost, although `lost` is set meanwhile."""
    with Cluster() as cluster:
        client = cluster.client
        lock, waiter = raftkv.Lock(client, "l", ttl=3), raftkv.Lock(client, "l", ttl=3)
        lock.acquire()
        acquired = threads.submit(waiter.acquire)
        until("the request", lambda: queue_of(client, "l") == (1, 1))
        followers = [node for node in cluster.nodes if node is not cluster.leader]
        cluster.pause(*followers)
        with pytest.raises((raftkv.Uncertain, raftkv.Unavailable)), lock.transaction(timeout=1) as t:
            t.set("k", "v")
        assert lock.lost.wait(DEADLINE_S)
        cluster.resume(*followers)
        with lock.transaction(timeout=DEADLINE_S) as t:
            t.set("k", "w")
        lock.release()
        assert acquired.result(DEADLINE_S)
        assert waiter.token == lock.token + 1
        assert not waiter.lost.is_set()
        waiter.release()


def test_each_thread_of_a_semaphore_has_its_own_token(client, name, threads):
    """Two of two slots are taken through one object, and a different number of slots is refused."""
    semaphore, inside = raftkv.Semaphore(client, name, 2), threading.Barrier(3, timeout=DEADLINE_S)

    def work():
        with semaphore:
            inside.wait()
            token = semaphore.token
            inside.wait()
            return token

    tokens = [threads.submit(work) for _ in range(2)]
    inside.wait()
    assert not raftkv.Semaphore(client, name, 2).acquire(blocking=False)
    with pytest.raises(raftkv.ReplyError):
        raftkv.Semaphore(client, name, 3).acquire()
    inside.wait()
    assert len({token.result(DEADLINE_S) for token in tokens}) == 2
    assert queue_of(client, name) == (0, 0)


def test_a_helper_of_a_stale_holder_cannot_borrow_the_token_of_another(client, name, threads):
    """A thread that did not acquire the shared semaphore itself needs all its grants."""
    semaphore = raftkv.Semaphore(client, name, 2)

    def write():
        with semaphore.transaction() as t:
            t.incr(name)
        return t.results

    with semaphore, semaphore:
        assert threads.submit(write).result(DEADLINE_S) == [1]
        revoke_holder(client, name)
        with pytest.raises(raftkv.LockLost):
            threads.submit(write).result(DEADLINE_S)
        assert not semaphore.lost.is_set()
        assert write() == [2]


def test_observers_see_each_leader(client, name, threads):
    """A deposed leader can campaign again without resigning."""
    first, second = raftkv.Election(client, name, ttl=1), raftkv.Election(client, name)
    with first, first.observe() as leaders:
        assert next(leaders) is None is first.leader()
        assert first.campaign("a")
        assert not second.campaign("b", timeout=0)
        assert next(leaders) == Leader(b"a", first.token) == second.leader()
        elected = threads.submit(second.campaign, b"b")
        until("the campaign", lambda: queue_of(client, name) == (1, 1))
        revoke_holder(client, name)
        assert elected.result(DEADLINE_S)
        assert next(leaders) == Leader(b"b", second.token)
        assert first.lost.wait(DEADLINE_S)
        second.resign()
        assert next(leaders) is None
        assert first.campaign("a")
        assert not first.lost.is_set()
    assert first.leader() is None


def test_a_leader_that_campaigns_again_stays_the_leader(client, name):
    """It does not wait for itself."""
    with raftkv.Election(client, name) as election:
        assert election.campaign("a")
        token = election.token
        assert election.campaign("a", timeout=0)
        assert election.leader() == Leader(b"a", token)


@pytest.mark.long
def test_a_barrier_releases_full_groups_only(client, name, threads):
    """Of seven parties, two groups of three pass. The last one passes with later arrivals, and no key is left."""
    barrier, registry = raftkv.Barrier(client, name, 3), raftkv.Registry(client)
    assert not barrier.wait(timeout=0)
    parties = [threads.submit(barrier.wait) for _ in range(7)]
    until("two groups", lambda: sum(party.done() for party in parties) >= 6)
    until("the last party", lambda: [e for e in registry.range("raftkv/barriers/") if "/party/" in e.key])
    with pytest.raises(raftkv.InvalidRequest):
        raftkv.Barrier(client, name, 2).wait()
    assert not barrier.wait(timeout=0.02)
    assert sum(party.done() for party in parties) == 6
    parties += [threads.submit(barrier.wait) for _ in range(2)]
    assert all(party.result(DEADLINE_S) for party in parties)
    assert registry.range("raftkv/barriers/") == []


def test_a_party_whose_lease_ends_arrives_again(client, name, threads):
    """The deletion of its key is not mistaken for a release."""
    barrier, registry = raftkv.Barrier(client, name, 2), raftkv.Registry(client)

    def leases():
        return [entry.lease for entry in registry.range("raftkv/barriers/") if "/party/" in entry.key]

    party = threads.submit(barrier.wait)
    client.execute("RAFTKV.LEASE.REVOKE", *until("the arrival", leases))
    until("the second arrival", leases)
    assert not party.done()
    assert barrier.wait()
    assert party.result(DEADLINE_S)
