"""A directory's node runs until every `Node` of it that the program holds is closed, and no longer."""

from contextlib import contextmanager
from functools import partial
from tempfile import TemporaryDirectory

import pytest

import raftkv
from raftkv.embedded.run import runs
from raftkv_cli.devcluster.processes import HOST, Ports

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("own_logging")]


class Tally(raftkv.Machine):
    count: int = 0

    @raftkv.command
    def add(self) -> None:
        self.count += 1


@contextmanager
def place(**arguments):
    """Yield a factory of nodes for one directory, and a function that returns whether any of them runs."""
    before, peer = set(runs), f"{HOST}:{Ports.free(1).peer[0]}"
    with TemporaryDirectory() as directory:
        try:
            yield partial(raftkv.Node, directory, client=None, peer=peer, **arguments), lambda: bool(runs - before)
        finally:
            for run in sorted(runs - before, key=lambda run: not run.shared):
                run.end()


def use_everything(node):
    with raftkv.Lock(node, "lock"), Tally.replicated(node, "closed") as tally:
        tally.within(30).add()
    Tally.replicated(node, "dropped").within(30).add()
    with raftkv.Semaphore(node, "semaphore", 2), node.on_leader_change(id):
        raftkv.ReplicatedDict(node, "dict").on_change(id).close()


@pytest.mark.parametrize("shared", [False, True])
def test_raftkvs_own_threads_do_not_hold_a_node(shared):
    with place(shared=shared) as (new_node, is_running):
        use_everything(new_node().start())
        new_node().start().close()
        assert not is_running()


def acquire_with_a_spare_lease(node):
    with raftkv.Lock(node, "first"):
        pass
    raftkv.Lock(node, "second").acquire()


HOLDERS = {
    "variable": lambda node: node,
    "machine": lambda node: Tally.replicated(node, "tally").within(30),
    "acquired lock": acquire_with_a_spare_lease,
    "watch": lambda node: raftkv.ReplicatedDict(node, "dict").watch(),
    "callback": lambda node: bool(node.on_leader_change(id)),
}


@pytest.mark.parametrize("holder", HOLDERS)
def test_the_program_holds_a_node_by_what_it_still_uses(holder):
    with place() as (new_node, is_running):
        _kept = HOLDERS[holder](new_node().start())
        new_node().start().close()
        assert is_running()


def test_a_closed_node_inherits_nothing():
    with place() as (new_node, is_running):
        first, second = new_node().start(), new_node().start()
        first.close()
        third = new_node().start()
        second.close()
        assert first.running, "its objects are still served"
        third.close()
        assert not is_running()


def test_a_node_inherits_after_two_replacements():
    with place() as (new_node, _):
        first, second, third = (new_node().start() for _ in range(3))
        third.close()
        second.close()
        assert (first.running, third.running) == (True, False)


def test_a_node_inside_its_block_is_not_replaced():
    with place() as (new_node, _), new_node(), pytest.raises(raftkv.DirectoryInUse):
        new_node(timeout=0.3).start(serving=False)
