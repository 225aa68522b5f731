"""Many transactions of one process share few connections, and queue for an item that they compete for."""

import asyncio
import math
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

import raftkv
from raftkv import ReplicatedCounter, ReplicatedDict, ReplicatedQueue, aio
from raftkv.client import item_queues
from raftkv.client.item_queues import _all_queues
from tests.objects.transactions.conftest import elsewhere
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def no_evictions(monkeypatch):
    """On a busy machine, any function can stall."""
    monkeypatch.setattr(item_queues, "MAX_STALL_S", DEADLINE_SECONDS)


def in_threads(count, call):
    with ThreadPoolExecutor(count) as pool:
        return [*pool.map(call, range(count))]


def connections_so_far(client):
    return int(client.execute("INFO", "stats").split(b"total_connections_received:")[1].split()[0])


def test_open_transactions_leave_the_connections_to_other_calls(node, client):
    before, all_are_open = connections_so_far(client), threading.Barrier(40, timeout=DEADLINE_SECONDS)
    with raftkv.connect(node.url, max_connections=2, timeout=DEADLINE_SECONDS) as shared:
        carts = ReplicatedDict(shared, "carts")

        def buy(t, user):
            total = carts.using(t).get(user, 0)
            all_are_open.wait()
            carts.using(t)[user] = total + shared.incr("price")

        in_threads(40, lambda user: shared.transact(lambda t: buy(t, user), "unchanged"))
        assert sorted(carts.values()) == [*range(1, 41)]
    assert connections_so_far(client) - before <= 2


def test_200_asyncio_transactions_with_a_plain_call_all_commit(node, client):
    async def main():
        async with raftkv.connect_async(node.url, timeout=DEADLINE_SECONDS) as shared:
            carts, all_are_open = aio.ReplicatedDict(shared, "carts"), asyncio.Barrier(200)

            async def buy(t, user):
                total = await carts.using(t).get(user, 0)
                await all_are_open.wait()
                await carts.using(t).set(user, total + await shared.incr("price"))

            await asyncio.gather(*[shared.transact(lambda t, user=user: buy(t, user)) for user in range(200)])
            assert sorted(await carts.values()) == [*range(1, 201)]

    before = connections_so_far(client)
    asyncio.run(main())
    assert connections_so_far(client) - before <= 16


def test_an_open_transaction_commits_after_its_client_was_closed(node, client):
    with client.transaction() as t:
        ReplicatedCounter(client, "n").using(t).add()
        client.close()
    assert node.client.get("n") == b"1"
    with pytest.raises(raftkv.Unavailable), client.transaction():
        pass


def from_a_counter(client, t):
    return ReplicatedCounter(client, "n").using(t).add()


def from_a_queue(client, t):
    return ReplicatedQueue(client, "numbers").using(t).get()


def from_a_watched_key(client, t):
    t.set("n", number := int(t.now.get("n") or 0) + 1)
    return number


@pytest.mark.usefixtures("no_evictions")
@pytest.mark.parametrize(("draw", "watch"), [(from_a_counter, ()), (from_a_queue, ()), (from_a_watched_key, ("n",))])
def test_threads_on_one_item_need_at_most_two_runs_on_average(client, draw, watch):
    orders, runs = ReplicatedDict(client, "orders"), []
    client.rpush("numbers", *range(1, 49))

    def order(t):
        runs.append(t)
        orders.using(t).setdefault(draw(client, t), "new")

    in_threads(16, lambda _: [client.transact(order, *watch) for _ in range(3)])
    assert sorted(orders) == [*range(1, 49)]
    assert len(runs) <= 2 * 48
    assert not _all_queues()


@pytest.mark.usefixtures("no_evictions")
def test_asyncio_tasks_on_one_item_need_at_most_two_runs_on_average(node, client):
    runs = []

    async def draw(t):
        runs.append(t)
        return await aio.ReplicatedCounter(node, "n").using(t).add()

    async def main():
        return await asyncio.gather(*[node.async_client.transact(draw, timeout=DEADLINE_SECONDS) for _ in range(50)])

    assert sorted(asyncio.run(main())) == [*range(1, 51)]
    assert len(runs) <= 2 * 50


@pytest.mark.parametrize(("draw", "watch"), [(from_a_counter, ()), (from_a_watched_key, ("n",))])
def test_a_rerun_may_wait_for_a_thread_that_needs_its_item(client, draw, watch):
    """The same happens if the function takes a lock, whose holder calls `transact`."""
    runs = []

    def other_call():
        return client.transact(lambda t: draw(client, t), *watch, timeout=4 * DEADLINE_SECONDS)

    def work(t):
        runs.append(draw(client, t))
        if len(runs) <= 3:
            pool.submit(other_call).result(DEADLINE_SECONDS)

    with ThreadPoolExecutor(1) as pool:
        client.transact(work, *watch, timeout=4 * DEADLINE_SECONDS)
    assert (len(runs), client.get("n")) == (4, b"4")
    assert not _all_queues()


