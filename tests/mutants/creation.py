"""Mutants of the rules against a second cluster, and of the repair of a corrupt entry with a bare majority."""

from functools import partial

from raftkv.node.repair import log_repair
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.sim.sweeps import test_bare_majority

_WAS_DOWN = partial(test_bare_majority.test_the_corrupt_node_was_down_while_the_other_compacted, 3)


@plant("bare-majority-repair", by=Checks((_WAS_DOWN,), "does not serve", "simulated scenario"))
def a_corrupt_node_waits_for_a_leader(patch):
    """A node with a corrupt entry that the other voter has compacted waits for a leader, which needs its vote."""
    patch.setattr(log_repair.Repair, "_applied_elsewhere", lambda self: None)
