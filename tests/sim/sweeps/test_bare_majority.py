"""Two of three nodes serve and lose nothing, although one has a corrupt entry that the other has compacted."""

import pytest

from raftkv.codec.wal_record import RECORD_HEADER_BYTES
from raftkv.sim.cluster import capture_logs
from raftkv.sim.faults.corruption import wal_batches
from raftkv.sim.liveness import convergence_problems
from raftkv.sim.sweeps.corruption import Grid, Trial
from raftkv.sim.trace import Violation

CORRUPT_INDEX = 2


class Scenario(Trial):
    """n1 will compact its log, n2 will have the corrupt entry, and n3 will be down. The checkers see every step."""

    def __init__(self, lengths):
        grid = Grid(lengths)
        super().__init__(grid, grid.disks(0))

    def settle(self, *nodes):
        """Start `nodes`, and run until they have a leader and have applied the same log."""
        for node in nodes:
            node.start()
        for _ in range(200):
            try:
                self._schedule.run_until(self._schedule.now_us + 100_000)
            except Violation as violation:
                raise AssertionError(str(violation)) from violation
            if not convergence_problems(nodes):
                return
        raise AssertionError(f"a healthy majority does not serve: {convergence_problems(nodes)}")

    def compact(self, node):
        node.run(node.replica.compact)
        self._schedule.run_until(self._schedule.now_us + 500_000)
        assert node.wal.begin.index > CORRUPT_INDEX

    def corrupt(self, node):
        """Flip a bit in an entry that the node's state does not hold."""
        if node.disk.exists("state"):
            node.disk.remove_tree("state")
            node.disk.sync_directory("")
        path, group = next(
            (path, group) for path, group, _ in wal_batches(node.disk) if group.head.last.index == CORRUPT_INDEX
        )
        node.disk.flip(path, group.records[0].offset + RECORD_HEADER_BYTES, 1)
        node.lost_data = True


def recover_without_n3(scenario):
    n1, n2, n3 = scenario.nodes
    n3.kill()
    n2.kill()
    scenario.corrupt(n2)
    committed = scenario._world.checker.newest_commit[0]
    scenario.settle(n1, n2)
    assert n1.replica.applied_index > committed, "nothing new was committed"
    scenario.settle(n1, n2, n3)


@pytest.mark.parametrize("n2_length", [3, 9], ids=["a shorter log", "an uncommitted tail"])
def test_the_corrupt_node_was_down_while_the_other_compacted(n2_length):
    """Its log either ends before the other's state, or contradicts it."""
    scenario = Scenario((3, n2_length, 3))
    n1, _, n3 = scenario.nodes
    with capture_logs(scenario._trace, scenario._world):
        scenario.settle(n1, n3)
        scenario.compact(n1)
        recover_without_n3(scenario)


def test_entries_that_only_the_corrupt_node_has_survive():
    """n2 and n3 commit while n1 is down, so n2 has to keep the entries after the corrupt one, and lead first."""
    scenario = Scenario((3, 3, 3))
    n1, n2, n3 = scenario.nodes
    with capture_logs(scenario._trace, scenario._world):
        scenario.settle(n1, n2, n3)
        scenario.compact(n1)
        for node in scenario.nodes:
            node.kill()
        scenario.settle(n2, n3)
        assert n2.replica.applied_index > n1.replica.raft.last_index
        recover_without_n3(scenario)
