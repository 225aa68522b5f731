"""The Python clients during leader failures: no call fails, and every write is applied once."""

import asyncio
import signal
import sys
import threading
import time
from functools import partial

import pytest

from raftkv import ReplyError, Unavailable, Uncertain, connect, connect_async
from raftkv.client import AsyncClient, Client, Message, Missed, Transaction
from tests.e2e.client_load import INCREMENTS, Count, kill_a_leader, url
from tests.e2e.cluster import Cluster

KILLS = 5
TRANSACTIONS = 300
JOBS = 50
"""Pushed between two events."""
WORKERS = 4
"""Threads, and as many tasks."""
REFUSAL_SECONDS = 10.0
"""Two calls of 1.5 s, and what a loaded machine takes."""
BURST = 5
"""Increments of one pipeline; every other time a worker increments singly."""


def increment(client: Client[bytes], count: Count) -> None:
    """A thread's work: pipelines and single calls in turn."""
    try:
        while taken := count.take(BURST):
            with client.pipeline() as pipeline:
                for _ in range(taken):
                    pipeline.incr("counter")
                count.done(pipeline.execute())
            if count.take(1):
                count.done([client.incr("counter")])
    except Exception as error:
        count.errors.append(error)


async def increment_in_task(client: AsyncClient[bytes], count: Count) -> None:
    """A task's work."""
    while taken := count.take(BURST):
        async with client.pipeline() as pipeline:
            for _ in range(taken):
                pipeline.incr("counter")
            count.done(await pipeline.execute())
        if count.take(1):
            count.done([await client.incr("counter")])


def run_tasks(cluster: Cluster, count: Count) -> None:
    """The tasks of a thread with a loop of its own."""

    async def work() -> None:
        async with connect_async(url(cluster), timeout=30) as client:
            await asyncio.gather(*(increment_in_task(client, count) for _ in range(WORKERS)))

    try:
        asyncio.run(work())
    except Exception as error:
        count.errors.append(error)


@pytest.mark.long
def test_ten_thousand_increments_through_five_kills_are_ten_thousand(cluster: Cluster) -> None:
    """Threads and tasks increment one counter while the leader is killed and started again five times: no call raises anything, no two
    increments are answered the same, and the counter ends at exactly their number."""
    count = Count()
    with connect(url(cluster), timeout=30) as client:
        threads = [threading.Thread(target=increment, args=(client, count)) for _ in range(WORKERS)]
        threads.append(threading.Thread(target=run_tasks, args=(cluster, count)))
        for thread in threads:
            thread.start()
        for kill in range(1, KILLS + 1):
            least = INCREMENTS * kill // (KILLS + 2)
            cluster.wait(f"{least} increments, before kill {kill}", partial(count.reached, least))
            assert len(count.answers) < INCREMENTS
            kill_a_leader(cluster)
        for thread in threads:
            thread.join(90)
        assert count.errors == []
        assert client.get("counter") == b"%d" % INCREMENTS
    assert sorted(count.answers) == list(range(1, INCREMENTS + 1))


def add_in_transaction(client: Client[bytes], count: Count) -> None:
    """A thread's work: transactions that rest on what they read."""

    def add_one(transaction: Transaction[bytes]) -> int:
        value = int(transaction.now.get("counter") or 0) + 1
        transaction.set("counter", value).rpush("answers", value)
        return value

    try:
        while count.take(1):
            count.done([client.transact(add_one, "counter")])
    except Exception as error:
        count.errors.append(error)


@pytest.mark.long
def test_transactions_through_kills_happen_once(cluster: Cluster) -> None:
    """Threads increment a watched key through three leader kills. No transaction is uncertain, repeated or based on
    a stale read."""
    count = Count(TRANSACTIONS)
    with connect(url(cluster), timeout=60) as client:
        threads = [threading.Thread(target=add_in_transaction, args=(client, count)) for _ in range(3)]
        for thread in threads:
            thread.start()
        for kill in range(1, 4):
            least = TRANSACTIONS * kill // 5
            cluster.wait(f"{least} transactions, before kill {kill}", partial(count.reached, least))
            kill_a_leader(cluster)
        for thread in threads:
            thread.join(90)
        assert count.errors == []
        assert client.lrange("answers", 0, -1) == [b"%d" % number for number in range(1, TRANSACTIONS + 1)]
    assert sorted(count.answers) == list(range(1, TRANSACTIONS + 1))


def work_off(client: Client[bytes], count: Count, timeout_s: float) -> None:
    """A thread's work: pop what the queue has, waiting where it is empty, until there is a stop sign."""
    try:
        while (popped := client.blpop("queue", timeout=timeout_s)) is None or popped[1] != b"stop":
            if popped is not None:
                count.done([int(popped[1])])
    except Exception as error:
        count.errors.append(error)


