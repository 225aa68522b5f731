"""Faults planted in what connections are promised that ask for other reads than linearizable ones."""

from __future__ import annotations

import pytest

from raftkv.raft.leader import Leader
from raftkv.raft.ready import RoleChange
from raftkv.replica import match_index
from raftkv.router.connection import Connection
from raftkv.router.consistency import Level
from raftkv.router.reads import ReadRun, ReadScheduler
from raftkv.router.router import Router
from tests.mutants import scenarios
from tests.mutants.cluster import found
from tests.mutants.mutant import Checks, Shelf
from tests.raft import test_reads
from tests.replica import test_match_index
from tests.router import test_consistency, test_delayed_replies

SHELF = Shelf()
plant = SHELF.plant


@plant("bounded-staleness", by=found(scenarios.RELAXED, "linearizable reads"))
def old_states_have_no_age(patch: pytest.MonkeyPatch) -> None:
    """The state as it is will do for a read that may be old, however old it is."""
    original = ReadScheduler._may_read_locally
    patch.setattr(
        ReadScheduler,
        "_may_read_locally",
        lambda reads, freshness, now_ms: freshness.level is Level.BOUNDED or original(reads, freshness, now_ms),
    )


@plant("session-read", by=found(scenarios.RELAXED, "linearizable reads"))
def what_was_written_elsewhere_is_not_waited_for(patch: pytest.MonkeyPatch) -> None:
    """A read is executed whether or not the state has the entry that its client named."""
    patch.setattr(ReadRun, "least", property(lambda reads: 0))


@plant("lease-promise", by=Checks((test_reads.test_only_who_has_heard_of_leases_promises_anything,)))
def who_answers_promises(patch: pytest.MonkeyPatch) -> None:
    """Every answer to a round renews the lease, also of a node that does not know of leases yet."""

    def confirm(leader: Leader) -> None:
        original(leader)
        leader._reads.promised(leader._raft.view.agreed(leader._rounds), leader._raft.lease_ticks)

    original = Leader._confirm_rounds
    patch.setattr(Leader, "_confirm_rounds", confirm)


@plant("wait-committed-only", by=Checks((test_match_index.test_copies_of_what_may_be_replaced_are_not_told,)))
def whatever_is_on_disks_is_told(patch: pytest.MonkeyPatch) -> None:
    """A leader tells who has an entry also when it is not committed."""
    patch.setattr(match_index, "min", lambda index, committed: index, raising=False)


@plant(
    "wait-committed-only",
    by=Checks((test_delayed_replies.test_wait_tells_once_that_the_outcome_of_a_write_is_not_known,)),
)
def wait_counts_copies_of_an_earlier_write(patch: pytest.MonkeyPatch) -> None:
    """After a write whose outcome is not known, WAIT tells who has the one before it."""
    patch.setattr(Connection, "last_write_uncertain", False)


@plant("incarnation", by=Checks((test_match_index.test_a_new_node_does_not_have_what_the_one_before_it_had,)))
def a_new_node_has_what_the_one_before_it_had(patch: pytest.MonkeyPatch) -> None:
    """What a member has said of its disk is believed of whoever gets its name."""
    patch.setattr(match_index.MatchIndexes, "drop_former_members", lambda known: [])


@plant("leader-only-ack", by=Checks((test_consistency.test_wait_tells_once_that_a_lost_leader_alone_had_a_write,)))
def what_a_lost_leader_had_is_counted(patch: pytest.MonkeyPatch) -> None:
    """WAIT counts whatever other nodes have in the place of a write that may be lost."""

    def change(router: Router, role: RoleChange, now_ms: int) -> None:
        original(router, role, now_ms)
        for connection in router._connections.values():
            connection.lost_term = 0

    original = Router.role_changed
    patch.setattr(Router, "role_changed", change)


@plant(
    "leader-only-ack",
    by=Checks((test_consistency.test_what_a_lost_leader_alone_had_is_waited_for_until_it_is_decided,)),
)
def what_a_lost_leader_had_is_lost_at_once(patch: pytest.MonkeyPatch) -> None:
    """A read does not wait for a write that another leader may have."""

    def change(router: Router, role: RoleChange, now_ms: int) -> None:
        original(router, role, now_ms)
        for connection in router._connections.values():
            connection.logged_index = 0

    original = Router.role_changed
    patch.setattr(Router, "role_changed", change)


@plant("leader-only-ack", by=Checks((test_consistency.test_who_waits_for_what_was_lost_waits_no_more,)))
def what_is_lost_is_waited_for(patch: pytest.MonkeyPatch) -> None:
    """The place of a write that never will be in the log is waited for."""
    patch.setattr(Connection, "forget_lost", lambda connection, applied, term: None)
