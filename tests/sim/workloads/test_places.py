"""Simulated clients add places to sorted sets, under faults."""

import pytest
from msgspec.structs import replace

from raftkv.kv.commands.geo import AddPlaces
from raftkv.sim.cluster import Run
from raftkv.sim.swarm import Rates
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import swarm_with


@pytest.mark.long
def test_places_agree_with_the_model(monkeypatch):
    """The run checks the replies and the states; this shows that there were places to check."""
    applied, apply = [], AddPlaces.apply
    monkeypatch.setattr(AddPlaces, "apply", lambda self, changes: applied.append(self) or apply(self, changes))
    swarm = swarm_with(Rates(kill=700), fault_phase_ms=800)
    run_seed(1, Run(swarm=replace(swarm, load=replace(swarm.load, sorted_sets=0.5, places=True))))
    assert applied
