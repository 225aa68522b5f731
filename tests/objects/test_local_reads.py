"""Direct local reads from the state of an embedded node."""

import threading
from types import SimpleNamespace
from typing import Any, cast

import pytest

import raftkv
from raftkv import Node, ReplicatedDict
from raftkv.node.replica.replica import Replica
from raftkv.server.clients.local_reads import NOT_LOCAL, LocalReader
from tests.kv.driver import Driver
from tests.objects.conftest import MakeNode

REQUESTS = [
    "GET t", "GET none", "GET h", "STRLEN t", "EXISTS t none", "MGET t none h", "TYPE h", "HGET h a", "HGET h none", "HGETALL h",
    "HGETALL none", "HKEYS h", "HEXISTS h a", "LRANGE l 0 -1", "LINDEX l 9", "SMEMBERS s", "SISMEMBER s 1", "ZRANGE z 0 -1 WITHSCORES",
    "ZSCORE z a", "XRANGE x - +", "XREAD STREAMS x 0", "TTL t", "HRANDFIELD h", "GET", "KEYS *", "OBJECT ENCODING t",
]  # fmt: skip


@pytest.mark.long
def test_a_local_read_matches_the_reply_of_the_node(node: Node) -> None:
    """Every type of reply and of error; twice, for what is kept."""
    client = node.client
    client.flushall()
    for request in "SET t text", "HSET h a 1 b 2", "RPUSH l 1 2 3", "SADD s 1 a", "ZADD z 1.5 a 2 b", "XADD x 1-1 f v":
        client.execute(*request.split())
    found = 0
    for request in REQUESTS * 2:
        args = request.split()
        answers: list[Any] = []
        for asked in (client.reading("local"), raftkv.connect(node.url).reading("local")):
            try:
                answers.append(asked.execute(*args))
            except raftkv.ReplyError as error:
                answers.append(str(error))
        if args[0] != "HRANDFIELD":
            assert answers[0] == answers[1], request
        found += node.state.read(tuple(map(str.encode, args))) is not NOT_LOCAL
    assert found == 2 * (len(REQUESTS) - 3), (
        "only what depends on time or chance, and what visits all keys, is for the node"
    )


@pytest.mark.long
def test_a_thread_never_sees_a_part_of_a_write(node: Node) -> None:
    """Two fields that are always changed together are the same in every read, also while the hash is deleted and recreated, and no read
    goes back."""
    pair = ReplicatedDict(node, "pair")
    pair.update(a=0, b=0)
    over = threading.Event()
    seen: list[int] = []
    torn: list[object] = []

    def read() -> None:
        while not over.is_set():
            state = pair.copy()
            if len(state) != 2 or state["a"] != state["b"]:
                torn.append(state)
            seen.append(state["a"])

    readers = [threading.Thread(target=read) for _ in range(2)]
    for reader in readers:
        reader.start()
    for number in range(1, 60):
        with node.client.transaction() as transaction:
            transaction.delete("pair")
            transaction.hset("pair", mapping={"a": number, "b": number})
        assert pair["a"] == number, "a program reads what it has written"
    over.set()
    for reader in readers:
        reader.join()
    assert not torn
    assert len(set(seen)) > 10


@pytest.mark.long
def test_a_closed_node_serves_no_local_reads(make_node: MakeNode) -> None:
    """Whatever was kept: a program must not go on with the state of a node that does not run."""
    node = make_node()
    with node:
        settings = ReplicatedDict(node, "settings")
        settings["colour"] = "blue"
        assert settings["colour"] == "blue"
        client = node.client.reading("local")
        assert client.hget("settings", "colour") == b'"blue"'
    with pytest.raises(raftkv.Unavailable):
        settings["colour"]
    with pytest.raises(raftkv.Unavailable):
        client.hget("settings", "colour")
    with node:
        assert settings["colour"] == "blue"


def test_cached_reads_do_not_survive_a_replaced_state() -> None:
    """After a snapshot, moments are counted again: another state may have reached the number that belongs to what was kept."""
    before, after = Driver(), Driver()
    before.write("SET k old")
    after.write("SET k new")
    replica = SimpleNamespace(machine=before.machine, ready_to_serve=True, leader="n1")
    state = LocalReader(lambda: cast(Replica, replica), {})
    assert state.read((b"GET", b"k")) == b"old"
    replica.machine = after.machine
    assert before.machine.write_sequence == after.machine.write_sequence
    assert state.read((b"GET", b"k")) == b"new"


def test_a_waiting_reader_is_notified_of_changes(make_node: MakeNode) -> None:
    """What came before it began to wait counts too, and so does the end of the node."""
    with make_node() as node:
        news = node.state.notifier_for(b"stream")
        for number in range(1, 4):
            known = news.count
            node.client.xadd("stream", {"f": "v"})
            news.wait(known, 30)
            assert news.count != known
            assert node.state.read((b"XLEN", b"stream")) == number
        known = news.count
        node.client.xadd("another", {"f": "v"})
        node.client.exists("another")  # the entry of the log has been dealt with
        assert news.count == known
    assert news.count != known


@pytest.mark.long
def test_a_failed_node_serves_no_local_reads(make_node: MakeNode) -> None:
    """It may be long in ending, if its disk hangs, and no client is answered meanwhile: its state may be what was wrong."""
    with make_node() as node:
        node.client.set("k", "v")
        state, server = node.state, node._live_run()._server
        assert state.read((b"GET", b"k")) == b"v"
        server._runtime.failure = raftkv.StorageError("the disk hangs")
        assert state.read((b"GET", b"k")) is NOT_LOCAL
        server._runtime.failure = None


def test_how_long_a_consumer_is_idle_is_for_the_node(node: Node) -> None:
    """It grows while nothing is written, and what is kept does not."""
    client = node.client
    client.xadd("stream", {"f": "v"})
    client.xgroup_create("stream", "group", "0")
    client.xreadgroup("group", "one", {"stream": ">"})
    for request in "XPENDING stream group - + 9", "XINFO CONSUMERS stream group":
        assert client.execute(*request.split())
        assert node.state.read(tuple(map(str.encode, request.split()))) is NOT_LOCAL
