"""Mutants of sharding in the state machine."""

from functools import partial

from msgspec.structs import replace

from raftkv.kv import restore, state_machine
from raftkv.kv.commands import transactions
from raftkv.kv.execute import Misrouted, apply_one
from raftkv.kv.scripts import replay
from raftkv.kv.shards import steps
from raftkv.kv.shards.ownership import OwnedRead, ShardedChanges
from raftkv.kv.shards.state import ShardState
from tests.mutants.mutant import Checks, Splits
from tests.mutants.registry import plant
from tests.shards import test_ownership, test_steps

_EVERY_COMMAND = Checks((test_ownership.test_every_data_command_is_redirected_by_the_parent_and_served_by_the_child,))


def _as_ordinary_error(command, changes):
    try:
        return apply_one(command, changes)
    except Misrouted as error:
        return error.failure


@plant("slot-ownership", by=_EVERY_COMMAND, also={"in splits": Splits()})
def writes_are_checked_only_on_arrival(patch):
    """An entry applies a write whose key has moved since the request arrived."""
    patch.setattr(ShardedChanges, "run", lambda changes, apply, command: apply(command, changes))


@plant("slot-ownership", by=_EVERY_COMMAND)
def reads_are_checked_only_on_arrival(patch):
    """A read uses the old copy of a key that has moved since the request arrived."""
    patch.setattr(OwnedRead, "read", lambda owned, keys: owned.command.read(keys))


@plant("slot-ownership", by=Checks((partial(test_ownership.test_a_run_of_sets_is_checked, ""),)))
def runs_of_sets_ignore_slots(patch):
    """The fast path for SETs writes foreign keys."""
    patch.setattr(ShardedChanges, "serves", lambda changes, keys: True)


@plant(
    "foreign-key-rollback",
    by=Checks((test_ownership.test_a_foreign_key_rolls_back_its_transaction,)),
    also={"in splits": Splits()},
)
def a_transaction_continues_after_a_foreign_key(patch):
    """A foreign key fails one command of a transaction, and the others take effect."""
    patch.setattr(transactions, "apply_one", _as_ordinary_error)


@plant("foreign-key-rollback", by=Checks((test_ownership.test_a_script_cannot_catch_a_foreign_key,)))
def pcall_catches_a_foreign_key(patch):
    """A foreign key is an ordinary error in a script."""
    patch.setattr(replay, "apply_one", _as_ordinary_error)


@plant(
    "split-handover",
    by=Checks((test_steps.test_writes_wait_between_the_cut_and_the_decision,)),
    also={"in splits": Splits()},
)
def writes_continue_after_the_cut(patch):
    """The parent applies writes that the child never gets."""
    patch.setattr(ShardState, "defers_writes", False)


@plant("split-handover", by=Checks((test_steps.test_the_first_decision_is_final,)))
def a_late_claim_is_granted(patch):
    """RELEASE takes effect after ABORT."""
    patch.setattr(steps, "_attempt", lambda state, phase, child: state.attempt)


@plant("split-handover", by=Checks((test_steps.test_the_pause_stops_leases_but_not_ttls,)))
def the_child_opens_with_its_own_clock(patch):
    """A key that has expired in the parent returns in the child."""
    patch.setattr(state_machine, "Open", None)


@plant("split-handover", by=Checks((test_steps.test_the_parent_keeps_foreign_keys_until_the_child_has_opened,)))
def the_parent_sweeps_at_once(patch):
    """The parent deletes its copy before the child has opened."""
    patch.setattr(ShardState, "unopened_children", ())


@plant("one-slot-owner", by=Checks((test_steps.test_a_restored_group_serves_nothing_until_it_resumes,)))
def a_restored_group_serves_at_once(patch):
    """A restore keeps the slots of the backup."""
    encode = restore.encode_state
    patch.setattr(restore, "encode_state", lambda state: encode(replace(state, suspended="")))
