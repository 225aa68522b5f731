"""Whole clusters stay safe under faults and recover afterwards, and a seed always gives the same run."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.sim.cluster import Run
from raftkv.sim.faults.plan import PlanSubset, stream
from raftkv.sim.swarm import draw_base_swarm, draw_steady_swarm, draw_swarm
from raftkv.sim.trace import Violation
from tests.mutants.cluster import queued_writes_are_reported_durable
from tests.scale import scaled
from tests.sim.one_seed import run_seed

ROOT = Path(__file__).resolve().parents[2]
PAST = [
    int(line.split()[0])
    for line in (Path(__file__).parent / "seeds.txt").read_text().splitlines()
    if line[:1].isdigit()
]
STEADY = {seed: draw_steady_swarm(seed, stream(seed, "swarm")) for seed in PAST}
BASE = {seed: draw_base_swarm(seed, stream(seed, "swarm")) for seed in PAST}
SHORT = Run(subset=PlanSubset(fault_phase_ms=600))


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(1, 41))
def test_a_cluster_survives_the_faults_of_a_seed(seed: int) -> None:
    """A short fault phase breaks no rule, and the cluster recovers from it."""
    outcome = run_seed(seed, SHORT)
    assert outcome.acknowledged > 0


@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", PAST)
@pytest.mark.long
def test_a_cluster_survives_the_seeds_that_found_bugs(seed: int) -> None:
    """What was once found stays fixed, as far as a seed can tell."""
    assert run_seed(seed).entries > 0


@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", [seed for seed in PAST if draw_swarm(seed, stream(seed, "swarm")) != STEADY[seed]])
@pytest.mark.long
def test_a_cluster_survives_them_with_the_members_that_it_had(seed: int) -> None:
    """Seeds in which operators change the members now found something when nobody did."""
    assert run_seed(seed, Run(swarm=STEADY[seed])).entries > 0


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", [seed for seed in PAST if draw_swarm(seed, stream(seed, "swarm")) != BASE[seed]])
@pytest.mark.long
def test_a_cluster_survives_them_with_their_base_swarm(seed: int) -> None:
    """A seed that has since drawn a further feature also runs with the settings and faults that found its bug."""
    assert run_seed(seed, Run(swarm=BASE[seed])).entries > 0


@pytest.mark.long
def test_one_seed_is_one_run() -> None:
    """The same seed gives the same events, statistics and state, and another seed gives others."""
    first, again, other = (run_seed(seed, SHORT) for seed in (41, 41, 42))
    assert first == again
    assert first.trace != other.trace


@pytest.mark.timeout(600)
@pytest.mark.exhaustive
def test_runs_do_not_depend_on_the_process() -> None:
    """Two processes with different hash seeds simulate identical events, on seeds that start with few nodes."""
    drawn = {seed: draw_swarm(seed, stream(seed, "swarm")) for seed in range(43, 243)}
    seeds = [seed for seed, swarm in drawn.items() if swarm.nodes <= 3][: scaled(100)]
    program = (
        "from raftkv.sim.runner import run_seeds\nfrom raftkv.sim.faults.plan import PlanSubset\nimport sys\n"
        f"for result in run_seeds({seeds}, subset=PlanSubset(fault_phase_ms=300), go_on=True):\n"
        "    sys.stdout.write(f'{result.seed} {result.trace} {result.state}\\n')\n"
    )
    running = [
        subprocess.Popen(
            [sys.executable, "-c", program],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            text=True,
        )
        for hash_seed in ("1", "2")
    ]
    first, second = (process.communicate(timeout=580)[0].splitlines() for process in running)
    assert [process.returncode for process in running] == [0, 0]
    assert len(first) == scaled(100)
    assert first == second


def test_a_violation_carries_the_seed_and_the_last_events(monkeypatch: pytest.MonkeyPatch) -> None:
    """Who reads a failure knows how to see it again, and what came before it."""
    queued_writes_are_reported_durable(monkeypatch)
    with pytest.raises(Violation) as caught:
        run_seed(44, Run())
    text = str(caught.value)
    assert "in seed 44, after these events:" in text
    assert re.search(r"\n +\d+\.\d{3} ms  n\d ", text)
