"""Tests for the mapping of raftkv's packages to the components of the CPU profile."""

from pathlib import Path

import pytest

from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder
from raftkv_bench.workloads import stages
from tests.benchmarks.sample_results import results


def test_every_prefix_is_a_package() -> None:
    """Moving a package without updating `PARTS` would shift its time to another component."""
    stages.check_prefixes()


@pytest.mark.skipif(not hasattr(stages.signal, "SIGPROF"), reason="the profiler needs SIGPROF")
def test_a_stale_prefix_fails_the_workload(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the prefix, and no node is started."""
    monkeypatch.setattr(stages, "PARTS", {"moved/": "a component", **stages.PARTS})
    with pytest.raises(BenchmarkFailed, match="no package moved/"):
        stages.profile_leader(tmp_path, Recorder(results(1.0), "profile", "raftkv", print))
    assert list(tmp_path.iterdir()) == []
