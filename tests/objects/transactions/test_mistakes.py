"""A function that writes outside its transaction, or that does not run, is refused or reported."""

import asyncio
from copy import copy
from itertools import count
from operator import methodcaller as call
from types import SimpleNamespace

import pytest

import raftkv
from raftkv import ReplicatedCounter, ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet, aio
from raftkv.client import runs
from raftkv.errors import InvalidArguments, InvalidRequest
from tests.objects.conftest import node_at
from tests.objects.transactions.conftest import elsewhere
from tests.waiting import DEADLINE_SECONDS


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize(
    ("kind", "fill", "operation"),
    [
        (ReplicatedDict, call("clear"), call("modify", "alice", lambda balance: balance - 1, 0)),
        (ReplicatedDict, call("clear"), lambda fees: fees.set("alice", fees.get("alice", 0) - 1)),
        (ReplicatedDict, call("set", "alice", 1), call("pop", "alice")),
        (ReplicatedCounter, call("clear"), call("add")),
        (ReplicatedQueue, lambda queue: [*map(queue.put, range(4))], call("get")),
        (ReplicatedList, call("extend", [1, 2]), call("pop")),
        (ReplicatedSet, call("clear"), call("symmetric_difference_update", [1])),
    ],
)
def test_an_outside_write_to_what_was_read_is_refused(node, client, kind, fill, operation, is_nested):
    fees = kind(client, "fees")
    fill(fees)
    before = copy(fees)

    def pay(t):
        operation(fees.using(t))
        if is_nested:
            client.transact(lambda inner: operation(fees.using(inner)))
        else:
            operation(kind(node.url, "fees"))  # a client that has not connected yet

    with pytest.raises(InvalidRequest, match=r"'fees'.*using\(t\)"):
        client.transact(pay)
    assert copy(fees) == before


def test_an_outside_write_to_a_watched_key_is_refused(client):
    with pytest.raises(InvalidRequest, match="'fees'"):
        client.transact(lambda t: ReplicatedCounter(client, "fees").add(), "fees")
    assert client.get("fees") is None


def test_with_asyncio_only_a_write_to_what_was_read_is_refused(node, client):
    async def work(t):
        items = aio.ReplicatedDict(node, "items")
        await items.using(t).get("read")
        await items.set("unread", 1)
        await asyncio.gather(items.set("read", 1))

    async def main():
        await node.async_client.transact(work, timeout=DEADLINE_SECONDS)

    with pytest.raises(InvalidRequest, match="'items'"):
        asyncio.run(main())
    assert ReplicatedDict(client, "items") == {"unread": 1}


def test_a_write_that_only_adds_what_is_missing_is_allowed(client):
    items, seen = ReplicatedDict(client, "items"), ReplicatedSet(client, "seen")

    def work(t):
        items.using(t)["found"] = [items.using(t).get("a"), items.using(t).get("b"), 1 in seen.using(t)]
        items.setdefault("a", 1)
        items.setdefault("b", 2, ttl=600)
        seen.add(1)

    client.transact(work)
    assert items["found"] == [1, 2, True]


@pytest.mark.long
def test_the_same_name_in_another_database_or_cluster_is_another_object(node, client):
    def work(t):
        ReplicatedCounter(client, "n").using(t).add()
        return [ReplicatedCounter(where, "n").add() for where in (node.url.replace("?", "/1?"), other, other.url)]

    with node_at(None) as other:
        assert client.transact(work) == [1, 1, 2]


def test_the_final_error_counts_the_runs_with_outside_writes(client, monkeypatch):
    fees, numbers, clock = ReplicatedCounter(client, "fees"), count(1), runs.time

    def pay(t):
        fees.using(t).add()
        ReplicatedQueue(client, "log").put("paying")
        elsewhere(fees.add)
        if next(numbers) == 3:
            monkeypatch.setattr(runs, "time", SimpleNamespace(monotonic=lambda: clock.monotonic() + DEADLINE_SECONDS))

    with pytest.raises(raftkv.WatchFailed, match="did happen, in 3 of 3 runs"):
        client.transact(pay)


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
