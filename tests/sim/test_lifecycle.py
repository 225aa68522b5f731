"""The simulator runs the autopilot and graceful shutdown, and reaches the situations that matter for them."""

from collections import Counter

import pytest
from msgspec.structs import replace

from raftkv.node.membership.autopilot import AutopilotSettings
from raftkv.sim.cluster import Run
from raftkv.sim.faults.plan import stream
from raftkv.sim.swarm import Rates, draw_swarm, with_kept_voters
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import SWARM, TUNING, swarm_with

_LIGHT_LOAD = replace(SWARM.load, clients=2, think_us=(20_000, 200_000))

SHUTDOWNS = swarm_with(Rates(shutdown=400), fault_phase_ms=2_000)
PREFERRED_LEADER = replace(
    swarm_with(
        Rates(transfer=1_000),
        tuning=replace(TUNING, autopilot=AutopilotSettings(move_after_ms=600), preferred_leaders=("n2",)),
    ),
    load=_LIGHT_LOAD,
)
AUTO_REMOVAL = replace(
    swarm_with(
        Rates(outage=4_000),
        tuning=replace(TUNING, autopilot=AutopilotSettings(remove_after_ms=3_200, min_voters=3)),
        nodes=5,
        fault_phase_ms=12_000,
    ),
    load=_LIGHT_LOAD,
    spares=1,
    auto_removal=True,
    clock_rates=(1.0,) * 6,
    wall_offsets_ms=(0,) * 6,
)
VISITORS = replace(
    AUTO_REMOVAL,
    nodes=3,
    spares=3,
    rates=Rates(join=200, shutdown=500),
    tuning=replace(AUTO_REMOVAL.tuning, temporary_members=True),
    fault_phase_ms=3_000,
)
KEPT_VOTERS = with_kept_voters(replace(AUTO_REMOVAL, nodes=3, spares=3, fault_phase_ms=5_000), 3)
BESIDE_DISKS = with_kept_voters(
    replace(VISITORS, tuning=replace(VISITORS.tuning, with_disks=("n1", "n2", "n3"))), voters=5
)


@pytest.mark.long
@pytest.mark.parametrize(
    ("swarm", "hazards"),
    [
        (SHUTDOWNS, {"shutdown-drains", "shutdown-transfers"}),
        (PREFERRED_LEADER, {"autopilot-waits"}),
        pytest.param(AUTO_REMOVAL, {"autopilot-spares-live-members"}, marks=pytest.mark.long),
        (KEPT_VOTERS, {"shutdown-hands-over"}),
    ],
    ids=["shutdown", "leadership transfer", "removal", "shutdown in an election"],
)
def test_the_situation_arises_and_the_cluster_survives(swarm, hazards) -> None:
    """Within a few seeds, each probe counts at least once."""
    hits: Counter[str] = Counter()
    for seed in range(1, 9):
        hits.update(run_seed(seed, Run(swarm=swarm)).hazards)
        if hazards <= set(hits):
            return
    pytest.fail(f"no seed reached {hazards - set(hits)}")


@pytest.mark.long
def test_ephemeral_nodes_leave_and_the_cluster_survives() -> None:
    assert any(run_seed(seed, Run(swarm=VISITORS)).counts.get("leave_confirmed") for seed in range(1, 9))


@pytest.mark.long
def test_votes_move_to_waiting_nodes_and_the_cluster_survives() -> None:
    assert any(run_seed(seed, Run(swarm=KEPT_VOTERS)).counts.get("vote_moved") for seed in range(1, 9))


def test_some_seeds_draw_each_feature() -> None:
    """Ordinary seeds include shutdowns, preferred leaders and automatic removal, and most leave each one out."""
    swarms = [draw_swarm(seed, stream(seed, "swarm")) for seed in range(100)]
    assert 0 < sum(swarm.rates.shutdown > 0 for swarm in swarms) < 50
    assert 0 < sum(bool(swarm.tuning.preferred_leaders) for swarm in swarms) < 50
    assert 0 < sum(swarm.auto_removal for swarm in swarms) < 50
    assert 0 < sum(swarm.tuning.temporary_members for swarm in swarms) < 50
    assert 0 < sum(swarm.tuning.autopilot.voters > 0 for swarm in swarms) < 50
