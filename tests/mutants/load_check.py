"""Mutants of the check for lost writes in `raftkv bench load`."""

from raftkv_bench.cluster_load.ledger import Ledger
from tests.benchmarks.cluster_load import test_ledger
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant


@plant("load-finds-losses", by=Checks((test_ledger.test_a_later_write_does_not_hide_a_loss,)))
def only_final_values_are_checked(patch):
    """A write is assumed to have replaced the newest version."""
    acknowledge = Ledger.acknowledge
    patch.setattr(
        Ledger, "acknowledge", lambda ledger, write, replaced: acknowledge(ledger, write, ledger._newest[write.key])
    )


@plant(
    "load-finds-losses",
    by=Checks((test_ledger.test_a_write_without_a_reply_does_not_excuse_a_return_to_its_predecessor,)),
)
def the_order_in_time_is_ignored(patch):
    """Any version that has not been seen yet is accepted."""
    see = Ledger._see
    patch.setattr(Ledger, "_see", lambda ledger, key, version, floor, count: see(ledger, key, version, 0, count))


@plant("load-finds-losses", by=Checks((test_ledger.test_a_correct_server_causes_no_alarm_in_any_order,)))
def a_write_without_a_reply_has_no_effect(patch):
    """Such a write is reported as a loss when it is seen."""
    patch.setattr(Ledger, "abandon", Ledger.refuse)
