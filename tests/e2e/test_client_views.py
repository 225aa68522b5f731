"""The Python client's consistency levels and read balancing on real nodes that fail."""

import asyncio
import threading
from functools import partial
from typing import Any

import pytest

from raftkv import UnderReplicated, connect, connect_async
from raftkv.client import AsyncClient, Client
from tests.e2e.client_load import Count, kill_a_leader, url
from tests.e2e.cluster import Cluster

ROUNDS = 2000
"""Writes that are read again, by all threads together."""
THREADS = 3


def gets(cluster: Cluster, name: str) -> int:
    """How many GETs a node has served since it started."""
    with cluster.redis(name) as client:
        statistics: Any = client.info("commandstats")
    return int(statistics.get("cmdstat_get", {"calls": 0})["calls"])


def write_and_read(client: Client[bytes], key: str, count: Count) -> None:
    """A thread's work: read each write at whatever node comes next, and another thread's key now and then, which never goes back."""
    session = client.reading("session").spreading("round-robin")
    highest = 0
    try:
        while count.take(1):
            value = client.incr(key)
            assert session.get(key) == b"%d" % value
            other = int(session.get("views:0") or 0)
            assert other >= highest
            highest = other
            count.done([value])
    except Exception as error:
        count.errors.append(error)


@pytest.mark.exhaustive
def test_a_session_reads_its_writes_at_any_node_through_kills(cluster: Cluster) -> None:
    """Threads that share a client write, and read that at one node after the other, while the leader is killed and started again, twice: no
    call fails, and none sees less than what was written or read before."""
    count = Count(ROUNDS)
    with connect(url(cluster), timeout=30) as client:
        threads = [
            threading.Thread(target=write_and_read, args=(client, f"views:{number}", count))
            for number in range(THREADS)
        ]
        for thread in threads:
            thread.start()
        for kill in (1, 2):
            cluster.wait(f"rounds before kill {kill}", partial(count.reached, ROUNDS * kill // 4))
            kill_a_leader(cluster)
        for thread in threads:
            thread.join(90)
    assert count.errors == []
    assert len(count.answers) == ROUNDS
    cluster.wait_until_equal()


@pytest.mark.long
def test_reads_are_spread_and_come_back_to_a_node_that_does(cluster: Cluster) -> None:
    """In turn each node serves the same; one that is dead nothing, and no call fails for it; when it is back it has its share again. Writes
    go to the leader meanwhile."""
    with connect(url(cluster) + "?spread=round-robin", timeout=30) as client:
        client.set("k", "v")

        def served() -> dict[str, int]:
            before = {name: gets(cluster, name) for name in cluster.names}
            for _ in range(90):
                assert client.get("k") == b"v"
            return {name: gets(cluster, name) - before[name] for name in cluster.names}

        even = dict.fromkeys(cluster.names, 30)
        assert any(served() == even for _ in range(3)), (
            "not even one time of three, though a node that is slow for a moment is passed over"
        )
        dead = cluster.followers()[0]
        cluster.kill(dead)
        for _ in range(90):
            assert client.get("k") == b"v"
        cluster.start(dead)
        cluster.wait_until_equal()

        def serves() -> bool:
            assert client.get("k") == b"v"
            return gets(cluster, dead) > 10

        cluster.wait("the node to have its share", serves)


@pytest.mark.harmless
def test_a_name_finds_all_nodes(cluster: Cluster) -> None:
    """The nodes call themselves by numbers, and the URL names one of them by a name that leads there."""
    port = cluster.address(cluster.names[0]).rpartition(":")[2]
    with connect(f"raftkv://localhost:{port}?spread=round-robin", timeout=30) as client:
        client.set("k", "v")
        before = {name: gets(cluster, name) for name in cluster.names}
        for _ in range(30):
            client.get("k")
        assert all(gets(cluster, name) > before[name] for name in cluster.names)


@pytest.mark.harmless
@pytest.mark.parametrize("level", ["lease", "session", "local"])
def test_every_level_is_served_by_every_node(cluster: Cluster, level: str) -> None:
    """By both clients; pipelines too, and what is written in them is read."""

    async def through_loop() -> None:
        client: AsyncClient[bytes]
        async with connect_async(url(cluster), timeout=30) as client:
            view = client.spreading("random").reading(level)  # type: ignore[arg-type]
            await client.set("k", "w")
            cluster.wait_until_equal()
            assert set(await asyncio.gather(*(view.get("k") for _ in range(50)))) == {b"w"}

    with connect(url(cluster), timeout=30) as client:
        view = client.spreading("random").reading(level)  # type: ignore[arg-type]
        assert view.pipeline().set("k", "v").get("k").execute() == [True, b"v"]
        cluster.wait_until_equal()
        assert {view.get("k") for _ in range(30)} == {b"v"}
        assert client.reading("bounded", 10).spreading("random").get("k") == b"v"
    asyncio.run(through_loop())


@pytest.mark.long
def test_an_under_replicated_write_is_reported_within_the_timeout(cluster: Cluster) -> None:
    """The write is applied, and the error names the nodes that lack it. Other calls still wait only for a majority."""
    with connect(url(cluster), timeout=2) as client:
        assert client.writing("all").incr("n") == 1
        assert client.writing("leader").set("k", "v")
        assert client.writing("leader").incr("n") == 2
        dead = cluster.followers()[0]
        cluster.kill(dead)
        with pytest.raises(UnderReplicated, match=dead) as caught:
            client.writing("all").incr("n")
        assert caught.value.definite
        assert client.incr("n") == 4
        with pytest.raises(UnderReplicated), client.writing("all").transaction("n") as transaction:
            transaction.incr("n")
        cluster.start(dead)
        cluster.wait_until_equal()  # a start can outlast the wait for all nodes, whatever the timeout of the call
        assert client.within(30).writing("all").incr("n") == 6
