"""The coordination classes for asyncio."""

import asyncio

import pytest

import raftkv
from raftkv import aio
from tests.coordination.conftest import queue_of, revoke_holder, until
from tests.coordination.event_loop import run


@pytest.mark.parametrize("kind", ["client", "node", "url"])
def test_leases_and_watches(node, name, kind):
    """A watch starts before a later put, survives a cancelled wait, and ends when it is closed."""

    async def main():
        async with raftkv.connect_async(node.url) as client:
            source = {"client": client, "node": node, "url": node.url}[kind]
            registry = aio.Registry(source)
            watch = registry.watch(name)
            async with aio.Lease(source, ttl=30) as lease:
                revision = await registry.put(name, "v", lease=lease)
                assert (await anext(watch)).revision == revision == (await registry.range(name)).revision
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(anext(watch), 0.02)
            assert await lease.lost.wait()
            assert (await watch.get()).kind == "delete"
            asyncio.get_running_loop().call_later(0.02, watch.close)
            assert [event async for event in watch] == []

    run(main())


def test_a_cancelled_acquire_leaves_no_ticket(node, client, name):
    """The request is gone even though the event loop ends right afterwards."""

    async def main():
        waiter = asyncio.create_task(aio.Lock(node.url, name, ttl=3600).acquire())
        await asyncio.to_thread(until, "the request", lambda: queue_of(client, name) == (1, 1))
        waiter.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiter

    with raftkv.Lock(client, name):
        run(main())
        assert queue_of(client, name) == (1, 0)


def test_a_lease_is_revoked_when_the_loop_cancels_all_tasks(node, client):
    """The task that renews it is cancelled first."""

    async def main():
        async with aio.Lease(node.url, ttl=3600) as lease:
            await asyncio.sleep(0)
            [keeper] = [task for task in asyncio.all_tasks() if task.get_name() == "raftkv-leases"]
            keeper.cancel()
            await lease.lost.wait()
        return lease.id

    assert client.execute("RAFTKV.LEASE.TTL", run(main())) is None


@pytest.mark.long
def test_tasks_exclude_each_other_and_a_stale_token_writes_nothing(node, client, name):
    """One object serves several tasks, and then another event loop."""
    lock = aio.Lock(node.url, name, ttl=2)

    async def increment():
        async with lock, lock.transaction() as t:
            t.set(name, int(await t.now.get(name) or 0) + 1)

    async def contend():
        await asyncio.gather(*(increment() for _ in range(10)))

    async def lose():
        async with lock:
            revoke_holder(client, name)
            await lock.lost.wait()
            with pytest.raises(raftkv.LockLost):
                async with lock.transaction() as t:
                    t.delete(name)

    run(contend())
    run(lose())
    assert client.get(name) == b"10"


@pytest.mark.long
def test_elections_semaphores_and_barriers(node, name):
    """The two holders of a semaphore meet at a barrier, and an observer sees a leader come."""

    async def meet(semaphore):
        async with semaphore:
            assert await aio.Barrier(node, name, 2).wait()
            return semaphore.token

    async def main():
        semaphore = aio.Semaphore(node, name, 2)
        assert len(set(await asyncio.gather(*(meet(semaphore) for _ in range(4))))) == 4
        async with aio.Election(node, name) as election, election.observe() as leaders:
            assert await anext(leaders) is None
            assert await election.campaign("me")
            assert (await anext(leaders)).value == b"me"
        assert await election.leader() is None

    run(main())
