"""Shrinking reduces a failing fault plan to a few faults that still break the same rule."""

import pytest
from msgspec.structs import replace

from raftkv.sim import shrink as module
from raftkv.sim.cluster import Cluster, Run, simulate
from raftkv.sim.env.store import ModelStore
from raftkv.sim.faults.plan import PlanSubset, draw_plan
from raftkv.sim.shrink import shrink
from raftkv.sim.swarm import Rates
from raftkv.sim.trace import Violation
from tests.sim.scenarios import COMPACTING, swarm_with

BUSY = Rates(kill=400, pause=600, reset=300, partition=700, transfer=500, clock_rate=300, slow_disk=600)


@pytest.mark.long
@pytest.mark.exhaustive
def test_a_schedule_is_reduced_to_what_it_takes(monkeypatch: pytest.MonkeyPatch) -> None:
    """A plan with seven kinds of faults shrinks to a few faults in a shorter phase that break the same rule."""
    monkeypatch.setattr(ModelStore, "flush", lambda self: None)
    run = Run(swarm=swarm_with(BUSY, tuning=COMPACTING, fault_phase_ms=1_200))
    result = simulate(Cluster(1, run))
    assert isinstance(result, Violation)
    assert result.rule == "state kept"
    whole = Cluster(1, run).planned_faults
    small = shrink(1, result.rule, run, max_runs=40)
    assert small.runs <= 40
    assert len(small.planned_faults) <= 3 < 15 < len(whole)
    assert set(small.planned_faults) <= set(whole)
    assert any(planned.kind == "kill" for planned in small.planned_faults)
    assert small.subset.fault_phase_ms is not None
    assert small.subset.fault_phase_ms < 1_200
    again = simulate(Cluster(1, replace(run, subset=small.subset)))
    assert isinstance(again, Violation)
    assert again.rule == result.rule


@pytest.mark.long
def test_failure_without_a_fault_shrinks_to_no_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    """A cluster that cannot elect a leader fails without any fault."""
    monkeypatch.setattr(
        "raftkv.raft.node.Raft.become_candidate", lambda self, transfer=False: self.become_follower(self.term, None)
    )
    monkeypatch.setattr("raftkv.sim.liveness.RECOVERY_TIMEOUT_MS", 3_000)
    small = shrink(1, "liveness", Run(swarm=swarm_with(BUSY, fault_phase_ms=500)), max_runs=6)
    assert small.planned_faults == ()


@pytest.mark.parametrize("needed", [(5,), (2, 7), (0, 4, 9), (3, 4, 5, 6)])
def test_exactly_the_needed_faults_are_left(needed: tuple[int, ...]) -> None:
    """When a set of firings breaks a rule together, and only together, that set is what is left."""
    assert module._reduce(tuple(range(10)), lambda kept: set(needed) <= set(kept)) == needed


def test_leaving_faults_out_changes_nothing_about_the_others() -> None:
    """A part of a plan has the times of the whole, whatever is left out, and the whole does not depend on a cut."""
    plan = draw_plan(7, BUSY, 3_000)
    assert [planned.at_ms for planned in plan] == sorted(planned.at_ms for planned in plan)
    keep = tuple(planned.number for planned in plan[::3])
    assert PlanSubset(keep).of(plan) == plan[::3]
    assert PlanSubset(fault_phase_ms=1_000).of(plan) == tuple(planned for planned in plan if planned.at_ms < 1_000)
    assert len({planned.number for planned in plan}) == len(plan)


@pytest.mark.long
def test_each_kind_comes_as_often_as_its_rate_says() -> None:
    """Over many plans, the count of each kind is the length of the fault phase divided by its mean time."""
    counts = [len(draw_plan(seed, Rates(kill=500), 3_000)) for seed in range(400)]
    assert 5.5 < sum(counts) / len(counts) < 6.5
