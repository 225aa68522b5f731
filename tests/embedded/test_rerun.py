"""Code that starts a node can run again in the same process, as in a notebook or a Streamlit script."""

import gc
import os
import shutil
import socket
import threading
from code import InteractiveInterpreter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import raftkv
from raftkv import Node, ReplicatedCounter
from raftkv.embedded.run import runs
from raftkv.errors import StorageError
from raftkv_cli.devcluster.processes import HOST, Ports


@pytest.fixture
def at(own_logging):
    """The arguments of a node without a client port. Nodes that a test leaves running are stopped."""
    before = set(runs)
    yield {"client": None, "peer": f"{HOST}:{Ports.free(1).peer[0]}", "timeout": 30}
    for run in sorted(runs - before, key=lambda run: not run.shared):
        run.end()


@pytest.mark.parametrize(
    "start", ["node = Node(directory, **at).start()", "node = Node(directory, **at); node.start()"]
)
def test_a_cell_that_runs_again_replaces_its_node(tmp_path, start, at):
    """Objects that other cells made from the first node keep working."""
    notebook = {"Node": Node, "directory": tmp_path, "at": at}
    cell = compile(start, "<cell>", "exec")
    InteractiveInterpreter(notebook).runcode(cell)
    counter = ReplicatedCounter(notebook["node"], "runs")
    counter.add()
    for _ in range(3):
        InteractiveInterpreter(notebook).runcode(cell)
    assert counter.add() == ReplicatedCounter(notebook["node"], "runs").get() == 2
    notebook["node"].close()
    with pytest.raises(raftkv.Unavailable, match="not running"):
        counter.get()


def test_the_first_node_refers_only_to_the_newest(tmp_path, at):
    """A chain would keep every node of every run."""
    first = Node(tmp_path, **at).start()
    newest = [Node(tmp_path, **at).start() for _ in range(3)][-1]
    assert first._ownership._successor is newest._ownership


@pytest.mark.long
@pytest.mark.parametrize("kind", ["plain", "shared", "ephemeral"])
def test_a_script_that_runs_again_leaks_nothing(tmp_path, at, kind):
    """Each run has fresh globals, as in Streamlit."""
    arguments = at | {"data_dir": None if kind == "ephemeral" else tmp_path, "shared": kind == "shared"}
    script = "node = raftkv.Node(**arguments).start(); clicks = raftkv.ReplicatedCounter(node, 'clicks').add()"

    def click(times):
        for _ in range(times):
            InteractiveInterpreter(names := {"raftkv": raftkv, "arguments": arguments}).runsource(script, symbol="exec")
            clicks = names["clicks"]
        gc.collect()
        return clicks, len(os.listdir("/dev/fd")), threading.active_count()

    (_, files, threads), (clicks, more_files, more_threads) = click(3), click(12)
    assert clicks == (1 if kind == "ephemeral" else 15)
    assert (more_files - files < 12, more_threads - threads < 12) == (True, True)


def test_runs_in_several_threads_do_not_interrupt_each_other(tmp_path, at):
    """Streamlit runs the script in one thread for each browser tab."""

    def click(_):
        counter = ReplicatedCounter(Node(tmp_path, **at).start(), "clicks")
        return [counter.add() for _ in range(5)]

    with ThreadPoolExecutor(4) as tabs:
        assert sorted(count for counts in tabs.map(click, range(12)) for count in counts) == list(range(1, 61))


def test_other_arguments_restart_the_node(tmp_path, at):
    """The edited cell takes effect."""
    first = Node(tmp_path, **at).start()
    ReplicatedCounter(first, "runs").add()
    address = f"{HOST}:{Ports.free(1).client[0]}"
    with Node(tmp_path, **at | {"client": address}), raftkv.connect(f"raftkv://{address}") as client:
        assert ReplicatedCounter(client, "runs").add() == ReplicatedCounter(first, "runs").get() == 2


def delete(directory):
    """Delete a directory in which a node may be creating files."""
    shutil.rmtree(directory.rename(directory.with_name("deleted")), ignore_errors=True)


def test_a_deleted_directory_gives_an_empty_node(tmp_path, at):
    """The earlier node must not continue on its deleted files."""
    first = Node(tmp_path / "data", **at).start()
    ReplicatedCounter(first, "runs").add()
    delete(tmp_path / "data")
    with Node(tmp_path / "data", **at) as second:
        assert ReplicatedCounter(second, "runs").get() == 0


