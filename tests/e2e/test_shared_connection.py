"""ioredis and node-redis, with their defaults, share one connection among 50 handlers while the leader is killed.

They are found through NODE_PATH: `make node-packages`.
"""

import json
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from tests.javascript import require_package
from tests.waiting import DEADLINE_SECONDS

pytestmark = [pytest.mark.long, pytest.mark.sample(1)]

PROGRAM = Path(__file__).parent / "programs" / "shared_connection.js"
PATIENT = ("--request-timeout-ms", "30000")


@pytest.fixture(params=["ioredis", "redis"])
def package(request):
    require_package(request.param)
    return request.param


def requests_through_a_kill(cluster, package, *, on_leader):
    """Return the requests in the order of sending, after checking that another node's reads were never stale."""
    leader = cluster.wait_for_leader()
    follower, other = (name for name in cluster.names if name != leader)
    command = ["node", PROGRAM, package, cluster.address(leader if on_leader else follower), cluster.address(other)]
    observer = cluster.redis(other)

    def wait_for_progress():
        goal = observer.llen("list") + 150
        cluster.wait("more writes", lambda: observer.llen("list") >= goal)

    with observer, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        try:
            wait_for_progress()
            cluster.kill(leader)
            cluster.wait_for_leader(but_not=leader)
            cluster.start(leader)
            wait_for_progress()
            output = json.loads(program.communicate(timeout=DEADLINE_SECONDS)[0])
        finally:
            program.kill()
    assert output["elsewhere"][-1]["known"] > 0
    assert [read for read in output["elsewhere"] if read["value"] < read["known"]] == []
    cluster.wait_until_equal()
    return output["requests"]


def test_on_a_follower_every_request_takes_effect_once_and_in_order(package, make_cluster):
    counters = Counter()
    for request in requests_through_a_kill(make_cluster(3, PATIENT), package, on_leader=False):
        counters[request["key"]] += request["adds"]
        assert request.get("value") == counters[request["key"]], request


def test_on_the_leader_no_answered_request_is_lost_or_reordered(package, make_cluster):
    """The requests in flight may have been applied, and the library fails or resends them. So counters may skip."""
    requests = requests_through_a_kill(make_cluster(3, PATIENT), package, on_leader=True)
    counters = Counter()
    for request in requests:
        if "error" not in request:
            assert request["value"] >= counters[request["key"]] + request["adds"], request
            counters[request["key"]] = request["value"]
    assert [request for request in requests[-100:] if "error" in request] == []
