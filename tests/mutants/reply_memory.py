"""Mutants of the limits on the memory of replies."""

import sys
from functools import partial

import pytest

from raftkv.kv.deferral import EntryCapacity
from raftkv.kv.kept_replies import KeptReplies
from raftkv.kv.sessions import DROPPED, SessionChanges
from raftkv.node.router.replicated.session import WriteSession
from tests.kv import test_reply_memory as kv
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.router.overload import test_reply_budget as router

_REPLAY = Checks(
    (partial(kv.test_replaying_a_burst_of_version_9_holds_few_replies_and_writes_the_same_rows, "retries"),)
)


@plant("reply-memory", by=_REPLAY)
def every_replica_keeps_every_reply(patch):
    """No reply is dropped."""
    patch.setattr(KeptReplies, "_keeps", lambda *reply: True)


@plant("reply-memory", by=Checks((kv.test_replies_are_dropped_only_after_their_session_has_stored_them,)))
def a_reply_is_dropped_before_it_is_stored(patch):
    """What a replica stores depends on whose clients it has."""
    add = KeptReplies.add
    patch.setattr(KeptReplies, "add", lambda kept, *reply: add(kept, *reply) if kept.entry_bytes < 1 << 20 else DROPPED)


@plant(
    "reply-memory",
    by=Checks((partial(kv.test_commands_are_deferred_until_their_node_has_acknowledged_its_replies, "long", False),)),
)
def the_log_does_not_limit_unacknowledged_replies(patch):
    """All writes in the log are applied, whatever their node has received."""
    patch.setattr(SessionChanges, "reply_room", lambda changes, batch: sys.maxsize)


def _check_the_end_of_an_entry():
    with pytest.MonkeyPatch.context() as patch:
        kv.test_a_plain_set_lets_no_other_command_into_an_entry_that_has_ended(patch)


@plant("reply-memory", by=Checks((_check_the_end_of_an_entry,)))
def an_entry_takes_any_amount_of_data(patch):
    """Only the load fills an entry."""
    patch.setattr(EntryCapacity, "_has_ended", False)


_POP = partial(
    router.test_an_overrun_budget_drops_only_the_replies_of_old_entries_that_pop_nothing, 9, "GETDEL huge", False
)


@plant("reply-memory", by=Checks((_POP,)))
def a_popped_value_is_dropped(patch):
    """An overrun budget drops the only copy of a value."""
    patch.setattr(WriteSession, "removes_values", lambda writes, sequence: False)


@plant(
    "deferral-order",
    by=Checks((lambda: router.test_a_write_does_not_overtake_its_connections_waiting_one(router.leader()),)),
)
def later_writes_pass_one_that_waits_for_the_reply_budget(patch):
    """Only the writes that return values are held back."""
    patch.setattr(WriteSession, "_held_for_replies", lambda writes: {run for run in writes._runs if run.returns_values})