@pytest.mark.long
@pytest.mark.parametrize("sharers", [1, 2])
def test_a_shared_node_starts_again_after_its_directory_is_deleted(tmp_path, at, sharers):
    earlier = [Node(tmp_path / "data", shared=True, **at).start() for _ in range(sharers)]
    count(earlier[0])
    delete(tmp_path / "data")
    for expected in (1, 2):
        with Node(tmp_path / "data", shared=True, **at) as node:
            assert count(node) == expected


@pytest.mark.long
def test_a_shared_node_that_has_lost_only_its_lock_file_keeps_running(tmp_path, at):
    first = Node(tmp_path, shared=True, **at).start()
    (tmp_path / "LOCK").unlink()
    with Node(tmp_path, shared=True, **at) as second:
        count(second)
    assert count(first) == 2


@pytest.mark.long
@pytest.mark.parametrize("same_node", [False, True])
def test_a_node_that_failed_on_its_deleted_directory_frees_the_path(tmp_path, at, same_node):
    """RocksDB allows a process one open database per path."""
    first = Node(tmp_path / "data", **at).start()
    count(first)
    delete(tmp_path / "data")
    first._run._loop.call_soon_threadsafe(first._run._server._runtime.fail, StorageError("the disk failed"))
    first._run._thread.join(30)
    assert first._run.failed
    if same_node:
        first.close()
    with first if same_node else Node(tmp_path / "data", **at) as second:
        assert count(second) == 1


@pytest.mark.long
def test_a_failed_node_keeps_its_directory_until_that_is_deleted(tmp_path, at):
    """Closing its state might write bad data."""
    first = Node(tmp_path / "data", **at).start()
    count(first)
    first._run._loop.call_soon_threadsafe(first._run._server._runtime.fail, StorageError("the disk failed"))
    first.close()
    with pytest.raises(raftkv.DirectoryInUse):
        Node(tmp_path / "data", **at | {"timeout": 0.3}).start()
    delete(tmp_path / "data")
    with Node(tmp_path / "data", **at) as second:
        assert count(second) == 1


def test_a_node_on_another_directory_is_never_touched(tmp_path, at):
    """That holds for the same address, and even if nothing refers to that node."""
    client = Node(tmp_path / "first", **at).start().client
    with pytest.raises(raftkv.CannotListen):
        Node(tmp_path / "second", **at).start()
    client.set("key", "value")


def test_a_node_with_another_name_is_refused(tmp_path, at):
    """Two members in one directory are a mistake, which must not stop the first."""
    first = Node(tmp_path, **at).start()
    with pytest.raises(raftkv.DirectoryInUse):
        Node(tmp_path, **at | {"name": "n2", "timeout": 0.3}).start()
    assert ReplicatedCounter(first, "runs").add() == 1


@pytest.mark.parametrize("keeps_first", [False, True])
def test_another_cell_attaches_to_a_shared_node(tmp_path, at, keeps_first):
    """Closing the second leaves the first running, unless nothing refers to it."""
    nodes = [Node(tmp_path, shared=True, **at).start() for _ in range(2)]
    first = nodes[0] if keeps_first else None
    del nodes[0]
    nodes[0].close()
    if keeps_first:
        assert ReplicatedCounter(first, "runs").add() == 1
        first.close()
    with Node(tmp_path, **at) as plain:
        assert ReplicatedCounter(plain, "runs").get() == keeps_first


def test_a_node_that_nothing_refers_to_is_replaced(tmp_path, at):
    """Its directory would otherwise stay locked until the program ends."""
    ReplicatedCounter(Node(tmp_path, **at).start(), "runs").add()
    gc.collect()
    with Node(tmp_path, **at) as node:
        assert ReplicatedCounter(node, "runs").add() == 2


def count(node):
    """Write through `node`."""
    return ReplicatedCounter(node, "runs").within(30).add()


@pytest.mark.long
@pytest.mark.parametrize("order", [(0, 1, 2), (2, 1, 0), (1, 2, 0), (2, 0, 1)])
def test_the_node_runs_until_its_last_holder_closes_it(tmp_path, at, order):
    """It is not restarted, so a client that was taken from it keeps working."""
    before = set(runs)
    nodes = [Node(tmp_path, **at).start() for _ in order]
    client = nodes[0].client
    for number, index in enumerate(order, 1):
        nodes[index].wait(30)
        assert count(nodes[index]) == int(client.get("runs")) == number
        nodes[index].close()
    assert runs == before


@pytest.mark.long
def test_a_node_that_is_held_only_by_its_objects_keeps_running(tmp_path, at):
    """The objects of the closed node stop, even those that have read before."""
    items = raftkv.ReplicatedDict(Node(tmp_path, **at).start(), "items")
    items["a"] = 1
    with Node(tmp_path, **at) as inner:
        closed = raftkv.ReplicatedDict(inner, "items")
        assert closed["a"] == closed["a"] == 1
    assert (items["a"], inner.running) == (1, False)
    with pytest.raises(raftkv.Unavailable):
        closed["a"]


