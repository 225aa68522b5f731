"""The faults of `tests.raft.mutants`: each is found by the checks of the core that are named for it, most of them also by the
core's own storms, and where the row can show in a whole cluster, by the simulator."""

from __future__ import annotations

from tests.mutants import scenarios
from tests.mutants.cluster import LOST, few_elections, one_election, one_leader
from tests.mutants.mutant import Checks, Mutant, Storms, title_of
from tests.raft.mutants import FAULTS
from tests.raft.test_mutants import CHECKS, CHURNED, FOUND_BY_SCHEDULES, churns
from tests.raft.test_mutants import schedules as core_schedules

_COMMITTED = (
    "log matching",
    "state machine safety",
    "verified",
    "majority",
    "leader completeness",
    "invariant",
    "no failure",
)
"""How it shows that nodes have committed different things, or are about to."""

IN_CLUSTERS: dict[str, Storms] = {
    "vote_written_after_its_term": Storms(("durable first",), scenarios.CRASHES),
    "vote_never_written": Storms(("durable first",), scenarios.CRASHES),
    "answers_leave_before_they_are_durable": Storms(("durable first",), scenarios.CRASHES),
    "stepping_down_forgets_the_vote": Storms(("durable first", "one vote")),
    "votes_of_older_terms_count": Storms(("elected", "election safety", "leader completeness"), scenarios.SPLITS),
    "any_answer_is_a_vote": Storms(("elected", "election safety", "leader completeness")),
    "entries_of_a_leader_carry_an_older_term": Storms(("own term", "invariant")),
    "entries_of_earlier_terms_are_counted": Storms(("own term",)),
    "an_append_cuts_what_follows_it": Storms((*LOST, "durable first"), scenarios.ROUGH),
    "a_rejection_moves_the_commit_index": Storms(_COMMITTED),
    "the_commit_index_goes_back": Storms(("commit grows", "invariant")),
    "match_goes_back": Storms(("match grows",)),
    "an_old_write_completes_a_new_entry": Storms(
        ("durable first", "apply durable", "kept", "verified", "invariant"), scenarios.SPLITS
    ),
    "an_old_rejection_counts": Storms(("invariant",)),
    "the_previous_entry_is_made_up": Storms(_COMMITTED, scenarios.QUIET, scenarios.left_behind),
    "a_leader_counts_itself_before_its_disk": Storms(("majority",)),
    "reads_before_the_first_own_entry": Storms(("linearizable reads",)),
    "a_snapshot_always_replaces_the_log": Storms(
        (*LOST, "commit grows", "liveness", "no failure"), scenarios.CRASHES_IN_OPERATIONS
    ),
    "the_position_moves_without_the_state": Storms(
        ("durable first", "apply durable", "kept", "no failure"), scenarios.WIPES
    ),
    "the_old_membership_survives_a_snapshot": Storms(("membership",), scenarios.WIPES),
    "a_wiped_node_is_taken_for_the_old_one": Storms(("elected",), scenarios.WIPES),
    "a_new_cluster_elects_by_majority": Storms(("elected",)),
    "elections_without_pre_vote": Storms(
        ("outcome", "liveness"), scenarios.LONG, scenarios.lonely_follower, one_leader
    ),
    "leaders_without_check_quorum": Storms(("outcome",), scenarios.LONG, scenarios.deaf_leader, few_elections),
    "the_age_of_a_write_is_ignored": Storms(("outcome",), scenarios.LONG, scenarios.hung_disk, few_elections),
    "a_transfer_never_ends": Storms(("liveness",), scenarios.TRANSFERS),
    "a_peer_stays_in_probe": Storms(("pipelining",), scenarios.QUIET),
    "nobody_holds_to_a_leader": Storms(("outcome",), scenarios.IDLE, scenarios.deaf_follower, one_election),
    "a_suspect_node_votes": Storms(("doubt",), scenarios.POWER, scenarios.rotten_tails),
    "a_suspect_node_campaigns": Storms(("doubt",), scenarios.DARKNESS, scenarios.rotten_blackouts),
}
"""Not here are faults that a whole node makes harmless: its disk answers in order, so its own late answers come before what they could
be taken for; and the first append of a leader holds an entry that conflicts with any tail that nobody verified."""

_MORE_RULES = {
    "a_new_cluster_elects_by_majority": ("bootstrap-needs-all",),
    "a_wiped_node_is_taken_for_the_old_one": ("incarnation",),
}
_MORE_RULES["a_vote_is_repeated_by_name"] = ("incarnation",)
_MORE_RULES["a_doubt_ends_before_the_snapshot_is_durable"] = ("uncertain-tail-ends",)
_MORE_RULES["the_age_of_a_write_is_ignored"] = ("hung-disk",)


def _mutants() -> list[Mutant]:
    made: list[Mutant] = []
    for fault in FAULTS:
        rules = (fault.rule, *_MORE_RULES.get(fault.name, ()))
        title = title_of(fault.plant)
        made.append(
            Mutant(rules, fault.name, title, fault.plant, Checks(tuple(CHECKS[fault.name]), name="checks of the core"))
        )
        if fault.name in FOUND_BY_SCHEDULES:
            made.append(
                Mutant(
                    rules,
                    f"{fault.name}, in storms",
                    title,
                    fault.plant,
                    Checks((core_schedules,), name="storms of the core"),
                )
            )
        if fault.name in CHURNED:
            made.append(
                Mutant(
                    rules, f"{fault.name}, in churn", title, fault.plant, Checks((churns,), name="storms with changes")
                )
            )
        if fault.name in IN_CLUSTERS:
            made.append(Mutant(rules, f"{fault.name}, in clusters", title, fault.plant, IN_CLUSTERS[fault.name]))
    return made


MUTANTS = _mutants()
