"""Tests for the comparison of an aged cluster with a new one."""

from functools import partial

import pytest

from raftkv_bench.scenarios import Scenario, run
from raftkv_bench.workloads import ageing
from tests.benchmarks.recording_progress import RecordingProgress


@pytest.mark.exhaustive
def test_a_tiny_run_reports_the_ratio_of_its_latencies(tmp_path, monkeypatch):
    """Run real nodes."""
    monkeypatch.setattr(ageing.FastAgeing, "count", 1)
    monkeypatch.setattr(ageing, "RATE", 100)
    scenario = Scenario(ageing.TITLE, {"raftkv": partial(ageing.measure, days=2, keys=5, seconds=1.0, pairs=1)})
    results = run("test", [scenario], [], tmp_path, RecordingProgress())
    assert results.failed == []
    found = {figure.name: figure.median for figure in results.figures}
    assert found[ageing.RATIO] == pytest.approx(100 * found["p99.9, aged"] / found["p99.9, new"], rel=0.01)
