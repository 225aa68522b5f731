"""`raftkv import redis --follow` as a process. `tests/cli/follow` tests its steps."""

import json
import signal
import subprocess
import sys

import pytest

from tests.cli.follow.sides import Sides
from tests.e2e.redis_data import contents, fill, running_redis
from tests.waiting import DEADLINE_SECONDS


@pytest.mark.long
def test_a_move_survives_a_kill_lost_connections_and_a_failover(cluster, tmp_path):
    leader, log = cluster.wait_for_leader(), tmp_path / "log"
    cluster.redis(leader).flushall()
    servers = ",".join(map(cluster.address, cluster.names))
    survivor = next(name for name in cluster.names if name != leader)

    def write_until(text):
        start = len(log.read_text())
        cluster.wait(text, lambda: source.call("INCR", "count") and text in log.read_text()[start:])

    with running_redis(tmp_path) as source, log.open("w") as errors:
        fill(source, 12)
        command = [sys.executable, "-m", "raftkv_cli", "import", "redis", source.address, "--follow", "--json"]
        for is_killed in (True, False):
            with subprocess.Popen(
                [*command, "--server", servers], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors
            ) as importer:
                try:
                    write_until("in step")
                    if is_killed:
                        continue
                    source.pipeline([("CLIENT", "KILL", "TYPE", "normal"), ("DEL", "list")])
                    cluster.kill(leader)
                    write_until("in step")
                    importer.send_signal(signal.SIGUSR1)
                    output, _ = importer.communicate(timeout=DEADLINE_SECONDS)
                finally:
                    importer.kill()
        assert importer.returncode == 0, log.read_text()
        with cluster.connect(survivor) as target:
            assert contents(target) == contents(source)
        assert json.loads(output)["copied"] == len(contents(source))


@pytest.mark.long
def test_the_cluster_may_be_sharded(make_cluster, tmp_path):
    cluster = make_cluster(1)
    with running_redis(tmp_path) as source, cluster.connect(cluster.wait_for_leader()) as target:
        target.call("FLUSHALL")
        target.call("RAFTKV.SHARD", "ENABLE")
        fill(source, 12)
        sides = Sides(source, target)
        with sides.following() as follower:
            source.call("FUNCTION", "LOAD", "#!lua name=a\nredis.register_function('f', function() return 7 end)")
            sides.change("MSET a 1 b 2", "DEL list set")
            assert sides.cut_over(follower).problems == []
        sides.assert_equal()
        assert target.call("FCALL", "f", 0) == 7
