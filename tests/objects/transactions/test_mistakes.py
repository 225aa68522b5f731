"""A function that writes outside its transaction, or that does not run, is reported."""

import asyncio
from itertools import count
from operator import methodcaller as call
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

import raftkv
from raftkv import ReplicatedCounter, ReplicatedDict, ReplicatedQueue, ReplicatedSet, aio
from raftkv.client import runs
from raftkv.errors import InvalidArguments
from tests.waiting import DEADLINE_SECONDS


def named_objects(logs):
    return [log["object"] for log in logs if log["event"] == "write_outside_transaction"]


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize(
    ("kind", "fill", "operation"),
    [
        (ReplicatedDict, call("clear"), call("modify", "alice", lambda balance: balance - 1, 0)),
        (ReplicatedCounter, call("clear"), call("add")),
        (ReplicatedQueue, lambda queue: [*map(queue.put, range(4))], call("get")),
        (ReplicatedSet, call("clear"), call("symmetric_difference_update", [1])),
    ],
)
def test_a_conflict_with_the_functions_own_write_names_the_object(
    client, monkeypatch, kind, fill, operation, is_nested
):
    fees, numbers, clock = kind(client, "fees"), count(1), runs.time
    fill(fees)

    def pay(t):
        operation(fees.using(t))
        if is_nested:
            client.transact(lambda inner: operation(fees.using(inner)))
        else:
            operation(fees)
        if next(numbers) == 3:
            monkeypatch.setattr(runs, "time", SimpleNamespace(monotonic=lambda: clock.monotonic() + DEADLINE_SECONDS))

    with capture_logs() as logs, pytest.raises(raftkv.WatchFailed, match=r"did happen, in 3 of 3 runs.*'fees'"):
        client.transact(pay)
    assert named_objects(logs) == ["fees"]


@pytest.mark.parametrize(("key", "named"), [("read", ["items"]), ("unread", [])])
def test_only_a_write_to_what_was_read_is_named(node, client, key, named):
    async def work(t):
        items = aio.ReplicatedDict(node, "items")
        await items.using(t).set("copy", await items.using(t).get("read"))
        await items.set(key, 1)
        client.hset("items", "read", 1)

    async def main():
        await node.async_client.transact(work, timeout=DEADLINE_SECONDS)

    with capture_logs() as logs:
        asyncio.run(main())
    assert named_objects(logs) == named


async def coroutine(t):
    t.incr("n")


def generator(t):
    yield t.incr("n")


async def async_generator(t):
    yield t.incr("n")


@pytest.mark.parametrize("work", [coroutine, generator, async_generator, lambda t: coroutine([t])])
def test_a_function_whose_body_has_not_run_is_refused(client, work):
    with pytest.raises(InvalidArguments, match="has not run"):
        client.transact(work)
    assert client.get("n") is None


def test_a_forgotten_await_is_refused(node):
    async def work(t):
        return coroutine(t)

    async def main():
        await node.async_client.transact(work)

    with pytest.raises(InvalidArguments, match="has not run"):
        asyncio.run(main())


def test_a_function_that_has_run_may_return_a_generator(client):
    def receipts(number):
        yield number

    assert [*client.transact(lambda t: receipts(ReplicatedCounter(client, "n").using(t).add()))] == [1]
    assert [*client.transact(lambda t: (letter for letter in "a"))] == ["a"]
    assert [*client.transact(lambda t: receipts(0))] == [0]
