"""Mutants of the Raft core's membership changes."""

import pytest

from raftkv.raft.candidate import _Campaign
from raftkv.raft.changes import Change, begin, end
from raftkv.raft.leader import Leader
from raftkv.raft.membership import View
from raftkv.raft.messages import PreVoteResponse, VoteResponse
from raftkv.raft.node import Raft
from raftkv.raft.quorum import Tally
from raftkv.raft.types import Configuration, EntryId, Index, Term
from tests.mutants.core_detectors import CHURN, core_checks
from tests.mutants.registry import plant
from tests.raft import (
    test_thesis_4,
)


@plant("change-after-first-commit", by=core_checks(test_thesis_4.test_4_1_a_new_leader_commits_before_it_changes))
def a_new_leader_changes_at_once(patch: pytest.MonkeyPatch) -> None:
    """A leader begins a change before it has committed an entry of its own term."""
    original = Leader.propose_change

    def propose(leader: Leader, change: Change) -> EntryId:
        first, leader._term_start = leader._term_start, 0
        try:
            return original(leader, change)
        finally:
            leader._term_start = first

    patch.setattr(Leader, "propose_change", propose)


@plant(
    "removal-under-faults",
    by=core_checks(test_thesis_4.test_4_3_both_majorities_decide_while_the_change_lasts),
    also={"in churn": CHURN},
)
def voters_change_without_a_joint_phase(patch: pytest.MonkeyPatch) -> None:
    """The old voters lose their vote as soon as a change begins."""

    def at_once(configuration: Configuration, change: Change) -> Configuration:
        changed = begin(configuration, change)
        return end(changed) if changed.outgoing else changed

    patch.setattr("raftkv.raft.leader.begin", at_once)


@plant("learner-votes", by=core_checks(test_thesis_4.test_4_2_1_a_learner_votes_for_who_knows_more))
def learners_refuse_to_vote(patch: pytest.MonkeyPatch) -> None:
    """A node that is not a voter in its own configuration refuses to vote."""
    original = Raft._would_vote_for

    def would(raft: Raft, last_index: Index, last_term: Term) -> bool:
        return raft.node in raft.view.voting and original(raft, last_index, last_term)

    patch.setattr(Raft, "_would_vote_for", would)


@plant("campaign-configuration", by=core_checks(test_thesis_4.test_4_3_votes_are_counted_by_the_newest_configuration))
def campaigns_are_counted_by_what_is_applied(patch: pytest.MonkeyPatch) -> None:
    """A candidate counts votes under the applied configuration, although its log has a newer one."""
    original = _Campaign.count

    def count(campaign: _Campaign, message: PreVoteResponse | VoteResponse) -> Tally:
        raft = campaign._raft
        newest = raft.membership.view
        raft.membership.view = View(raft.membership.at(raft.log.applied))
        try:
            return original(campaign, message)
        finally:
            raft.membership.view = newest

    patch.setattr(_Campaign, "count", count)


@plant("one-change-at-a-time", by=core_checks(test_thesis_4.test_4_1_one_change_after_the_other))
def changes_overlap(patch: pytest.MonkeyPatch) -> None:
    """A change begins while another is in progress, and treats that one as complete."""

    def propose(leader: Leader, change: Change) -> EntryId:
        present = leader._raft.configuration
        changed = begin(end(present) if present.outgoing else present, change)
        leader._check_voters(View(changed))
        return leader._configure(changed)

    patch.setattr(Leader, "propose_change", propose)