@pytest.mark.long
@pytest.mark.parametrize("is_held", [False, True])
@pytest.mark.parametrize("in_block", [False, True])
def test_threads_that_each_start_and_close_the_directory(tmp_path, at, is_held, in_block):
    """The main thread may hold it too."""

    def job(_):
        with Node(tmp_path, **at) if in_block else closing(Node(tmp_path, **at).start()) as node:
            return [count(node) for _ in range(3)]

    before, main = set(runs), Node(tmp_path, **at)
    if is_held:
        main.start()
    with ThreadPoolExecutor(3) as pool:
        assert sorted(number for numbers in pool.map(job, range(6)) for number in numbers) == list(range(1, 19))
    assert main.running == is_held
    main.close()
    assert runs == before


@pytest.mark.long
@pytest.mark.parametrize("shared", [False, True])
def test_the_first_node_gets_its_own_arguments_back(tmp_path, at, shared):
    """The second one has no client port."""
    first = Node(tmp_path, **at | {"client": f"{HOST}:{Ports.free(1).client[0]}"}).start()
    with Node(tmp_path, shared=shared, **at) as second:
        count(second)
    with raftkv.connect(first.url) as client:
        assert (count(first), count(client)) == (2, 3)


@pytest.mark.long
@pytest.mark.parametrize("ephemeral", [False, True])
def test_a_start_at_a_port_in_use_does_not_touch_the_first_node(tmp_path, at, ephemeral):
    """An ephemeral node would lose its data in a restart."""
    directory = None if ephemeral else tmp_path
    first = Node(directory, **at).start()
    count(client := first.client)
    with socket.create_server((HOST, 0)) as taken, pytest.raises(raftkv.CannotListen):
        Node(directory, **at | {"client": f"{HOST}:{taken.getsockname()[1]}"}).start()
    assert count(client) == 2


@pytest.mark.long
def test_the_first_node_continues_after_a_start_that_the_directory_refuses(tmp_path, at):
    """The directory can be checked only after the first node has released it."""
    first = Node(tmp_path, **at).start()
    count(first)
    with pytest.raises(raftkv.InvalidSettings):
        Node(tmp_path, cluster={"n1": at["peer"], "n2": f"{HOST}:{Ports.free(1).peer[0]}"}, **at).start()
    assert count(first) == 2


@pytest.mark.long
@pytest.mark.parametrize(("between", "goes_on"), [("_ = _1 = node; Out = {1: node}", False), ("kept = node", True)])
def test_a_notebook_holds_a_node_by_its_variables(tmp_path, at, between, goes_on):
    """The output history does not count."""
    before, start = set(runs), "node = Node(directory, **at).start()"
    notebook = InteractiveInterpreter({"Node": Node, "directory": tmp_path, "at": at})
    for cell in (start, between, start, "node.close()"):
        notebook.runsource(cell, symbol="exec")
    assert not notebook.locals["node"].running
    assert len(runs - before) == goes_on


@pytest.mark.long
def test_the_last_run_of_a_script_frees_the_directory(tmp_path, at):
    """The globals of the earlier runs are garbage, as in Streamlit."""
    before = set(runs)
    for _ in range(3):
        script = InteractiveInterpreter({"Node": Node, "directory": tmp_path, "at": at})
        script.runsource("node = Node(directory, **at).start(); show = lambda: node", symbol="exec")
    script.locals["node"].close()
    assert runs == before


@pytest.mark.long
@pytest.mark.parametrize(
    ("file", "variable", "has_ended", "goes_on"),
    [
        ("app.py", "node", True, False),
        ("app.py", "node", False, True),
        ("app.py", "other", True, True),
        ("page.py", "node", True, True),
    ],
)
def test_a_finished_run_of_the_same_script_does_not_hold_the_node(tmp_path, at, file, variable, has_ended, goes_on):
    """In Streamlit, a cached function or a record class keeps the globals of an earlier run alive."""

    def run_script(file, source):
        names = {"__name__": "__main__", "__file__": file, "start": lambda: Node(tmp_path, **at).start()}
        InteractiveInterpreter(names).runsource(source, file, "exec")
        return names

    with ThreadPoolExecutor(1) as tab, ThreadPoolExecutor(1) as other_tab:
        earlier = tab.submit(run_script, "app.py", "node = start()").result()
        if has_ended:
            tab.shutdown()
        other_tab.submit(run_script, file, f"{variable} = start()").result()[variable].close()
        assert earlier["node"].running == goes_on
