"""A copy from when a node was the only voter is put back beside the cluster that has grown since."""

import pytest
from msgspec.structs import replace

from raftkv.sim.cluster import Run
from raftkv.sim.faults.plan import stream
from raftkv.sim.swarm import Rates, draw_swarm, with_sole_voter_copy
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import COMPACTING, swarm_with

_SHORT = swarm_with(Rates(), tuning=COMPACTING, fault_phase_ms=200)
SOLE_VOTER_COPY = with_sole_voter_copy(replace(_SHORT, spares=2, clock_rates=(1.0,) * 5, wall_offsets_ms=(0,) * 5))


@pytest.mark.long
@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(1, 21))
def test_the_copy_catches_up_or_learns_that_it_was_removed(seed):
    counts = run_seed(seed, Run(swarm=SOLE_VOTER_COPY)).counts
    assert counts["sole_voter_restored"] == counts["old_copy_suspected"] == 1


def test_some_seeds_draw_such_a_copy():
    drawn = [draw_swarm(seed, stream(seed, "swarm")).sole_voter_copy for seed in range(200)]
    assert 10 < drawn.count(True) < 50
