"""The Python library applies each write once through aborted splits, leader kills and restores."""

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress

import pytest

import raftkv
from raftkv.errors import Refused, Unavailable, Uncertain
from tests.client.shards.tally import Tally
from tests.node.shards.commands import restore, run

WAIT_S = 60
SHORT_S = 0.25
"""Shorter than the pause of a split."""


def counters(client, stack):
    """Return functions that each add 1 to a number of their own and return it. The split moves the tag {a}."""
    items, queue = raftkv.ReplicatedDict(client, "{a}dict"), raftkv.ReplicatedQueue(client, "{a}queue")
    items["n"] = 0
    queue.put(0)

    def pipeline():
        moved, kept, seen = client.pipeline().incr("{a}p").incr("{b}p").get("{a}p").execute()
        assert moved == kept == int(seen)
        return moved

    def transaction():
        with client.transaction("{a}t") as both:
            both.incr("{a}t").incr("{a}u")
        return both.results[1]

    def through_queue():
        queue.put(number := queue.get(WAIT_S) + 1)
        return number

    def blocking_pop():
        with ThreadPoolExecutor(1) as pool:
            popped = pool.submit(client.blpop, "{a}list", WAIT_S)
            client.rpush("{a}list", client.incr("{a}pushed"))
        return int(popped.result()[1])

    tally = stack.enter_context(Tally.replicated(client, "{a}tally", timeout=WAIT_S))
    return [pipeline, transaction, through_queue, blocking_pop, tally.add, lambda: items.modify("n", lambda n: n + 1)]


def count(add, done):
    total, is_last = 0, False
    while not is_last:
        total, is_last = total + 1, done.wait(0.02)
        assert add() == total


def push_impatiently(client, push, key, done):
    """An acknowledged number is stored once, an uncertain one at most once, and a refused one never."""
    acknowledged, uncertain, number = set(), set(), 0
    while not done.wait(0.02):
        number += 1
        try:
            with suppress(Refused):
                push(key, number)
                acknowledged.add(number)
        except Uncertain, TimeoutError:
            uncertain.add(number)
    stored = [*map(int, client.lrange(key, 0, -1))]
    assert len(stored) == len({*stored})
    assert acknowledged == {*stored} - uncertain
    assert len(acknowledged) < number


def push_and_cancel(client, url, done):
    with asyncio.Runner() as runner, closing(raftkv.connect_async(url, timeout=WAIT_S)) as other:

        async def push(key, number):
            async with asyncio.timeout(SHORT_S):
                await other.pipeline().incr("{b}first").rpush(key, number).execute()

        push_impatiently(client, lambda *args: runner.run(push(*args)), "{a}cancelled", done)


@contextmanager
def writing(url):
    done = threading.Event()
    with raftkv.connect(url, timeout=WAIT_S) as client, ExitStack() as stack, ThreadPoolExecutor(8) as pool:
        running = [pool.submit(count, add, done) for add in counters(client, stack)]
        running.append(pool.submit(push_impatiently, client, client.within(SHORT_S).rpush, "{a}short", done))
        running.append(pool.submit(push_and_cancel, client, url, done))
        try:
            yield client
        finally:
            done.set()
        for one in running:
            one.result()


@pytest.mark.exhaustive
def test_each_write_is_applied_once(make_sharded):
    """One split is aborted. In the next, the parent's leader dies during the pause, and the child's soon after."""
    cluster = make_sharded(3, enable=False)
    frozen, *standbys = cluster.add_standbys(4)
    with writing(cluster.url) as client:
        cluster.enable()
        cluster.process(frozen).signal(signal.SIGSTOP)
        cluster.begin_split([frozen], pause_ms=1500)
        cluster.wait("the abort", lambda: (split := client.shards().split) and split.outcome == "aborted")
        cluster.kill(frozen)
        leader, child = cluster.leader(), cluster.begin_split(standbys)
        cluster.wait("the cut", lambda: child in repr(cluster.shards(leader).split))
        cluster.kill(leader)
        cluster.groups[child] = standbys
        cluster.wait_for_map()
        cluster.kill(cluster.leader(child))
        cluster.wait_for_map()


@pytest.mark.exhaustive
def test_a_client_outlives_the_restore_of_a_child_at_new_addresses(make_sharded, tmp_path):
    """Its writes are refused until the group resumes, and the other group serves meanwhile."""
    cluster = make_sharded()
    child = cluster.split()
    with raftkv.connect(cluster.url, timeout=WAIT_S) as client, raftkv.connect(cluster.url, timeout=WAIT_S) as idle:
        assert [client.incr("a"), idle.incr("a")] == [1, 2]
        run(cluster.url, "backup", "create", tmp_path / "all")
        client.incr("a")
        cluster.kill("n2")
        restored = restore(cluster, tmp_path / "all" / child)
        with pytest.raises(Unavailable, match=child):
            client.within(2).incr("a")
        assert client.incr("b") == 1
        run(f"{cluster.address('n1')},{restored}", "shard", "resume")
        assert [client.incr("a"), client.dbsize()] == [3, 2]
        assert [idle.dbsize(), idle.incr("a")] == [2, 4]
