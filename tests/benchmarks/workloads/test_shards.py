"""The scenarios of sharding run with real servers at a small size."""

from functools import partial

import pytest

from raftkv_bench.scenarios import Scenario, run
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.targets import target_tables
from raftkv_bench.workloads import shards
from tests.benchmarks.recording_progress import RecordingProgress


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("title", "measure", "targets"),
    [
        (shards.SCALING, partial(shards.scaling, seconds=0.3, rounds=1), 1),
        (shards.SPLITTING, partial(shards.splitting, sizes=(100, 2_000), settle_s=0), 2),
    ],
)
def test_every_target_gets_a_verdict(tmp_path, title, measure, targets):
    """The scenario itself checks that no increment is lost or repeated."""
    results = run("full", [Scenario(title, {Raftkv.name: measure})], [Raftkv], tmp_path, RecordingProgress())
    assert results.failed == []
    assert results.skipped or sum(len(table.rows) for table in target_tables(results)) == targets
