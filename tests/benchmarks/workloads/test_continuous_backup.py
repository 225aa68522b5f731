"""The scenarios of the continuous backup, at a small scale."""

from functools import partial

import pytest

from raftkv_bench.scenarios import Scenario, run
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.targets import target_tables
from raftkv_bench.workloads import continuous_backup, takeover
from tests.benchmarks.recording_progress import RecordingProgress


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("title", "trial", "targets"),
    [
        (continuous_backup.LOSS, partial(continuous_backup.loss, runs=2), 1),
        (continuous_backup.COST, partial(continuous_backup.cost, seconds=1.0, rounds=2), 2),
        (continuous_backup.RESTORE, partial(continuous_backup.restore, keys=1_000, segments=30), 3),
        (takeover.START, partial(takeover.start, runs=2), 1),
        (takeover.WRITES, partial(takeover.writes, seconds=2.0), 2),
        (takeover.DEPLOYS, partial(takeover.deploys, rounds=3), 1),
        (takeover.PAUSE, partial(takeover.pause, keys=100, runs=1), 1),
    ],
)
def test_every_target_gets_a_verdict(tmp_path, title, trial, targets):
    results = run("full", [Scenario(title, {Raftkv.name: trial})], [Raftkv], tmp_path, RecordingProgress())
    assert results.failed == []
    assert sum(len(table.rows) for table in target_tables(results)) == targets
