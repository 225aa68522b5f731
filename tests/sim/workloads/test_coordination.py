"""Leases, locks, watches and tasks keep their promises in simulated clusters, in the situations that test them."""

from collections import Counter

import pytest
from msgspec.structs import replace

from raftkv.sim.cluster import Cluster, PassedSeed, Run, simulate
from raftkv.sim.faults.plan import stream
from raftkv.sim.swarm import Rates, draw_swarm, with_old_log
from tests.sim.one_seed import run_seed
from tests.sim.scenarios import COMPACTING, SWARM

QUIET = replace(SWARM, coordination=True, load=replace(SWARM.load, clients=1, think_us=(100_000, 400_000)))
"""Only holders, watchers and workers fail."""
FAILOVERS = replace(QUIET, rates=Rates(kill=1_500, transfer=700, pause=1_500))
UPGRADE = with_old_log(replace(QUIET, fault_phase_ms=1_500), 8)
SNAPSHOTS = replace(QUIET, tuning=COMPACTING, rates=Rates(compact=120, pause=500))


@pytest.mark.long
@pytest.mark.parametrize(
    ("swarm", "hazards"),
    [
        (QUIET, {"lease-lasts-ttl", "stale-token", "fair-lock", "stale-fence", "task-requeued", "task-atomic"}),
        (QUIET, {"changed-read", "task-rerun", "task-database", "compaction-bound", "task-parents", "task-rate"}),
        (QUIET, {"task-cancelled", "task-retried"}),
        (FAILOVERS, {"lease-ends", "watch-no-gap"}),
        (SNAPSHOTS, {"wake-after-snapshot"}),
        (UPGRADE, {"task-shared"}),
    ],
    ids=["client faults", "conflicts", "operators", "failovers", "snapshots", "upgrade"],
)
@pytest.mark.sample(1)
def test_the_situation_arises_and_every_promise_holds(swarm, hazards):
    """Within a few seeds, each probe counts at least once."""
    hits = Counter()
    for seed in range(1, 13):
        hits.update(run_seed(seed, Run(swarm=swarm)).hazards)
        if hazards <= set(hits):
            return
    pytest.fail(f"no seed reached {hazards - set(hits)}")


@pytest.mark.long
def test_a_seed_with_coordination_is_one_run():
    """The processes draw only from the seed."""
    run = Run(swarm=replace(QUIET, fault_phase_ms=300))
    assert run_seed(1, run) == run_seed(1, run)


def test_some_seeds_draw_the_workload():
    """Most leave it out."""
    assert 0 < sum(draw_swarm(seed, stream(seed, "swarm")).coordination for seed in range(100)) < 50


@pytest.mark.long
def test_watches_are_pushed_and_schedules_are_declared():
    """Both happen under the model's checks."""
    cluster = Cluster(1, Run(swarm=replace(QUIET, fault_phase_ms=2_000), whole_trace=True))
    assert isinstance(simulate(cluster), PassedSeed)
    assert "is pushed" in cluster.trace.text()
    assert any(each.returned for each in cluster.checker.model.coordination.schedules.values())