@pytest.mark.exhaustive
def test_a_queue_is_worked_off_through_kills_of_every_node(cluster: Cluster) -> None:
    """Workers wait for jobs, some of them briefly and again, while one node after the other is killed and started again: no call raises
    anything, no job is lost, and none is done twice."""
    count = Count()
    with connect(url(cluster), timeout=30) as client, connect(url(cluster), timeout=30) as producer:
        threads = [
            threading.Thread(target=work_off, args=(client, count, timeout_s))
            for timeout_s in (0.05, 0.2, 1.0, 60.0, 60.0, 60.0)
        ]
        for thread in threads:
            thread.start()
        pushed = 0
        for name in [*cluster.names, cluster.wait_for_leader()]:
            for killed in (False, True):
                if killed:
                    cluster.kill(name)
                for _ in range(JOBS):
                    producer.rpush("queue", pushed)
                    pushed += 1
                cluster.wait("all jobs to be done", partial(count.reached, pushed))
            cluster.start(name)
            cluster.wait_until_equal()
        for _ in threads:
            producer.rpush("queue", "stop")
        for thread in threads:
            thread.join(90)
        assert count.errors == []
        assert producer.llen("queue") == 0
    assert sorted(count.answers) == list(range(pushed))


@pytest.mark.long
def test_a_subscription_outlives_the_leader(cluster: Cluster) -> None:
    """The subscriber learns that messages may be missing, and receives later ones."""
    leader = cluster.wait_for_leader()
    with connect(url(cluster), timeout=30) as client, client.subscribe("news") as subscription:
        client.publish("news", 1)
        assert subscription.get(30) == Message(b"news", b"1")
        cluster.kill(leader)
        assert isinstance(subscription.get(30), Missed)
        cluster.wait_for_leader(but_not=leader)
        cluster.wait(
            "a message to be heard", lambda: client.publish("news", 2) >= 0 and subscription.get(0.2) is not None
        )
        cluster.start(leader)


@pytest.mark.harmless
def test_a_request_that_no_node_accepts_is_an_error(cluster: Cluster) -> None:
    """Too many arguments, or too many bytes: the error says that it did not happen, and the client goes on, in a session too."""
    with connect(url(cluster), timeout=20) as client:
        client.incr("n")
        with pytest.raises(ReplyError) as many:
            client.rpush("l", *[b"x"] * (1 << 20))
        with pytest.raises(ReplyError) as large:
            client.set("big", b"x" * (33 << 20))
        assert many.value.definite
        assert large.value.definite
        with pytest.raises(ReplyError):
            client.transact(lambda t: [t.set("many", bytes(1 << 20)) for _ in range(33)], "n")
        assert client.exists("l", "big") == 0
        assert client.incr("n") == 2
        assert client.get("many") is None


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no SIGSTOP")
def test_a_node_that_hangs_is_passed_over(cluster: Cluster) -> None:
    """The leader is stopped in the middle, not ended: its connections stay open and nothing comes. Calls go on elsewhere in their time."""
    with connect(url(cluster), timeout=20) as client:
        assert client.incr("n") == 1
        leader = cluster.wait_for_leader()
        cluster.process(leader).signal(signal.SIGSTOP)
        try:
            assert client.incr("n") == 2
            with client.transaction("n") as transaction:
                transaction.incr("n")
            assert transaction.results == [3]
        finally:
            cluster.process(leader).signal(signal.SIGCONT)
        assert client.incr("n") == 4


@pytest.mark.long
def test_without_a_quorum_the_client_reports_the_outcome_in_time(cluster: Cluster) -> None:
    """Two nodes of three are gone: writes and reads end within their deadline with what is true, and go on when one is back."""
    with connect(url(cluster), timeout=1.5) as client:
        client.set("k", "before")
        gone = cluster.followers()
        cluster.kill(*gone)
        began = time.monotonic()
        with pytest.raises((Unavailable, Uncertain)):
            client.set("k", "after")
        with pytest.raises(Unavailable):
            client.get("k")
        assert time.monotonic() - began < REFUSAL_SECONDS
        cluster.start(gone[0])
        assert client.within(30).get("k") in (b"before", b"after")


@pytest.mark.long
def test_a_client_outlives_every_node(cluster: Cluster) -> None:
    """All nodes are killed and started again: the same client goes on, and its session is as it was."""
    with connect(url(cluster), timeout=40) as client:
        assert client.incr("n") == 1
        cluster.kill(*cluster.names)
        for name in cluster.names:
            cluster.start(name)
        assert client.incr("n") == 2


@pytest.mark.harmless
def test_a_client_goes_to_the_leader(cluster: Cluster) -> None:
    """Wherever it begins, its connection ends up at the node that leads, which then has one hop less to make."""
    leader = cluster.wait_for_leader()
    for name in cluster.names:
        others = [other for other in cluster.names if other != name]
        with connect("raftkv://" + ",".join(cluster.address(each) for each in (name, *others))) as client:
            client.get("k")
            assert (
                client.execute("INFO", "server").count(
                    b"tcp_port:" + cluster.address(leader).rpartition(":")[2].encode()
                )
                == 1
            )
