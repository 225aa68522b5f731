"""The leader is killed during a transaction, a blocking pop, a subscription and a long pipeline.

A client of a surviving node sees only a pause. A client of the killed node loses its connection: its acknowledged
writes are kept, and each unacknowledged one is applied completely or not at all.
"""

import threading
from collections import Counter
from contextlib import suppress
from typing import cast

import pytest
import redis

from tests.conformance.wire import Wire, WireConnection, connect_tcp
from tests.e2e.cluster import Cluster
from tests.e2e.probes import blocked

CLEAR = ("UNCERTAIN", "CLUSTERDOWN", "OVERLOADED")
"""What a request that was not served may be told."""
LONG = 10_000


def connect(cluster: Cluster, node: str) -> WireConnection:
    """A connection that gives what a node says as it is on the wire."""
    return connect_tcp(cluster.address(node))


def until_closed(connection: WireConnection) -> list[Wire]:
    """Everything that still comes before the connection ends."""
    found = []
    while True:
        try:
            found.append(connection.receive())
        except ConnectionError:
            return found


def numbers(replies: list[Wire]) -> list[int]:
    """What integer replies say; everything else must be a clear error."""
    others = [reply for reply in replies if reply.kind != b":"]
    assert all(reply.is_error and reply.data.decode().startswith(CLEAR) for reply in others), others[:3]
    return [int(reply.data) for reply in replies if reply.kind == b":"]


@pytest.mark.long
def test_queued_transaction_survives_a_leader_kill(cluster: Cluster) -> None:
    """Killed between MULTI and EXEC: a client of another node executes what it has queued; if what it watches has changed under the next
    leader, nothing of it happens. Of what was queued at the killed node nothing happens either."""
    leader = cluster.wait_for_leader()
    [node, other] = cluster.followers()
    with connect(cluster, leader) as lost, connect(cluster, node) as one, connect(cluster, other) as two:
        queued = b"+QUEUED\r\n"
        for connection, key in ((lost, b"a"), (one, b"b"), (two, b"c")):
            asked = connection.ask([b"watch", key], [b"multi"], [b"incr", key], [b"incr", key])
            assert [reply.raw for reply in asked] == [b"+OK\r\n", b"+OK\r\n", queued, queued]
        cluster.kill(leader)
        assert until_closed(lost) == []
        cluster.wait_for_leader(but_not=leader)
        assert cluster.redis(node).incrby("c", 10) == 10
        assert [reply.raw for reply in one.ask([b"exec"], [b"get", b"b"])] == [b"*2\r\n:1\r\n:2\r\n", b"$1\r\n2\r\n"]
        assert [reply.raw for reply in two.ask([b"exec"], [b"get", b"c"])] == [b"*-1\r\n", b"$2\r\n10\r\n"]
        assert [reply.raw for reply in one.ask([b"exists", b"a"])] == [b":0\r\n"]


@pytest.mark.long
def test_a_transaction_sent_to_the_leader_that_dies_is_done_or_not(cluster: Cluster) -> None:
    """Killed while it executes the transactions of clients of its own: each was done as a whole or not at all, and those that were
    acknowledged were done, in the order in which they were sent."""
    leader = cluster.wait_for_leader()
    connections = [connect(cluster, leader) for _ in range(4)]
    sent = 500
    for connection in connections:
        connection.send([[b"multi"], [b"incr", b"a"], [b"incr", b"b"], [b"exec"]] * sent)
    first = [connections[0].receive() for _ in range(4)]
    cluster.kill(leader)
    replies = [[*first, *until_closed(connections[0])], *map(until_closed, connections[1:])]
    acknowledged = [[numbers(list(reply.items)) for reply in each if reply.kind == b"*"] for each in replies]
    for connection in connections:
        connection.__exit__(None, None, None)
    counted = [one for each in acknowledged for one, other in each if one == other]
    assert len(counted) == len(set(counted)) == sum(map(len, acknowledged)) >= 1
    assert all(each == sorted(each) for each in acknowledged)
    cluster.wait_for_leader(but_not=leader)
    a, b = (
        int(cast("str", value)) for value in cast("list[object]", cluster.redis(cluster.running()[0]).mget("a", "b"))
    )
    assert max(counted) <= a == b <= 4 * sent


@pytest.mark.long
def test_elements_go_to_one_client_each_while_the_leader_dies(cluster: Cluster) -> None:
    """Clients of every node wait for elements when the leader is killed under them: no element is delivered twice; none is lost but one for
    each client of the killed node, for whom it may have been taken."""
    leader = cluster.wait_for_leader()
    names = [leader, leader, *cluster.followers()]
    popped: list[list[bytes]] = [[] for _ in names]

    def consume(number: int) -> None:
        with connect(cluster, names[number]) as connection:
            while True:
                connection.send([[b"blpop", b"queue", b"0"]])
                try:
                    popped[number].append(connection.receive().items[1].data)
                except ConnectionError:
                    return
                if popped[number][-1] == b"stop":
                    return

    consumers = [threading.Thread(target=consume, args=(number,)) for number in range(len(names))]
    for consumer in consumers:
        consumer.start()
    cluster.wait("all clients to wait", lambda: sum(blocked(cluster, name) for name in cluster.names) == len(names))
    producer = cluster.redis(cluster.followers()[0])
    pushed = [b"%d" % number for number in range(300)]
    for number, element in enumerate(pushed):
        if number == 150:
            cluster.kill(leader)
        producer.rpush("queue", element)
    for _ in cluster.running():
        producer.rpush("queue", "stop")
    for consumer in consumers:
        consumer.join(60)
    got = Counter(element for each in popped for element in each if element != b"stop")
    assert set(got.values()) == {1}
    assert set(got) <= set(pushed)
    assert len(pushed) - len(got) <= 2
    assert all(each[-1:] == [b"stop"] for each in popped[2:])
    assert producer.llen("queue") == 0


