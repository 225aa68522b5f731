"""An embedded node does not depend on its program's working directory, finalizers or signal handlers."""

import signal
import socket
import threading
from concurrent.futures import Future
from pathlib import Path

import pytest

import raftkv
from raftkv.storage.state import write_back
from tests.objects.conftest import DEADLINE_SECONDS, eventually, node_at


def in_node(node, call):
    """Return the result of `call` in the node's event loop, where the collector might run it as a finalizer."""
    outcome = Future()

    def run():
        try:
            outcome.set_result(call())
        except Exception as error:
            outcome.set_exception(error)

    node._run._loop.call_soon_threadsafe(run)
    return outcome.result(DEADLINE_SECONDS)


def test_a_node_keeps_its_directories(tmp_path, monkeypatch, own_logging):
    """Also when it is started again from another working directory."""
    (tmp_path / "other").mkdir()
    monkeypatch.chdir(tmp_path)
    with node_at(Path("data"), backup_to="backups") as node:
        monkeypatch.chdir("other")
        node.client.set("k", "v")
    with node:
        assert (node.client.get("k"), node.status().leader) == (b"v", "n1")
    assert (node._settings.backup_to, list(Path().iterdir())) == (str(tmp_path / "backups"), [])


def test_a_finalizer_cannot_make_the_node_wait_for_itself(make_node):
    """Its calls are refused, through whichever client, but it may close the node."""
    node = make_node().start()
    for source in (node, node.url):
        with pytest.raises(raftkv.InvalidRequest, match="finalizer"):
            in_node(node, raftkv.ReplicatedDict(source, "d").clear)
    in_node(node, node.close)
    eventually(lambda: not node.running)


def test_signal_handlers_neither_see_nor_block_the_node(make_node, monkeypatch):
    """A broken connection raises no SIGPIPE, and a handler may close a node that is being closed."""
    node = make_node().start()
    previous = signal.signal(signal.SIGPIPE, lambda *_: node.close())
    try:
        near, far = socket.socketpair()
        far.close()
        with near, pytest.raises(BrokenPipeError):
            in_node(node, lambda: near.send(b"x"))
        assert node.client.set("k", "v")
        monkeypatch.setattr(node._run, "end", lambda: monkeypatch.undo() or signal.raise_signal(signal.SIGPIPE))
        node.close()
    finally:
        signal.signal(signal.SIGPIPE, previous)
    assert not node.running


def test_a_handler_that_interrupts_a_local_read_does_not_deadlock(make_node, monkeypatch):
    """The read holds the lock of the node's store, which the handler's calls need."""
    client = make_node().start().client.reading("local")
    client.hset("h", mapping=dict.fromkeys("ab", "x" * 10_000))
    places, refused = write_back._places, []

    def interrupted(*arguments):
        if threading.current_thread() is threading.main_thread():
            for call in (client.get, client.incr):
                with pytest.raises(raftkv.InvalidRequest, match="handler"):
                    call("k")
                refused.append(call)
        return places(*arguments)

    monkeypatch.setattr(write_back, "_places", interrupted)
    assert (len(client.hgetall("h")), bool(refused), client.incr("k")) == (2, True, 1)
