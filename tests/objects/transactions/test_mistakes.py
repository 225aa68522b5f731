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


FILLED = {
    ReplicatedDict: call("update", {"a": 1, "b": 2}),
    ReplicatedSet: call("update", ["a", "b"]),
    ReplicatedList: call("extend", range(6)),
}


def head(items):
    return items[:3]


def read_and_write_outside(client, kind, read, write, is_nested):
    """Return how often the function ran."""
    items, found = kind(client, "items"), []
    FILLED[kind](items)

    def work(t):
        found.append(read(items.using(t)))
        if is_nested:
            client.transact(lambda inner: write(items.using(inner)))
        else:
            write(items)
        ReplicatedCounter(client, "commits").using(t).add()

    client.transact(work)
    return len(found)


@pytest.mark.parametrize(
    ("kind", "read", "write"),
    [
        (ReplicatedSet, call("__contains__", "c"), call("add", "c")),
        (ReplicatedSet, len, call("update", ["a", "c"])),
        (ReplicatedDict, call("get", "c"), call("setdefault", "c", 3)),
        (ReplicatedDict, len, call("setdefault", "c", 3, ttl=600)),
        (ReplicatedDict, call("ttl", "a"), call("expire", "a", 600)),
        (ReplicatedList, lambda items: items[:7], call("append", 9)),
        (ReplicatedList, lambda items: items[-3], call("keep_last", 2)),
        (ReplicatedList, head, call("insert", 2, 9)),
        (ReplicatedList, head, call("remove", 2)),
        (ReplicatedList, head, call("pop", -4)),
        (ReplicatedList, head, call("__delitem__", slice(None, None, 2))),
    ],
)
def test_an_outside_write_that_would_conflict_only_once_is_refused_too(client, kind, read, write):
    """The next run would take it for another program's, and might skip its own writes."""
    with pytest.raises(InvalidRequest, match=r"'items'.*using\(t\)"):
        read_and_write_outside(client, kind, read, write, is_nested=False)
    FILLED[kind](untouched := kind(client, "untouched"))
    assert kind(client, "items").copy() == untouched.copy()


@pytest.mark.parametrize("is_nested", [False, True])
@pytest.mark.parametrize(
    ("kind", "read", "write"),
    [
        (ReplicatedSet, copy, call("add", "a")),
        (ReplicatedSet, call("__contains__", "c"), call("discard", "c")),
        (ReplicatedSet, call("__contains__", "a"), call("intersection_update", ["a"])),
        (ReplicatedDict, copy, call("setdefault", "a", 3, ttl=600)),
        (ReplicatedDict, copy, call("set", "a", 1)),
        (ReplicatedDict, len, call("set", "a", 3)),
        (ReplicatedDict, len, call("modify", "a", lambda number: number + 1)),
        (ReplicatedDict, call("get", "c"), call("pop", "c", None)),
        (ReplicatedDict, call("get", "c"), call("clear")),
        (ReplicatedList, head, call("append", 9)),
        (ReplicatedList, head, call("pop")),
        (ReplicatedList, lambda items: items[0], call("__setitem__", 5, 9)),
        (ReplicatedList, len, call("keep_last", 100)),
    ],
)
def test_an_outside_write_that_changes_no_read_is_allowed(client, kind, read, write, is_nested):
    assert read_and_write_outside(client, kind, read, write, is_nested) == 1


@pytest.mark.parametrize(
    "write", [call("insert", 3, 9), call("remove", 3), call("pop", -3), call("__delitem__", slice(3, None))]
)
def test_an_outside_edit_beyond_the_slice_that_was_read_is_allowed(client, write):
    assert read_and_write_outside(client, ReplicatedList, head, write, is_nested=False) == 1


def test_an_outside_write_that_leaves_a_watched_key_as_it_is_is_allowed(client):
    seen = ReplicatedSet(client, "seen")
    seen.add(1)
    assert client.transact(lambda t: (t.incr("n"), seen.add(1))[1], "seen") is False
    with pytest.raises(InvalidRequest, match="'seen'"):
        client.transact(lambda t: seen.add(2), "seen")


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
