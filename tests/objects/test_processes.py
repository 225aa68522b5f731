"""Every object, with every source, after a fork, after pickling and after a restart: it works or says why not."""

from __future__ import annotations

import asyncio
import multiprocessing
import pickle
import queue
import threading
from contextlib import ExitStack

import pytest

import raftkv
from raftkv import InvalidRequest, ReplicatedDict, Unavailable, aio
from raftkv.objects import dict_watch
from tests.objects.conftest import DEADLINE_SECONDS, eventually
from tests.objects.process_cells import KINDS, SECONDS, WORKS, name_of, outcome, use_all

pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")

NOT_PICKLED = {"machine", "dict watch", "on_change", "registry watch", "tasks", "task", "task handle"}


@pytest.fixture(params=[("node", "client"), ("shared node", "URL")], ids=" and ".join)
def matrix(request, make_node):
    """A running node, and every kind of object for two of the sources."""
    own, remote = request.param
    node = make_node(shared=own == "shared node").start()
    url = f"{node.url}&timeout={SECONDS}"
    with ExitStack() as stack:
        client = stack.enter_context(raftkv.connect(url))
        objects = {}
        for kind, (make, _) in KINDS.items():
            objects[own, kind] = make(node, name_of(own, kind))
            other = url if remote == "URL" else raftkv.connect_async(url) if "asyncio" in kind else client
            objects[remote, kind] = make(other, name_of(remote, kind))
        for (_, kind), made in objects.items():
            if kind in ("machine", "dict watch", "registry watch", "on_change"):
                stack.callback((made[0] if kind == "on_change" else made).close)
        yield node, objects


def in_child(method, function, *arguments):
    """Return the result of `function` in a new process. A forked one inherits the arguments."""
    context = multiprocessing.get_context(method)
    receiver, sender = context.Pipe(duplex=False)
    child = context.Process(target=_send_result, args=(sender, function, arguments))
    child.start()
    try:
        sender.close()
        assert receiver.poll(4 * DEADLINE_SECONDS)
        return receiver.recv()
    finally:
        child.kill()
        child.join()
        receiver.close()


def _send_result(sender, function, arguments):
    sender.send(function(*arguments))


def failures(outcomes):
    return {cell: found for cell, found in outcomes.items() if found != WORKS}


@pytest.mark.long
def test_after_a_fork(matrix, caplog):
    """Only the parent's unshared node refuses. Callbacks stay with the parent, and the child logs that."""
    node, objects = matrix
    listeners = {cell: objects.pop(cell) for cell in list(objects) if cell[1] == "on_change"}
    outcomes, log = in_child("fork", lambda: (use_all(node.url, objects), caplog.text))
    refused = failures(outcomes)
    assert set(refused) == {cell for cell in objects if cell[0] == "node"}, refused
    assert all(found.startswith("InvalidRequest") and "parent" in found for found in refused.values()), refused
    for cell in listeners:
        assert f'callback_not_inherited source="on_change of {name_of(*cell)}"' in log
    assert failures(use_all(node.url, listeners)) == {}, "the parent is not disturbed"


@pytest.mark.long
def test_after_pickling_to_a_spawned_process(matrix):
    """What belongs to its process refuses to be pickled, and everything else works."""
    node, objects = matrix
    pickled = {}
    refused = failures(
        {cell: outcome(lambda c=cell, o=made: pickled.setdefault(c, pickle.dumps(o))) for cell, made in objects.items()}
    )
    assert set(refused) == {cell for cell in objects if cell[1] in NOT_PICKLED}, refused
    assert all(found.startswith("InvalidRequest") and "cannot be pickled" in found for found in refused.values()), (
        refused
    )
    assert failures(in_child("spawn", use_all, node.url, pickled)) == {}


@pytest.mark.long
def test_after_the_node_is_started_again(matrix):
    """Everything continues."""
    node, objects = matrix
    node.close()
    node.start()
    assert failures(use_all(node.url, objects)) == {}


def copied(made):
    return pickle.loads(pickle.dumps(made))  # noqa: S301


@pytest.mark.long
def test_a_copy_keeps_the_login_database_and_options_but_no_lock(make_node):
    """That holds for a client, a node and a node's client."""
    with make_node(password="a password") as node, raftkv.connect(node.url, password="a password", db=2) as client:
        copy = copied(ReplicatedDict(client.reading("session"), "d").within(20))
        copy["a"] = 1
        assert (client.hlen("d"), node.client.hlen("d")) == (1, 0)
        assert (copy._plain()._view.reads, copy._seconds()) == ("session", 20)
        for source in (node, node.client):
            assert copied(raftkv.ReplicatedCounter(source, "n")).add() == int(node.client.get("n"))
        with raftkv.Lock(node, "job") as lock:
            assert not copied(lock).acquire(timeout=0)


tasks = raftkv.Tasks("raftkv://127.0.0.1:1")


@tasks.task
def top_level_task() -> None:
    """A task that other processes can import."""


def test_a_task_is_pickled_by_its_name():
    """A task with options has no such name, and refuses."""
    assert copied(top_level_task) is top_level_task
    with pytest.raises(InvalidRequest, match="has options"):
        pickle.dumps(top_level_task.options(delay=1))


def test_a_node_that_no_other_process_can_reach_refuses(make_node):
    """The error says how to make it reachable."""
    with make_node(client=None) as node:
        for made in (node, ReplicatedDict(node, "d"), raftkv.Lock(node.client, "l"), raftkv.fs.FileSystem(node)):
            with pytest.raises(InvalidRequest, match="shared=True"):
                pickle.dumps(made)


@pytest.mark.long
def test_a_copy_does_not_keep_a_shared_node_running(make_node):
    """It is a client of the node, and never its host."""
    with make_node(client=None, shared=True) as node:
        copy = copied(ReplicatedDict(node, "d"))
        copy["a"] = 1
    with pytest.raises(Unavailable, match="no process runs the shared node"):
        copy.within(0.1)["a"]


@pytest.mark.long
def test_watches_and_callbacks_continue_after_a_long_stop(make_node, monkeypatch):
    """An iteration ends with its node, and no thread or task is left. The changes after a restart still arrive."""
    monkeypatch.setattr(dict_watch, "RESTART_SECONDS", 0)
    node, heard = make_node().start(), queue.SimpleQueue()
    settings = ReplicatedDict(node, "paused")

    async def main():
        with settings.watch() as watch, settings.on_change(heard.put):  # noqa: SIM117
            with await aio.ReplicatedDict(node, "paused").on_change(heard.put):
                await asyncio.to_thread(node.close)
                assert list(watch) == []
                with pytest.raises(Unavailable, match="not running"):
                    watch.get(DEADLINE_SECONDS)
                await asyncio.to_thread(eventually, lambda: len(node._internal_handle._awaiting_start) == 2)
                assert "raftkv-watch-paused" not in [thread.name for thread in threading.enumerate()]
                await asyncio.to_thread(node.start)
                settings["a"] = 1
                assert next(watch).key == "a"
                for _ in range(2):
                    assert (await asyncio.to_thread(heard.get, timeout=DEADLINE_SECONDS)).key == "a"

    asyncio.run(main())


@pytest.mark.long
def test_a_pickled_dict_leaves_the_cache_behind(make_node):
    """The copy reads through a client."""
    items = raftkv.ReplicatedDict(make_node().start(), "pickled")
    items["a"] = 1
    assert items["a"] == 1
    copy = pickle.loads(pickle.dumps(items))  # noqa: S301 - its own data
    items["a"] = 2
    assert copy["a"] == 2
