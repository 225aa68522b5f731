"""A sample of the backup's simulation."""

import io

import pytest

from tests.continuous.simulation.deploys import Deploys
from tests.continuous.simulation.life import Life

pytestmark = pytest.mark.long


@pytest.mark.sample(80)
@pytest.mark.parametrize("kind", [Life, Deploys], ids=["restore_if_empty", "take_over"])
@pytest.mark.parametrize("seed", range(300))
def test_no_rule_is_broken_in_a_life(kind, seed):
    life = kind(seed)
    life.run()
    assert life.store.counts["answered"]


def test_a_seed_repeats_its_life():
    traces = io.StringIO(), io.StringIO()
    for trace in traces:
        Life(1, trace).run()
    assert traces[0].getvalue() == traces[1].getvalue() != ""
