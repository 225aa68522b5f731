"""Simulated subscribers receive the keyspace notifications of the log, under faults."""

import pytest
from msgspec.structs import replace

from raftkv.sim.cluster import Run
from raftkv.sim.swarm import Rates
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import swarm_with

NOTIFIED = replace(swarm_with(Rates(kill=700, partition=700), fault_phase_ms=1_500), notifications=True)
_DIVERGING = swarm_with(Rates(diverge=700), fault_phase_ms=2_500)
REBUILT = replace(_DIVERGING, notifications=True)
"""Replicas are rebuilt from snapshots while their subscribers stay connected."""


@pytest.mark.long
def test_subscribers_receive_notifications_without_gaps():
    """The run checks their order; this shows that there were some to check."""
    assert run_seed(1, Run(swarm=NOTIFIED)).counts["notifications"] > 100
