"""An embedded node does not depend on its program's working directory, finalizers or signal handlers."""

import signal
import socket
import sys
from pathlib import Path

import pytest

import raftkv
from raftkv.server.clients.local_reads import NOT_LOCAL
from tests.objects.conftest import DEADLINE_SECONDS, eventually, in_node, node_at


@pytest.mark.long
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


@pytest.mark.long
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


@pytest.mark.long
@pytest.mark.parametrize("source", ["node", "client"])
def test_a_handler_can_write_whatever_read_it_interrupts(node, request, source):
    """A trace function stands for the handler. It runs once at each line that a read executes."""
    with raftkv.connect(node.url) as client:
        where = node if source == "node" else client
        items = raftkv.ReplicatedDict(where, request.node.name).within(DEADLINE_SECONDS)
        counter = raftkv.ReplicatedCounter(where, f"{items.name} count").within(DEADLINE_SECONDS)
        stored, lines, sums = dict.fromkeys("ab", "x" * 10_000), set(), []

        def handler(frame, event, argument):
            if (frame.f_code, frame.f_lineno) not in lines:
                lines.add((frame.f_code, frame.f_lineno))
                sums.append(counter.add())
            return handler

        previous = sys.gettrace()
        for _ in range(3):  # a write makes a local read start again, so later rounds get further
            items.update(stored)
            sys.settrace(handler)
            try:
                found = dict(items.items()), dict(items.scan()), items["a"]
            finally:
                sys.settrace(previous)
            assert found == (stored, stored, stored["a"])
    assert sums == list(range(1, len(lines) + 1))
    assert source == "client" or any(code.co_qualname == "RocksStore.scan" for code, _ in lines)


def test_a_local_read_leaves_many_tombstones_to_the_node(node):
    """It takes no lock, so it cannot use the store's memory of such ranges."""
    items = raftkv.ReplicatedDict(node, "churned").within(DEADLINE_SECONDS)
    items.update({f"{number:03}": "x" * 100 for number in range(300)})
    node.client.hdel("churned", *sorted(items)[2:])
    in_node(node, node.state._replica().machine._store.view).close()  # drains the write-back cache
    assert node.state.read((b"HKEYS", b"churned")) is NOT_LOCAL
    assert sorted(items) == ["000", "001"]