@pytest.mark.long
def test_subscribers_of_other_nodes_hear_on(cluster: Cluster) -> None:
    """A subscriber of a node that lives gets every message that is published at another one that lives, in its order, before and after
    the kill; one of the killed node is disconnected."""
    leader = cluster.wait_for_leader()
    [node, other] = cluster.followers()
    with connect(cluster, leader) as lost, connect(cluster, node) as heard:
        for connection in (lost, heard):
            assert connection.ask([b"subscribe", b"news"])[0].items[2].raw == b":1\r\n"
        publisher = cluster.redis(other)

        def connected() -> bool:
            found = publisher.info("clients")
            assert isinstance(found, dict)
            return int(found["cluster_connections"]) == 2

        cluster.wait(f"{other} to be connected", connected)
        for number in range(200):
            if number == 100:
                cluster.kill(leader)
            publisher.publish("news", number)
        assert [heard.receive().items[2].data for _ in range(200)] == [b"%d" % number for number in range(200)]
        told = [reply.items[2].data for reply in until_closed(lost)]
    assert told == [b"%d" % number for number in range(len(told))]
    assert len(told) <= 100


@pytest.mark.long
def test_a_long_pipeline_through_a_node_that_lives_keeps_its_order(cluster: Cluster) -> None:
    """Ten thousand writes in one piece to a follower, and the leader is killed when the first is answered: every reply is the right one, or
    a clear error, and in its place; what was acknowledged is there."""
    leader = cluster.wait_for_leader()
    [node, other] = cluster.followers()
    with connect(cluster, node) as connection:
        threading.Thread(
            target=connection.send, args=([[b"rpush", b"list", b"%d" % number] for number in range(LONG)],)
        ).start()
        first = connection.receive()
        cluster.kill(leader)
        replies = [first, *(connection.receive() for _ in range(LONG - 1))]
    lengths = numbers(replies)
    acknowledged = [number for number, reply in enumerate(replies) if reply.kind == b":"]
    stored = cast("list[str]", cluster.redis(other).lrange("list", 0, -1))
    kept = [int(element) for element in stored]
    assert kept == sorted(set(kept))
    assert [kept[length - 1] for length in lengths] == acknowledged
    assert len(acknowledged) >= 1


@pytest.mark.long
def test_a_long_pipeline_of_the_leader_that_dies_is_there_as_far_as_it_was_answered(cluster: Cluster) -> None:
    """Ten thousand writes in one piece to the leader, which is killed when the first is answered: what came before the connection ended is
    right, and all of it is there, in its order."""
    leader = cluster.wait_for_leader()
    with connect(cluster, leader) as connection:
        threading.Thread(
            target=_send, args=(connection, [[b"rpush", b"list", b"%d" % number] for number in range(LONG)])
        ).start()
        first = connection.receive()
        cluster.kill(leader)
        lengths = numbers([first, *until_closed(connection)])
    assert lengths == list(range(1, len(lengths) + 1))
    cluster.wait_for_leader(but_not=leader)
    stored = cast("list[str]", cluster.redis(cluster.running()[0]).lrange("list", 0, -1))
    assert stored == [str(number) for number in range(len(stored))]
    assert len(lengths) <= len(stored) <= LONG


def _send(connection: WireConnection, requests: list[list[bytes]]) -> None:
    with suppress(ConnectionError):  # the node is dead by then; the test counts what it has answered
        connection.send(requests)


@pytest.mark.long
@pytest.mark.parametrize("transaction", [False, True])
def test_a_long_pipeline_of_redis_py_through_a_kill(cluster: Cluster, transaction: bool) -> None:
    """A pipeline of redis-py with ten thousand commands, as a transaction and not, is answered as if nobody had been killed, or says
    clearly what it does not know; as a transaction, all of it is there or nothing."""
    leader = cluster.wait_for_leader()
    [node, other] = cluster.followers()
    pipe = cluster.redis(node).pipeline(transaction=transaction)
    for _ in range(LONG):
        pipe.incr("n")
    outcome: list[object] = []

    def execute() -> None:
        try:
            outcome.append(pipe.execute(raise_on_error=transaction))
        except redis.RedisError as error:
            outcome.append(error)

    client = threading.Thread(target=execute)
    client.start()
    if not transaction:
        cluster.wait("the pipeline to be under way", lambda: cluster.redis(other).get("n"))
    cluster.kill(leader)
    client.join(90)
    count = int(cast("str | None", cluster.redis(other).get("n")) or 0)
    [found] = outcome
    if isinstance(found, list):
        answered = [reply for reply in found if isinstance(reply, int)]
        errors = [reply for reply in found if not isinstance(reply, int)]
        assert all(isinstance(error, redis.RedisError) and str(error).startswith(CLEAR) for error in errors)
        assert answered == sorted(set(answered))
        assert len(answered) <= count <= len(answered) + len(errors)
    else:
        assert transaction
        assert str(found).startswith(CLEAR)
        assert count in (0, LONG)
