"""The scenario that moves a Redis in runs with real servers at a small size."""

from functools import partial

import pytest

from raftkv_bench.scenarios import Scenario, run
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.targets import target_tables
from raftkv_bench.workloads import moving
from tests.benchmarks.recording_progress import RecordingProgress


@pytest.mark.exhaustive
@pytest.mark.skipif(Redis.missing() is not None, reason="redis-server is not installed")
def test_both_targets_get_a_verdict(tmp_path):
    """The scenario itself compares the two sides."""
    scenario = Scenario(moving.TITLE, {Raftkv.name: partial(moving.measure, few=100, many=2000)})
    results = run("full", [scenario], [Raftkv], tmp_path, RecordingProgress())
    assert results.failed == []
    assert sum(len(table.rows) for table in target_tables(results)) == 2
