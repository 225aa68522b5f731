"""A cluster that is created again, or restored from a backup, runs on the same machines as the first one."""

import pytest
from msgspec.structs import replace

from raftkv.sim.cluster import Run
from raftkv.sim.faults.plan import stream
from raftkv.sim.swarm import Rates, draw_swarm
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import COMPACTING, SWARM, swarm_with

_SHORT = replace(
    swarm_with(Rates(kill=400), tuning=COMPACTING, fault_phase_ms=500),
    load=replace(SWARM.load, clients=2, think_us=(10_000, 80_000)),
)
RECREATION = replace(_SHORT, successor="refounding")
RESTORE = replace(_SHORT, successor="restore")


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(1, 11))
def test_a_recreated_cluster_stays_apart_from_the_first(seed: int) -> None:
    """Their nodes meet and refuse each other, and the states equal the models of their own logs."""
    counts = run_seed(seed, Run(swarm=RECREATION)).counts
    assert counts["refounded"] == 1
    assert counts["handshake refused"] > 0


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(1, 11))
def test_a_restored_cluster_grows_to_all_nodes(seed: int) -> None:
    """The empty nodes get the backup's data as a snapshot, although they are restarted meanwhile."""
    counts = run_seed(seed, Run(swarm=RESTORE)).counts
    assert counts["backup_restored"] == 1
    assert counts["snapshot_installed"] >= 2


def test_some_seeds_draw_a_successor() -> None:
    """Most draw none."""
    drawn = [draw_swarm(seed, stream(seed, "swarm")).successor for seed in range(100)]
    assert {*drawn} == {"", "refounding", "restore"}
    assert drawn.count("") > 75
