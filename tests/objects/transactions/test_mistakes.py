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


def test_with_asyncio_only_a_write_to_a_key_that_was_read_is_refused(node, client):
    async def work(t):
        items = aio.ReplicatedDict(node, "items")
        await items.using(t).get("read")
        await aio.ReplicatedDict(node, "log").set("unread", 1)
        await asyncio.gather(items.set("unread", 1))

    async def main():
        await node.async_client.transact(work, timeout=DEADLINE_SECONDS)

    with pytest.raises(InvalidRequest, match="'items'"):
        asyncio.run(main())
    assert (ReplicatedDict(client, "items"), ReplicatedDict(client, "log")) == ({}, {"unread": 1})


def test_a_merged_write_of_another_task_is_not_refused(node, client):
    """The function's first write starts the command, and its read comes before that is sent."""

    async def main():
        items = aio.ReplicatedDict(node, "items")

        async def work(t):
            own = asyncio.create_task(items.set("own", 1))
            await asyncio.sleep(0)
            t._read_keys.add(b"items")
            await own

        await asyncio.gather(node.async_client.transact(work), items.set("other", 1))

    asyncio.run(main())
    assert ReplicatedDict(client, "items") == {"own": 1, "other": 1}


def in_a_block(client):
    with client.transaction() as inner:
        inner.hset("items", "b", 2)


READS = {
    "view": lambda client, t: ReplicatedDict(client, "items").using(t).get("a"),
    "now": lambda client, t: t.now.exists("spare", "items"),
}
WRITES = {
    "another item": lambda client, t: ReplicatedDict(client, "items").set("b", 2),
    "batch with a ttl": lambda client, t: ReplicatedDict(client, "items").set("b", 2, ttl=60),
    "command": lambda client, t: client.hset("items", "b", 2),
    "command by name": lambda client, t: client.execute("hincrby", "items", "b", 2),
    "later key": lambda client, t: client.execute("UNLINK", "other", "items"),
    "destination": lambda client, t: client.execute("COPY", "other", "items", "REPLACE"),
    "script": lambda client, t: client.execute("EVAL", "return redis.call('DEL', KEYS[1])", 1, "items"),
    "flush": lambda client, t: client.execute("FLUSHDB"),
    "wrapped": lambda client, t: client.execute("RAFTKV.EXEC", 0, 2, "DEL", "items"),
    "pipeline": lambda client, t: client.pipeline().set("other", 1).delete("items").execute(),
    "now": lambda client, t: t.now.hset("items", "b", 2),
    "block": lambda client, t: in_a_block(client),
    "nested": lambda client, t: client.transact(lambda inner: inner.hset("items", "b", 2)),
}


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("write", WRITES)
def test_any_outside_write_to_a_key_that_was_read_is_refused(client, read, write):
    client.hset("items", "a", 1)
    with pytest.raises(InvalidRequest, match=r"'items'.*using\(t\)"):
        client.transact(lambda t: (READS[read](client, t), WRITES[write](client, t)))
    assert (client.hgetall("items"), client.get("other")) == ({b"a": b"1"}, None)


@pytest.mark.parametrize(
    "request_",
    [
        "SET other items",
        "COPY items other",
        "HLEN items",
        "EVAL_RO return(1) 1 items",
        "PUBLISH items news",
        "SPUBLISH items news",
        "RAFTKV.REGISTRY.PUT items value",
    ],
)
def test_a_command_that_only_mentions_a_key_that_was_read_is_allowed(client, request_):
    def work(t):
        ReplicatedDict(client, "items").using(t).get("a")
        client.execute(*request_.split())
        t.incr("commits")

    client.transact(work)
    assert client.get("commits") == b"1"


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
