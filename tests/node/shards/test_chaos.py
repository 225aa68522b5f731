"""`raftkv chaos split` passes, and notices a lost write. `make torture` runs every step."""

import pytest

from raftkv_cli.chaos.split import SplitRun


@pytest.mark.long
def test_nothing_is_lost_when_all_nodes_die_during_the_fork(tmp_path):
    """The standbys finish their fork at the next start."""
    report = SplitRun(tmp_path, "fork", "all", down_s=0, pause_s=30).run()
    assert report.findings == []
    assert report.operations
    assert report.increments


@pytest.mark.exhaustive
def test_a_lost_write_is_found(tmp_path):
    """The run's own check fails if a key is missing."""

    class LosesAKey(SplitRun):
        def _read_back(self, stored):
            with self._connect() as client:
                client.delete("stored:7")
            super()._read_back(stored)

    report = LosesAKey(tmp_path, "sweep", "child", down_s=0, pause_s=30).run()
    assert report.findings == ["1 acknowledged writes are lost, such as that of stored:7"]
