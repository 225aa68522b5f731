"""The job queue streaq, which relies on functions, keeps working through faults."""

import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.admin.servers import client_settings
from raftkv.testing import Cluster
from tests.waiting import DEADLINE_SECONDS, wait_until


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("fault", ["killed leader", "partitioned leader", "own leader partitioned"])
def test_streaq_runs_each_job_once(fault):
    """It uses a follower, or in the last case the leader, whose partition ends after an election."""
    with Cluster() as cluster:
        leader = cluster.leader
        follower = next(node for node in cluster.nodes if node is not leader)
        used = leader if fault == "own leader partitioned" else follower
        url = f"redis://{client_settings(used.url).addresses[0]}"
        command = [sys.executable, "-m", "tests.e2e.programs.with_streaq", url]

        def finished():
            assert program.poll() is None
            return int(follower.client.get("finished") or 0)

        with subprocess.Popen(command, cwd=Path(__file__).parents[2]) as program:
            try:
                before = wait_until("the first jobs", finished)
                (cluster.kill if fault == "killed leader" else cluster.partition)(leader)
                wait_until("an election", lambda: cluster.leader is not leader)
                if used is leader:
                    cluster.heal()
                wait_until("more jobs", lambda: finished() >= before + 9)
                follower.client.set("stop", 1)
                assert program.wait(DEADLINE_SECONDS) == 0
            finally:
                program.kill()
