"""The simulator catches bugs: these mutants are found within a few seeds.

`make mutants` runs all mutants.
"""

import pytest

from tests.mutants import scenarios
from tests.mutants.catalogue import named
from tests.mutants.mutant import Plant, Simulations, nothing
from tests.sim.scenarios import first_violation

FOUND_SOON = [
    "watched_keys_are_ignored",
    "deletions_are_no_changes",
    "an_aborted_transaction_is_half_applied",
    "queued_writes_are_reported_durable",
    "the_hard_state_is_not_written",
    "the_vote_is_not_written",
    "the_disk_lies",
    "directories_are_not_synced",
    "the_fastest_node_is_a_quorum",
    "the_configuration_is_forgotten_at_a_start",
    "no_node_campaigns",
    "sequence_numbers_are_ignored",
    "client_sequence_numbers_are_ignored",
    "resent_commands_get_a_new_session",
    "a_restarted_process_reuses_its_session",
    "replies_precede_applying",
    "an_uncertain_write_gets_a_definite_error",
    "clients_are_answered_while_an_entry_is_applied",
    "reads_need_no_round",
    "a_read_overtakes_the_writes_of_its_connection",
    "a_failover_lets_reads_overtake",
    "the_position_is_written_separately",
    "a_state_depends_on_its_node",
    "one_node_follows_newer_rules",
    "a_command_that_fails_stops_the_machine",
    "half_of_a_failed_command_stays",
    "entries_are_applied_before_they_are_durable",
    "the_leaders_wall_clock_stamps_the_log",
    "a_position_without_the_data",
    "compaction_does_not_flush_the_state",
    "the_leader_is_right",
    "a_wrong_state_is_served",
    "any_node_can_order_a_quarantine",
    "votes_of_older_terms_count, in clusters",
    "a_leader_counts_itself_before_its_disk, in clusters",
    "match_goes_back, in clusters",
    "the_old_membership_survives_a_snapshot, in clusters",
    "a_wiped_node_is_taken_for_the_old_one, in clusters",
    "a_new_cluster_elects_by_majority, in clusters",
    "a_peer_stays_in_probe, in clusters",
    "a_wiped_member_is_dismissed",
    "a_removed_node_never_asks",
]


@pytest.mark.sample(4)
@pytest.mark.parametrize("name", FOUND_SOON)
@pytest.mark.long
def test_the_simulator_finds_the_fault(name: str) -> None:
    """With the fault, some seed breaks a rule that says so."""
    mutant = named(name)
    assert isinstance(mutant.detector, Simulations)
    found = mutant.search()
    assert found is not None
    assert mutant.caught_by(found), found.what


@pytest.mark.long
@pytest.mark.parametrize(
    "setup",
    [
        nothing,
        scenarios.corrupt_tails,
        scenarios.lease_reads,
        scenarios.broken_clients,
        scenarios.false_quarantine_orders,
    ],
    ids=lambda plant: plant.__name__,
)
@pytest.mark.sample(2)
def test_nothing_is_found_where_nothing_is_planted(monkeypatch: pytest.MonkeyPatch, setup: Plant) -> None:
    """The unmodified product survives the scenarios and patches in which mutants are searched for."""
    setup(monkeypatch)
    swarms = (scenarios.CRASHES, scenarios.ELECTIONS, scenarios.BLACKOUTS) if setup is nothing else (scenarios.POWER,)
    for swarm in swarms:
        assert first_violation(swarm, 1) is None
