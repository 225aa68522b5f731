"""The order in which transactions get an item, and a connection."""

import asyncio
import math
from functools import wraps

import pytest

from raftkv.client import item_queues
from raftkv.client.item_queues import Contender, _all_queues
from raftkv.client.permits import Permits
from tests.waiting import DEADLINE_SECONDS

A, B = (b"GET", b"a"), (b"GET", b"b")


@pytest.fixture(autouse=True)
def _only_a_test_makes_a_function_stall(monkeypatch):
    monkeypatch.setattr(item_queues, "MAX_STALL_S", DEADLINE_SECONDS)


def in_a_loop(test):
    @wraps(test)
    def run():
        asyncio.run(test())
        assert not _all_queues()

    return run


def contender(*contended):
    created = Contender(blocking=False)
    created.contended.update(contended)
    return created


async def read(reader, item, timeout_s=DEADLINE_SECONDS):
    for name in reader.queues_to_join("database", [item]):
        await reader.join(name, timeout_s)


async def are_done(*tasks):
    for _ in range(5):
        await asyncio.sleep(0)
    return [task.done() for task in tasks]


@in_a_loop
async def test_a_reader_dismisses_the_newcomers_and_a_writer_does_not():
    writer, reader, rerun, last, newcomer = everyone = [contender(*items) for items in ([A], [], [A], [A], [])]
    reads = [asyncio.create_task(read(each, A)) for each in everyone]
    assert await are_done(*reads) == [True, False, False, False, False]
    writer.leave_all({A})
    assert await are_done(*reads) == [True, True, False, False, False]
    reader.leave_all(set())
    assert await are_done(*reads) == [True, True, True, False, True]
    for each in (rerun, last, newcomer):
        each.leave_all({A})


@in_a_loop
async def test_a_batch_keeps_its_places_for_one_more_run():
    batch, rerun = contender(A, B), contender(B)
    for item in (A, B):
        await read(batch, item)
    waiting = asyncio.create_task(read(rerun, B))
    await are_done()
    batch.let_others_pass()
    assert await are_done(waiting) == [False]
    batch.let_others_pass()
    assert await are_done(waiting) == [True]
    assert batch.has_joined
    for each in (batch, rerun):
        each.leave_all({A, B})


@in_a_loop
async def test_a_rerun_that_loses_again_or_no_longer_writes_lets_others_go_on():
    first, *_ = everyone = [contender(*items) for items in ([A], [A], [A], [])]
    reads = [asyncio.create_task(read(each, A)) for each in everyone]
    await are_done()
    first.dismiss_newcomers()
    assert await are_done(*reads) == [True, False, False, True]
    first.leave_all(set())
    assert all(await are_done(*reads))


@in_a_loop
async def test_opposite_orders_do_not_deadlock():
    one, other = contender(A, B), contender(A, B)
    await read(one, A)
    await read(other, B)
    reads = asyncio.create_task(read(one, B)), asyncio.create_task(read(other, A))
    assert await are_done(*reads) == [False, True]
    other.leave_all({A, B})
    assert await are_done(*reads) == [True, True]
    one.leave_all({A, B})


@in_a_loop
async def test_a_stalled_function_releases_all_waiters_and_never_queues_again():
    stalled, second, *_ = everyone = [contender(A, B) for _ in range(4)]
    await read(stalled, B)
    reads = [asyncio.create_task(read(each, A)) for each in everyone]
    assert await are_done(*reads) == [True, False, False, False]
    stalled.progress_s = -math.inf
    second.leave_all({A})
    await are_done()
    assert all(await are_done(*reads))
    await read(stalled, A)
    assert not stalled.has_joined


@in_a_loop
async def test_a_waiter_that_gives_up_leaves_the_queue():
    first = contender(A)
    await read(first, A)
    await read(contender(), A, timeout_s=0)
    cancelled = asyncio.create_task(read(contender(), A))
    assert await are_done(cancelled) == [False]
    cancelled.cancel()
    assert await are_done(cancelled) == [True]
    first.leave_all({A})


@in_a_loop
async def test_a_permit_goes_to_priority_first_and_survives_cancellations():
    permits = Permits(0)
    early, late, last, urgent = [asyncio.create_task(permits.acquire(priority=place == 3)) for place in range(4)]
    await are_done()
    permits.release()
    assert await are_done(early, late, last, urgent) == [False, False, False, True]
    early.cancel()
    permits.release()
    late.cancel()
    assert await are_done(last) == [True]
