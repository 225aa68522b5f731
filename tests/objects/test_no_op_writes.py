"""A write that would change nothing becomes a linearizable read, with the result that the write would have."""

import asyncio
import queue
import random
from contextlib import suppress
from itertools import count, product
from operator import methodcaller
from types import SimpleNamespace

import pytest

import raftkv
from raftkv import ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet, aio
from raftkv.client.channel import pool_of
from raftkv.objects import current_reads
from raftkv.server.clients.local_reads import TransactionReader
from raftkv.testing import Cluster
from tests.objects.conftest import node_at
from tests.waiting import DEADLINE_SECONDS, wait_until

NO_OPS = {
    "setdefault": lambda where: ReplicatedDict(where, "items").setdefault("a", 2),
    "setdefault with a ttl": lambda where: ReplicatedDict(where, "items").setdefault("a", 2, ttl=60),
    "add": lambda where: ReplicatedSet(where, "members").add(1),
    "set pop": lambda where: ReplicatedSet(where, "empty").pop(),
    "list pop": lambda where: ReplicatedList(where, "empty").pop(),
    "get": lambda where: ReplicatedQueue(where, "empty").get(),
}


def fill(where):
    ReplicatedDict(where, "items").within(DEADLINE_SECONDS)["a"] = 1
    ReplicatedSet(where, "members").within(DEADLINE_SECONDS).add(1)


def outcome(call, *arguments):
    try:
        return call(*arguments)
    except (LookupError, queue.Empty, raftkv.ReplyError, raftkv.InvalidRequest) as error:
        return type(error)


def applied_index(node):
    return wait_until("an idle node", lambda: node.state.state_version)[1]


@pytest.mark.parametrize("name", NO_OPS)
def test_a_write_that_changes_nothing_takes_no_entry(node, name):
    fill(node)
    expected, before = outcome(NO_OPS[name], node.client), applied_index(node)
    assert [outcome(NO_OPS[name], node) for _ in range(40)] == [expected] * 40
    assert applied_index(node) - before < 10  # the node has entries of its own


@pytest.mark.parametrize(
    ("kind", "remove", "in_view"),
    [
        *product([ReplicatedDict], [methodcaller("pop", "b", None), methodcaller("__delitem__", "b")], [False, True]),
        *product([ReplicatedSet], [methodcaller("discard", "b"), methodcaller("remove", "b")], [False, True]),
        (ReplicatedList, methodcaller("remove", "b"), False),
    ],
)
def test_a_removal_by_name_takes_an_entry_although_it_finds_nothing(node, kind, remove, in_view):
    """Otherwise an undo would bring back what the program has removed since the mistake."""

    def work(items):
        with suppress(KeyError, ValueError):
            remove(items)

    items, before = kind(node, "empty"), applied_index(node)
    for _ in range(20):
        node.client.transact(lambda t: work(items.using(t))) if in_view else work(items)
    assert applied_index(node) - before >= 20, "the removal was skipped"


def test_a_view_refuses_to_remove_a_missing_value_from_a_list(node):
    """It could not log that removal."""
    with pytest.raises(raftkv.InvalidRequest, match="cannot be part of a transaction"):
        node.client.transact(lambda t: ReplicatedList(node, "empty").using(t).remove("b"))


def random_call(rng):
    name, key, value = rng.choice(["small", "small", "small", "large"]), rng.randrange(3), rng.choice([None, 0, "a"])
    ttl = rng.choice([None, None, None, 3600, -1])
    calls = [
        (ReplicatedDict, lambda items: items.setdefault(key, value, ttl=ttl)),
        (ReplicatedDict, lambda items: items.pop(key)),
        (ReplicatedDict, lambda items: items.__delitem__(key)),
        (ReplicatedDict, lambda items: items.modify(key, lambda old: [old])),
        (ReplicatedSet, lambda members: members.add(key)),
        (ReplicatedSet, lambda members: members.discard(key)),
        (ReplicatedQueue, lambda jobs: jobs.put(value)),
        (ReplicatedQueue, lambda jobs: jobs.get()),
        (ReplicatedList, lambda values: values.pop(-key)),
    ]
    kind, call = rng.choice(calls)
    stored_as = rng.choice("dsl") if rng.random() < 0.1 else {ReplicatedDict: "d", ReplicatedSet: "s"}.get(kind, "l")
    return lambda where: call(kind(where, f"{name} {stored_as}"))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_random_calls_give_the_results_of_the_writes(seed):
    """Objects on a client always write. The large ones are not packed, and some calls meet another type."""
    results = []
    for is_local in (True, False):
        with node_at(None) as node:
            where, rng = node if is_local else node.client, random.Random(seed)
            ReplicatedDict(where, "large d").update(dict.fromkeys(range(3, 600), 0))
            ReplicatedSet(where, "large s").update(range(3, 600))
            results.append([outcome(random_call(rng), where) for _ in range(300)])
    assert results[0] == results[1]


