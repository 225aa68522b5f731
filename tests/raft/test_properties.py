"""The safety properties of figure 3 of the paper, and recovery, over random schedules.

Each example starts with a fault phase of ticks, deliveries, losses, crashes and slow disks. `Oracle` checks election
safety, leader append-only, log matching, leader completeness, state machine safety, durability before sending, one vote
per term and fresh reads, and `Raft.check_invariants()` must hold after each step. In the liveness phase that follows,
the cluster must recover.

``RAFTKV_STORMS=50 pytest tests/raft/test_properties.py`` runs 50 times as many examples.
"""

import os

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.raft.schedule import HARSH, MILD, SCHEDULE_SEEDS, WEIGHTS, new_scenario, seeded
from tests.scale import scaled

MORE = int(os.environ.get("RAFTKV_STORMS", "1"))
STEPS = st.lists(st.integers(0, 2**24 - 1), max_size=120)
BOUNDED = settings(
    max_examples=scaled(120) * MORE,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)


@pytest.mark.long
@BOUNDED
@given(steps=STEPS)
def test_three_nodes_stay_safe_and_recover(steps: list[int]) -> None:
    """Three nodes keep every safety property through any schedule, and then work again."""
    run = new_scenario(3)
    run.network.elect("n1")
    run.run(steps)
    run.require_recovery()


@pytest.mark.long
@BOUNDED
@given(steps=STEPS)
def test_three_nodes_stay_safe_in_a_gale(steps: list[int]) -> None:
    """Three nodes stay safe under a schedule that consists mostly of faults."""
    run = new_scenario(3, harsh=True)
    run.network.elect("n1")
    run.run(steps)
    run.require_recovery()


@pytest.mark.long
@BOUNDED
@given(steps=STEPS)
def test_five_nodes_stay_safe_and_recover(steps: list[int]) -> None:
    run = new_scenario(5)
    run.network.elect("n1")
    run.run(steps)
    run.require_recovery()


@BOUNDED
@given(steps=STEPS)
def test_a_new_cluster_stays_safe_and_forms(steps: list[int]) -> None:
    run = new_scenario(3, new=True)
    run.run(steps)
    run.require_recovery()


@pytest.mark.long
@BOUNDED
@given(steps=STEPS)
def test_reads_by_lease_are_fresh_when_clocks_agree(steps: list[int]) -> None:
    """With lease reads and clocks that run alike, a read never misses what was committed before it was asked."""
    run = new_scenario(3, lease_reads=True, even_clocks=True)
    run.network.elect("n1")
    run.run(steps)
    run.require_recovery()


@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("seed", range(len(SCHEDULE_SEEDS) * MORE))
@pytest.mark.long
def test_long_schedules(seed: int, nodes: int) -> None:
    """Longer runs, each from a seed, so that logs grow, are cut and are sent as snapshots."""
    seeded(seed, nodes)


def test_every_action_has_its_share() -> None:
    """The tables of actions are complete: none is cut off by the size of a byte."""
    for table in (MILD, HARSH):
        assert len(table) == 256
        assert set(table) == {row[0] for row in WEIGHTS}


@pytest.mark.long
def test_the_schedules_make_progress() -> None:
    """A run in which nothing is ever committed would prove nothing: together they elect, commit, read, compact and send snapshots."""
    oracles = [seeded(seed, 3).network.oracle for seed in range(1, 20, 2)]
    assert sum(len(oracle.leaders) for oracle in oracles) >= 20
    assert sum(oracle.commit_high for oracle in oracles) >= 100
    assert sum(len(oracle.answered) for oracle in oracles) >= 15
