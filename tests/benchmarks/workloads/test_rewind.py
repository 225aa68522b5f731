"""The scenario that undoes a FLUSHALL runs with real servers at a small size."""

from functools import partial

import pytest

from raftkv_bench.scenarios import Scenario, run
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.targets import target_tables
from raftkv_bench.workloads import rewind
from tests.benchmarks.recording_progress import RecordingProgress


@pytest.mark.exhaustive
def test_every_target_gets_a_verdict(tmp_path):
    """The scenario itself checks that the keys are back, and that a later counter is intact."""
    scenario = Scenario(rewind.TITLE, {Raftkv.name: partial(rewind.measure, keys=5_000)})
    results = run("full", [scenario], [Raftkv], tmp_path, RecordingProgress())
    assert results.failed == []
    assert sum(len(table.rows) for table in target_tables(results)) == 3
