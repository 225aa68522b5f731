"""What the end of a with block, `owned` and `locked` say about a grant that was lost."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial

import pytest

import raftkv
from tests.coordination.conftest import revoke_holder, until

KINDS = [raftkv.Lock, partial(raftkv.Semaphore, slots=2), raftkv.Election]


def lose_in_block(held, client, before=repr, after=repr):
    with held:
        if isinstance(held, raftkv.Election):
            held.campaign()
        before(held)
        revoke_holder(client, held.name)
        after(held)


def unreachable(send):
    raise raftkv.Unavailable("no node answers")


@pytest.mark.parametrize("kind", KINDS)
def test_a_block_that_has_lost_its_grant_raises_and_releases_it(client, name, kind):
    held = kind(client, name)
    for _ in range(2):
        with pytest.raises(raftkv.LockLost):
            lose_in_block(held, client)


@pytest.mark.parametrize("kind", [raftkv.aio.Lock, raftkv.aio.Election])
def test_an_asyncio_block_that_has_lost_its_grant_raises(node, client, name, kind):
    async def work():
        async with kind(node, name) as held:
            if kind is raftkv.aio.Election:
                await held.campaign()
            revoke_holder(client, name)

    with pytest.raises(raftkv.LockLost):
        asyncio.run(work())


@pytest.mark.parametrize("use", [lambda held: held.lost, lambda held: held.transact(repr)])
def test_a_holder_that_deals_with_a_loss_leaves_only_that_block_quietly(client, name, use):
    lock = raftkv.Lock(client, name)
    lose_in_block(lock, client, before=use)
    with pytest.raises(raftkv.LockLost):
        lose_in_block(lock, client)


def test_reading_the_token_does_not_hide_a_loss(client, name):
    with pytest.raises(raftkv.LockLost):
        lose_in_block(raftkv.Lock(client, name), client, before=lambda held: held.token)


@pytest.mark.parametrize(
    ("kind", "look"), [(raftkv.Lock, "locked"), (raftkv.Lock, "owned"), (raftkv.Election, "leader")]
)
def test_what_another_thread_has_seen_does_not_hide_a_loss(client, name, kind, look):
    def look_elsewhere(held):
        held._latest.until_s = 0
        with ThreadPoolExecutor(1) as pool:
            pool.submit(copy_context().run, getattr(held, look))

    with pytest.raises(raftkv.LockLost):
        lose_in_block(kind(client, name), client, after=look_elsewhere)


def test_another_thread_that_takes_the_event_does_not_hide_a_loss(client, name):
    def look_elsewhere(held):
        pool.submit(copy_context().run, lambda: held.lost.is_set()).result()

    with ThreadPoolExecutor(1) as pool:
        look_elsewhere(lock := raftkv.Lock(client, name))
        with pytest.raises(raftkv.LockLost):
            lose_in_block(lock, client, after=look_elsewhere)


def test_the_event_may_be_taken_before_the_block(client, name):
    lock = raftkv.Lock(client, name)
    lost = lock.lost
    lose_in_block(lock, client)
    assert lost.is_set()


@pytest.mark.parametrize("look", [lambda held: held.leader(), lambda held: held.observe().close()])
def test_a_leader_that_has_seen_its_loss_leaves_quietly(client, name, look):
    election = raftkv.Election(client, name)
    lose_in_block(election, client, after=look)
    assert election.lost.is_set()


def test_the_blocks_own_exception_is_kept(client, name):
    with pytest.raises(KeyError):
        lose_in_block(raftkv.Lock(client, name), client, after=lambda held: {}["missing"])


def test_without_an_answer_to_the_release_the_local_deadline_decides(client, name, intercept):
    intercept("RAFTKV.LOCK.RELEASE", unreachable)
    with raftkv.Lock(client, name):
        pass
    with pytest.raises(raftkv.LockLost), raftkv.Lock(client, name) as lock:
        lock._latest.lost.deadline_s = 0


def test_a_release_that_the_cluster_confirms_outranks_the_local_deadline(client, name):
    """A lease does not run out during an outage."""
    with raftkv.Lock(client, name) as lock:
        lock._latest.lost.deadline_s = 0
    assert lock.lost.is_set()


def test_locked_means_that_anybody_holds_all_slots(client, name):
    onlooker, contender, first, second = (raftkv.Semaphore(client, name, 2) for _ in range(4))
    with first:
        assert (onlooker.locked(), first.owned()) == (False, True)
        with second:
            assert not contender.acquire(blocking=False)
            assert (onlooker.locked(), onlooker.owned()) == (True, False)
            assert (contender.locked(), contender.owned()) == (True, False)
            assert (first.locked(), first.owned()) == (True, True)
    assert not first.owned()


@pytest.mark.parametrize("has_successor", [False, True])
def test_locked_raises_for_a_former_holder_until_it_releases(client, name, has_successor):
    with raftkv.Lock(client, name) as lock:
        revoke_holder(client, name)
        successor = raftkv.Lock(client, name)
        assert not has_successor or successor.acquire()
        with pytest.raises(raftkv.LockLost):
            lock.locked()
        assert lock.lost.is_set()
    assert lock.locked() is has_successor
    if has_successor:
        successor.release()


@pytest.mark.long
def test_a_holder_that_no_longer_owns_its_lock_may_skip_the_release(client, name):
    lock = raftkv.Lock(client, name, ttl=2)
    lock.acquire()
    revoke_holder(client, name)
    until("the loss", lambda: not lock.owned())
    with lock:
        assert lock.owned()
    assert not lock.owned()
