"""Mutants of computing an entry before its commit."""

from raftkv.node.replica.applier import Applier
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.replica import test_precompute


@plant("precomputed-entry", by=Checks((test_precompute.test_the_entry_of_a_new_leader_replaces_the_computed_one,)))
def a_replaced_entry_is_written(patch):
    """The computed result counts for any entry with its index."""
    apply = Applier.apply
    patch.setattr(Applier, "apply", lambda applier, machine, entry: apply(applier, machine, applier._expected or entry))
