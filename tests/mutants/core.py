"""Registers the Raft core's mutants from `tests.raft.mutants`.

Each must be caught by its own tests. Most must also be caught by the core's randomized tests and, if the bug can show
in a whole cluster, by the simulator.
"""

from __future__ import annotations

from tests.mutants import scenarios
from tests.mutants.cluster import LOST, few_elections, one_election, one_leader
from tests.mutants.mutant import Checks, Mutant, Simulations, title_of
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
"""The violations which show that nodes have committed different entries, or are about to."""

IN_CLUSTERS: dict[str, Simulations] = {
    "vote_written_after_its_term": Simulations(("durable first",), scenarios.CRASHES),
    "vote_never_written": Simulations(("durable first",), scenarios.CRASHES),
    "answers_leave_before_they_are_durable": Simulations(("durable first",), scenarios.CRASHES),
    "stepping_down_forgets_the_vote": Simulations(("durable first", "one vote")),
    "votes_of_older_terms_count": Simulations(("elected", "election safety", "leader completeness"), scenarios.SPLITS),
    "any_answer_is_a_vote": Simulations(("elected", "election safety", "leader completeness")),
    "entries_of_a_leader_carry_an_older_term": Simulations(("own term", "invariant")),
    "entries_of_earlier_terms_are_counted": Simulations(("own term",)),
    "an_append_cuts_what_follows_it": Simulations((*LOST, "durable first"), scenarios.ROUGH),
    "a_rejection_moves_the_commit_index": Simulations(_COMMITTED),
    "the_commit_index_goes_back": Simulations(("commit grows", "invariant")),
    "match_goes_back": Simulations(("match grows",)),
    "an_old_write_completes_a_new_entry": Simulations(
        ("durable first", "apply durable", "kept", "verified", "invariant"), scenarios.SPLITS
    ),
    "an_old_rejection_counts": Simulations(("invariant",)),
    "the_previous_entry_is_made_up": Simulations(_COMMITTED, scenarios.QUIET, scenarios.isolated_old_leader),
    "a_leader_counts_itself_before_its_disk": Simulations(("majority",)),
    "reads_before_the_first_own_entry": Simulations(("linearizable reads",), scenarios.EAGER_READERS),
    "a_snapshot_always_replaces_the_log": Simulations(
        (*LOST, "commit grows", "liveness", "no failure"), scenarios.CRASHES_IN_OPERATIONS
    ),
    "the_position_moves_without_the_state": Simulations(
        ("durable first", "apply durable", "kept", "no failure"), scenarios.WIPES
    ),
    "the_old_membership_survives_a_snapshot": Simulations(("membership",), scenarios.WIPES),
    "a_wiped_node_is_taken_for_the_old_one": Simulations(("elected",), scenarios.WIPES),
    "a_new_cluster_elects_by_majority": Simulations(("elected",)),
    "elections_without_pre_vote": Simulations(
        ("outcome", "liveness"), scenarios.LONG, scenarios.flapping_follower, one_leader
    ),
    "leaders_without_check_quorum": Simulations(("outcome",), scenarios.LONG, scenarios.deaf_leader, few_elections),
    "the_age_of_a_write_is_ignored": Simulations(("outcome",), scenarios.LONG, scenarios.hung_disk, few_elections),
    "a_transfer_never_ends": Simulations(("liveness",), scenarios.TRANSFERS),
    "a_peer_stays_in_probe": Simulations(("pipelining",), scenarios.QUIET),
    "nobody_holds_to_a_leader": Simulations(("outcome",), scenarios.IDLE, scenarios.deaf_follower, one_election),
    "a_suspect_node_votes": Simulations(("uncertain tail",), scenarios.POWER, scenarios.corrupt_tails),
    "a_suspect_node_campaigns": Simulations(
        ("uncertain tail",), scenarios.FULL_BLACKOUTS, scenarios.corrupting_blackouts
    ),
}
"""The mutants that the simulator must catch.

The others are harmless in a whole node. Its disk completes writes in order, so its own late responses arrive before
anything that they could be mistaken for. And a leader's first append carries an entry that conflicts with any
unverified tail.
"""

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
                    f"{fault.name}, in random runs",
                    title,
                    fault.plant,
                    Checks((core_schedules,), name="random runs of the core"),
                )
            )
        if fault.name in CHURNED:
            made.append(
                Mutant(
                    rules,
                    f"{fault.name}, in churn",
                    title,
                    fault.plant,
                    Checks((churns,), name="random runs with changes"),
                )
            )
        if fault.name in IN_CLUSTERS:
            made.append(Mutant(rules, f"{fault.name}, in clusters", title, fault.plant, IN_CLUSTERS[fault.name]))
    return made


MUTANTS = _mutants()
