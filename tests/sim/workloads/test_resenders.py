"""A simulated cluster keeps working for producers that time out and resend."""

import pytest

from raftkv.sim.cluster import Run
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import PAUSED_RESENDS, RESENDS


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(4))
def test_most_stored_jobs_are_acknowledged(seed):
    counts = run_seed(seed, Run(swarm=RESENDS)).counts
    assert counts["abandoned writes"] > 0
    assert counts["dropped follow-ups"] > 0
    assert counts["acknowledged jobs"] > max(40, 4 * counts["duplicate jobs"])


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(4))
def test_jobs_that_wait_in_their_sockets_keep_the_guarantees(seed):
    counts = run_seed(seed, Run(swarm=PAUSED_RESENDS)).counts
    assert counts["paused jobs"] > 100
    assert counts["abandoned writes"] > 0
    assert counts["acknowledged jobs"] > 0