@pytest.mark.long
def test_a_node_that_is_cut_off_does_not_answer():
    with Cluster(3) as cluster:
        for node in cluster.nodes:
            fill(node)
            assert outcome(NO_OPS["setdefault"], node) == 1
        leader = cluster.leader
        cluster.partition(leader)
        for call in (
            lambda: ReplicatedSet(leader, "members").within(0.05).add(1),
            lambda: ReplicatedDict(leader, "items").within(0.05).setdefault("a"),
            lambda: ReplicatedQueue(leader, "empty").within(0.05).get(),
        ):
            with suppress(raftkv.Unavailable, raftkv.Uncertain):
                pytest.fail(f"answered without a majority: {outcome(call)}")


@pytest.mark.long
def test_a_write_happens_if_the_local_state_was_outdated(monkeypatch):
    with node_at(None) as node:
        monkeypatch.setattr(TransactionReader, "is_current", lambda _: False)
        monkeypatch.setattr(TransactionReader, "read", lambda *_: (0, [1]))
        assert ReplicatedSet(node, "members").add(1), "the write was skipped"


@pytest.mark.long
def test_a_state_that_may_never_be_acknowledged_replaces_no_write():
    """That is the state of a node with `take_over`."""
    with node_at(None) as node:
        fill(node)
        node.state.is_provisional, before = True, applied_index(node)
        for call in NO_OPS.values():
            outcome(call, node)
        assert applied_index(node) - before >= len(NO_OPS), "a write was skipped"


@pytest.mark.long
def test_a_default_follows_a_cancelled_write():
    async def main():
        items = aio.ReplicatedDict(node, "items")

        async def arrive_late():
            await asyncio.sleep(0.01)
            await node.async_client.hdel("items", "a")

        await items.set("a", 1)
        items._orphans.add(late := asyncio.create_task(arrive_late()))
        await items.setdefault("a", 2)
        await late
        assert await items.contains("a"), "the item is gone"

    with node_at(None) as node:
        asyncio.run(main())


@pytest.mark.long
def test_an_addition_follows_a_removal_that_timed_out():
    with Cluster(1) as cluster:
        fill(node := cluster.leader)
        members = ReplicatedSet(node, "members")
        cluster.pause(node)
        try:
            with pytest.raises(raftkv.Uncertain):
                members.within(0.1).discard(1)
            with suppress(raftkv.Unavailable, raftkv.Uncertain):
                pytest.fail(f"the addition overtook the removal: {members.within(0.05).add(1)}")
        finally:
            cluster.resume(node)
        fill(node)
        for call in NO_OPS.values():  # each kind of write ends that state
            pool_of(node.client).core.abandoned_writes += 1
            before = applied_index(node)
            for _ in range(40):
                outcome(call, node)
            assert 0 < applied_index(node) - before < 10


@pytest.mark.long
@pytest.mark.parametrize("write", ["set", "setdefault"])
def test_a_default_through_another_handle_follows_a_cancelled_write(write):
    async def visit():
        try:
            await getattr(aio.ReplicatedDict(node, "items"), write)("b", 1)
        finally:
            await aio.ReplicatedDict(node, "items").within(0.05).setdefault("a", 2)
            pytest.fail("the default overtook the write")

    async def main():
        await aio.ReplicatedDict(node, "items").set("a", 1)
        cluster.pause(node)
        try:
            with suppress(TimeoutError, raftkv.Unavailable, raftkv.Uncertain):
                await asyncio.wait_for(visit(), 0.05)
        finally:
            cluster.resume(node)

    with Cluster(1) as cluster:
        node = cluster.leader
        asyncio.run(main())


def test_a_task_that_polls_lets_the_others_run(node):
    async def main():
        jobs, polls = aio.ReplicatedQueue(node, "polled"), count()
        asyncio.get_running_loop().call_soon(ReplicatedQueue(node, "polled").put, "job")
        while next(polls) < 3:
            with suppress(queue.Empty):
                return await jobs.get()
        return None

    assert asyncio.run(main()) == "job"


def test_a_thread_that_polls_releases_the_gil(node, monkeypatch):
    pauses = []
    monkeypatch.setattr(current_reads, "polling", SimpleNamespace(sleep=pauses.append))
    wait_until("a pause", lambda: [outcome(NO_OPS["get"], node) for _ in range(100)] and pauses)


@pytest.mark.long
def test_a_full_disk_does_not_refuse_a_write_that_changes_nothing():
    with Cluster(1) as cluster:
        node = cluster.leader
        fill(node)
        cluster.fill_disk(node)
        assert (NO_OPS["setdefault"](node), NO_OPS["add"](node)) == (1, False)