@pytest.mark.parametrize(("draw", "watch"), [(from_a_counter, ()), (from_a_watched_key, ("n",))])
def test_waiting_for_the_cluster_is_no_stall(client, monkeypatch, draw, watch):
    """Otherwise a burst of calls, which slows down all reads, would dissolve the queue that should end it."""
    transactions, during_steps, drive = [], [], client._pool.drive

    def observed(*arguments):
        during_steps.append(transactions[-1]._contender.progress_s)
        return drive(*arguments)

    def work(t):
        transactions.append(t)
        monkeypatch.setattr(client._pool, "drive", observed)
        draw(client, t)
        assert t._contender.progress_s < math.inf

    client.transact(work, *watch)
    assert set(during_steps) == {math.inf}


def test_a_chain_of_tasks_that_transactions_start_may_exceed_the_recursion_limit(node):
    length, tasks = sys.getrecursionlimit(), []

    async def step(t):
        if len(tasks) < length:
            tasks.append(asyncio.create_task(node.async_client.transact(step, timeout=DEADLINE_SECONDS)))
        await asyncio.sleep(0)  # so the next call begins before this one ends

    async def main():
        await node.async_client.transact(step)
        for task in tasks:
            await task

    asyncio.run(main())
    assert len(tasks) == length


def test_reruns_that_only_read_a_shared_item_stay_concurrent(client):
    items = ReplicatedDict(client, "items")
    items.update(dict.fromkeys(range(4), 0), rate=1)
    together = threading.Barrier(4, lambda: elsewhere(items.set, "rate", 2), DEADLINE_SECONDS)

    def quote(t, customer):
        view = items.using(t)
        view[customer] += view["rate"] * len(view)
        together.wait()

    in_threads(4, lambda customer: client.transact(lambda t: quote(t, customer), timeout=4 * DEADLINE_SECONDS))
    assert [items[customer] for customer in range(4)] == [10] * 4


@pytest.mark.usefixtures("no_evictions")
def test_a_call_waits_for_one_run_of_a_call_that_keeps_losing(client):
    runs, quick_calls = [], []

    def quick(t):
        from_a_counter(client, t)
        runs.append("quick")

    def losing(t):
        from_a_counter(client, t)
        runs.append("losing")
        if len(runs) == 2:
            quick_calls.append(pool.submit(client.transact, quick))
            wait_until("the quick call to queue", lambda: [*map(len, _all_queues().values())] == [2])
        if len(runs) < 5:
            elsewhere(client.incr, "n")

    with ThreadPoolExecutor(1) as pool:
        client.transact(losing)
        quick_calls[0].result()
    assert runs[:3] == ["losing", "losing", "quick"]


@pytest.mark.usefixtures("no_evictions")
def test_all_queueing_of_a_run_has_one_deadline(client, monkeypatch):
    items, runs, waits = ReplicatedDict(client, "items"), [], []
    wait = item_queues._wait
    monkeypatch.setattr(item_queues, "_wait", lambda woken, seconds: waits.append(woken) or wait(woken, seconds))

    def read_until_the_timeout(t):
        items.using(t).get_many(range(30))
        end_s = time.monotonic() + 0.5
        wait_until("the other half of the timeout has passed", lambda: time.monotonic() >= end_s)
        items.using(t).get("another")

    def batch(t):
        runs.append(items.using(t).get_many(range(30)))
        items.using(t).update(dict.fromkeys(range(30), 1))
        if len(runs) == 1:
            elsewhere(items.set, 0, 2)
            return None
        return pool.submit(client.transact, read_until_the_timeout, timeout=1).exception()

    with ThreadPoolExecutor(1) as pool:
        assert "for other transactions" in str(client.transact(batch))
    assert len(set(waits)) == 1


def test_a_rerun_may_queue_in_the_second_half_of_the_timeout(client, monkeypatch):
    """Otherwise the end of a long queue races, and most of it times out."""
    runs, limits, join = [], [], item_queues.Contender.join
    monkeypatch.setattr(item_queues.Contender, "join", lambda *call: limits.append(call[2]) or join(*call))
    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + 30 * len(runs))
    monkeypatch.setattr("raftkv.client.runs.time", clock)

    def losing(t):
        name = f"counter{len(runs) // 2}"  # the fourth run joins a new queue
        runs.append(ReplicatedCounter(client, name).using(t).add())
        if len(runs) < 4:
            elsewhere(client.incr, name)

    client.transact(losing, timeout=170)
    assert len(limits) == 2
    assert 0 < limits[-1] <= 40


@pytest.mark.parametrize(("is_block", "yields"), [(True, False), (True, True), (False, False)])
def test_gathered_transactions_on_an_embedded_node_do_not_all_read_first(node, client, is_block, yields):
    totals, runs = aio.ReplicatedDict(node, "totals"), []

    async def book(t, customer):
        runs.append(customer)
        total = await totals.using(t).get(customer, 0) + await totals.using(t).get("price", 1)
        if yields:
            await asyncio.sleep(0)
        await totals.using(t).set(customer, total)

    async def order(customer):
        if not is_block:
            return await node.async_client.transact(lambda t: book(t, customer), timeout=DEADLINE_SECONDS)
        async with node.async_client.transaction(timeout=DEADLINE_SECONDS) as t:
            return await book(t, customer)

    async def main():
        for _ in range(2):  # a client's first transactions also send HELLO
            await asyncio.gather(*[order(number % 80) for number in range(160)])

    asyncio.run(main())
    assert len(runs) == 320
