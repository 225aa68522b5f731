"""CI's seeds break no rule, and together cover every feature and every hazard."""

import pytest

from tests.sim.chosen_seeds.choice import Candidate, choose
from tests.sim.chosen_seeds.coverage import ALL_HAZARDS, all_features, chosen_seeds, features_of, hazards_of

ADVICE = "run `make seeds` to choose again"


def test_the_chosen_seeds_draw_every_feature():
    assert {"tuning.autopilot.voters", "coordination", "rates.roll_back", "successor restore"} <= all_features()
    missing = all_features().difference(*map(features_of, chosen_seeds()))
    assert not missing, ADVICE


@pytest.mark.exhaustive
@pytest.mark.timeout(0)
def test_the_chosen_seeds_pass_and_reach_every_hazard():
    """`.ci/run` runs this at the lowest priority, beside the other tests."""
    missing = ALL_HAZARDS.difference(*(hazards_of(seed.run()) for seed in chosen_seeds()))
    assert not missing, ADVICE


def test_the_choice_covers_everything_before_it_keeps_to_the_budget():
    cheap, twin = Candidate(1, 1, frozenset("ab")), Candidate(2, 2, frozenset("ab"))
    rare, extra = Candidate(3, 10, frozenset("c")), Candidate(4, 3, frozenset(), frozenset("x"))
    useless = Candidate(5, 5, frozenset("a"))
    candidates = [useless, extra, rare, twin, cheap]
    assert choose(candidates, 0) == [cheap, rare]
    assert choose(candidates, 14) == [cheap, twin, rare]
    assert choose(candidates, 100) == [cheap, twin, rare, extra]
