"""Code that starts a node can run again in the same process, as in a notebook or a Streamlit script."""

import gc
import os
import shutil
import threading
from code import InteractiveInterpreter
from concurrent.futures import ThreadPoolExecutor

import pytest

import raftkv
from raftkv import Node, ReplicatedCounter
from raftkv.objects.run import runs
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
    assert first._successor is newest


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


def test_a_deleted_directory_gives_an_empty_node(tmp_path, at):
    """The earlier node must not continue on its deleted files."""
    first = Node(tmp_path / "data", **at).start()
    ReplicatedCounter(first, "runs").add()
    shutil.rmtree(tmp_path / "data")
    with Node(tmp_path / "data", **at) as second:
        assert ReplicatedCounter(second, "runs").get() == 0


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
