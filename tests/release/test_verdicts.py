"""The verdicts on coverage and CPU time can fail."""

from itertools import cycle
from pathlib import Path

import pytest

import raftkv
from tests.release import cost_client, costs, coverage


def simulated(kills, pauses, found=()):
    return {"runs": 350, "faults": {"kill": kills, "pause": pauses}, "found": found}


def test_coverage_is_added_up_across_jobs():
    assert list(coverage.shortfalls([simulated(100, 0), simulated(0, 100)])) == []
    rare = coverage.shortfalls([simulated(99, 0), simulated(0, 0)])
    assert list(rare) == ["too rare: kill, 99 of 100", "too rare: pause, 0 of 100"]


def test_coverage_needs_every_job_to_have_passed(tmp_path):
    assert list(coverage.shortfalls([simulated(100, 100, [{"command": "replay"}])])) == ["failed: replay"]
    with pytest.raises(SystemExit, match="seeds-1"):
        coverage.main(tmp_path / "seeds-1")


@pytest.mark.parametrize(
    ("ratios", "verdict", "code"),
    [((1.04, 1.06), "passed", 0), ((0.9, 1.1), "passed", 0), ((1.12, 1.13), "TOO SLOW", 1), ((0.7, 1.5), "UNCLEAR", 1)],
)
def test_cpu_time_passes_only_if_every_workload_is_clearly_within_the_limit(ratios, verdict, code):
    times = cycle(ratios)

    def measure(trees):
        return {"SET": {"old": 1, "new": 1}, "GET": {"old": 1, "new": next(times)}}

    estimates = costs.compare("old", "new", measure)
    assert (costs.verdict(estimates["GET"]), costs.report(estimates)) == (verdict, code)


@pytest.mark.long
def test_every_workload_is_measured_on_real_nodes():
    tree = Path(raftkv.__file__).parents[1]
    used = costs.measure_round([tree], pairs=1)
    assert all(used[workload][tree] > 0 for workload in cost_client.BURSTS)
