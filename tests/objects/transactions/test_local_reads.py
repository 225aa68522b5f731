"""A transaction reads its embedded node's own state only where that is as good as a linearizable read."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count

import pytest

import raftkv
from raftkv import ReplicatedCounter, ReplicatedDict, ReplicatedList, ReplicatedSet, aio
from raftkv.client.transaction import Attempt
from raftkv.server.clients.local_reads import TransactionReader
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.objects.conftest import node_at
from tests.objects.transactions.conftest import elsewhere
from tests.waiting import DEADLINE_SECONDS, wait_until


def count_requests(client, work):
    """Return the result of `work` in a transaction, and how many requests its reads took."""
    client.transact(work, timeout=DEADLINE_SECONDS)  # a client's first transaction also sends HELLO
    sent, read_together = [], Attempt.read_together

    def recorded(attempt, reads, timeout_s):
        sent.append(reads)
        return read_together(attempt, reads, timeout_s)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Attempt, "read_together", recorded)
        return client.transact(work, timeout=DEADLINE_SECONDS), len(sent)


def test_a_sole_member_reads_without_requests(node, client):
    client.pipeline().hset("d", "a", 1).rpush("l", 2, 3).set("n", 4).set("unrelated", "", ex=3600).execute()

    def read(t):
        items, values = ReplicatedDict(node, "d").using(t), ReplicatedList(node, "l").using(t)
        is_member = 1 in ReplicatedSet(node, "s").using(t)
        return items["a"], len(items), values[:], is_member, ReplicatedCounter(node, "n").using(t).get()

    wait_until("an idle node", lambda: count_requests(node.client, read) == ((1, 1, [2, 3], False, 4), 0) or None)
    assert count_requests(client, read)[1] == 5


def test_any_number_of_reads_is_local_while_nothing_is_written(node):
    def read(t):
        return [ReplicatedDict(node, "many").using(t).get(key) for key in range(100)]

    wait_until("an idle node", lambda: count_requests(node.client, read)[1] == 0 or None)


@pytest.mark.long
def test_only_the_node_reads_what_may_have_expired():
    with node_at(None) as node:
        client = node.client.within(DEADLINE_SECONDS)
        items, counter = ReplicatedDict(client, "items"), ReplicatedCounter(client, "n")
        items.set("a", 1, ttl=3600)
        client.set("n", 1, ex=3600)
        for read in (lambda t: items.using(t)["a"], lambda t: counter.using(t).get()):
            assert count_requests(client, read) == (1, 1), "read locally"


def test_an_item_that_expires_between_reads_is_a_conflict(node, client):
    items = ReplicatedDict(client, "items")
    items["a"] = 1

    def read(t):
        first = items.using(t).get("a")
        elsewhere(items.expire, "a", 0.001)
        wait_until("the expiry", lambda: "a" not in items or None)
        return first, len(items.using(t))

    assert node.client.transact(read, timeout=DEADLINE_SECONDS) == (None, 0)


@pytest.mark.long
def test_local_reads_never_mix_two_moments():
    with node_at(None) as node:
        items = ReplicatedDict(node, "items").within(DEADLINE_SECONDS)

        def add_up(t):
            first = items.using(t)["a"]
            for key in range(earlier_reads):
                items.using(t).get(key)
            elsewhere(items.update, a=0, b=1)
            assert first + items.using(t)["b"] == 1, "two moments"

        for earlier_reads in (1, 62, 63, 70):  # noqa: B007
            items.update(a=1, b=0)
            node.client.transact(add_up, timeout=DEADLINE_SECONDS)


@pytest.mark.long
def test_a_member_of_several_asks_the_cluster_for_the_first_read():
    peers = {name: f"{HOST}:{port}" for name, port in zip("ab", Ports.free(2).peer, strict=True)}
    nodes = [raftkv.Node(None, name=name, peer=peer, client=None, cluster=peers) for name, peer in peers.items()]
    with ExitStack() as stack:
        for node in nodes:
            stack.callback(node.close)
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(raftkv.Node.start, nodes))

        def read(t):
            return [ReplicatedDict(node, "items").using(t).get(key) for key in "abc"]

        for node in nodes:
            node.client.within(DEADLINE_SECONDS).hset("items", "b", 1)
            result, requests = count_requests(node.client, read)
            assert (result, requests > 0) == ([None, 1, None], True), "read locally"
        node, leader = sorted(nodes, key=lambda node: node.state.leads)
        leader.close()
        with pytest.raises(raftkv.Unavailable):
            node.client.transact(read, timeout=0.2)


def test_a_state_that_has_replaced_the_first_is_not_read(node):
    assert TransactionReader(node.state, object()).read([(b"GET", b"n")]) is None


@pytest.mark.long
def test_a_transaction_stays_consistent_when_a_shared_node_changes_its_host(sharer):
    host, guest = sharer().start(), sharer().start()
    items = ReplicatedDict(guest, "items").within(DEADLINE_SECONDS)
    items.update(a=1, b=0)

    def read(t):
        first = items.using(t)["a"]
        host.close()
        elsewhere(items.update, a=0, b=1)
        return first, items.using(t)["b"]

    assert guest.client.transact(read, timeout=2 * DEADLINE_SECONDS) == (0, 1)


def test_polling_with_transactions_lets_other_tasks_run(node, client):
    async def main():
        counter, polls = aio.ReplicatedCounter(node, "n"), count()
        await node.async_client.transact(lambda t: counter.using(t).get())
        asyncio.get_running_loop().call_soon(client.incr, "n")
        while not await node.async_client.transact(lambda t: counter.using(t).get()):
            assert next(polls) < 3

    asyncio.run(main())
