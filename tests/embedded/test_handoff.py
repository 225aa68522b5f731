"""The writes of a program reach its embedded node through a handoff, and keep their retries."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import raftkv
from raftkv import ReplicatedDict, ReplicatedList, ReplicatedQueue
from raftkv.client.pool import Connection
from raftkv.net.handoff import Handoff
from raftkv.server.clients.in_process import InProcessConnection
from tests.objects.conftest import DEADLINE_SECONDS, eventually

pytestmark = pytest.mark.long


def test_no_object_writes_to_the_socket(node, monkeypatch):
    items, row, queue = ReplicatedDict(node, "items"), ReplicatedList(node, "row"), ReplicatedQueue(node, "queue")

    def write():
        items["a"] = 1
        items.modify("a", lambda n: n + 1)
        row.append(1)
        queue.put(1)
        node.client.transact(lambda t: row.using(t).append(items.using(t).pop("a")))

    write()
    with monkeypatch.context() as patch:
        patch.delattr(Connection, "_send")
        write()
    assert (list(row), items.copy()) == ([1, 2, 1, 2], {})


def test_a_write_whose_reply_is_lost_is_retried_and_applied_once(node, monkeypatch):
    client = node.client.within(DEADLINE_SECONDS)
    assert client.incr("lost") == 1

    def lose_reply(connection, reply, protocol):
        monkeypatch.undo()
        connection.transport.abort()
        return True

    monkeypatch.setattr(InProcessConnection, "try_fast_reply", lose_reply)
    assert [client.incr("lost"), client.incr("lost")] == [2, 3]


def test_writes_outlast_client_kill(node):
    client, stop = node.client.within(DEADLINE_SECONDS), threading.Event()

    def count():
        replies = [client.incr("killed")]
        while not stop.is_set():
            replies.append(client.incr("killed"))
        return replies

    with ThreadPoolExecutor(1) as pool, raftkv.connect(node.url, timeout=DEADLINE_SECONDS) as killer:
        writer = pool.submit(count)
        try:
            for _ in range(10):
                eventually(lambda: killer.execute("CLIENT", "KILL", "TYPE", "normal"))
        finally:
            stop.set()
        assert writer.result() == [*range(1, int(killer.get("killed")) + 1)]


def test_a_node_that_crashes_wakes_its_caller(make_node, monkeypatch):
    node, sent, exchange = make_node().start(), threading.Event(), Handoff.exchange
    client = node.client.within(10 * DEADLINE_SECONDS)
    client.incr("n")
    node._run.crash()
    monkeypatch.setattr(Handoff, "exchange", lambda *arguments: sent.set() or exchange(*arguments))
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(client.incr, "n")
        assert sent.wait(DEADLINE_SECONDS)
        node.close()
        assert isinstance(writer.exception(DEADLINE_SECONDS), raftkv.Uncertain)
