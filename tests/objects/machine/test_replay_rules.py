"""Every combination of the facts that decide whether a machine's stored state is replaced."""

from itertools import product

import pytest

from raftkv.objects.machine.replay_rules import DivergenceAction, ReplayCause, decide_divergence, decide_replay

CAUSES = ReplayCause.ACCEPTED_CHANGES, ReplayCause.MISMATCH, ReplayCause.LOST_TYPES


@pytest.mark.parametrize(
    ("differs", "migrated", "loses_values", "action_by_cause"),
    [
        (False, False, False, "USE USE USE"),
        (False, False, True, "USE DISCARD DISCARD"),
        (False, True, False, "USE_AND_WARN USE_AND_WARN USE_AND_WARN"),
        (False, True, True, "USE_AND_WARN DISCARD DISCARD"),
        (True, False, False, "REPLACE DISCARD DISCARD"),
        (True, False, True, "REPLACE DISCARD DISCARD"),
        (True, True, False, "REPLACE REPLACE REPLACE"),
        (True, True, True, "REPLACE DISCARD DISCARD"),
    ],
)
def test_a_replay_replaces_data_only_with_consent(differs, migrated, loses_values, action_by_cause):
    facts = {"differs": differs, "migrated": migrated, "loses_values": loses_values}
    decided = {cause: decide_replay(cause, **facts).name for cause in ReplayCause}
    assert decided == dict(zip(CAUSES, action_by_cause.split(), strict=True))


def test_only_an_opening_machine_that_accepts_changes_survives_a_divergence():
    survivors = {(True, True, False): DivergenceAction.REPLACE, (True, True, True): DivergenceAction.CONTINUE}
    for opening, accept_changes, rewritten in product((False, True), repeat=3):
        action = decide_divergence(opening=opening, accept_changes=accept_changes, rewritten=rewritten)
        assert action is survivors.get((opening, accept_changes, rewritten), DivergenceAction.STOP)
