"""The autopilot on real nodes: it transfers leadership, removes dead members, and can be paused."""

import json
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from raftkv_cli.main import main
from tests.e2e.cluster import Cluster
from tests.e2e.conftest import MakeCluster

SHORT = ("--leader-moves-after-ms", "1000", "--remove-member-after-ms", "5000")


def autopilot(cluster: Cluster, *words: str) -> str:
    """What `raftkv autopilot` prints."""
    servers = ",".join(map(cluster.address, cluster.running()))
    result = CliRunner().invoke(main, ["autopilot", *words, "--server", servers])
    assert result.exit_code == 0, result.output
    return result.stdout


def report(cluster: Cluster) -> dict[str, Any]:
    """What `raftkv autopilot status` tells programs."""
    told: dict[str, Any] = json.loads(autopilot(cluster, "status", "--json"))
    return told


def due_steps(cluster: Cluster) -> set[tuple[str, str]]:
    """The steps that the autopilot would take now, if it were not paused."""
    return {(step["action"], step["node"]) for step in report(cluster)["steps"] if step["in_ms"] == 0}


def members(cluster: Cluster) -> set[str]:
    """Who is a member, as the leader sees it."""
    status = cluster.status(cluster.wait_for_leader())
    return set() if status is None else {node.name for node in status.nodes}


@pytest.mark.long
def test_a_cluster_looks_after_itself(make_cluster: MakeCluster) -> None:
    """The preferred node comes to lead. While the autopilot is paused, which also the next leader knows, a dead member stays and the
    leadership too; afterwards the member is removed and the preferred node leads again."""
    cluster = make_cluster(4, SHORT)
    preferred, dead, other = cluster.followers()
    autopilot(cluster, "pause")  # a restart may take longer than the grace period
    cluster.kill(preferred)
    cluster.nodes.specs = [
        replace(spec, extra=(*SHORT, "--leader-priority", "20")) if spec.name == preferred else spec
        for spec in cluster.nodes.specs
    ]
    cluster.start(preferred)
    cluster.wait_until_equal()
    cluster.wait("a transfer to be due", lambda: due_steps(cluster) == {("lead", preferred)})
    autopilot(cluster, "resume")
    cluster.wait(f"{preferred} to lead", lambda: cluster.wait_for_leader() == preferred)
    last = report(cluster)
    assert (last["last"]["action"], last["last"]["node"]) == ("lead", preferred)
    assert last["last_by"] != preferred

    autopilot(cluster, "pause")
    cluster.kill(dead)
    with cluster.connect(preferred) as connection:
        connection.call("RAFTKV.TRANSFER", other)
    cluster.wait(f"{other} to lead", lambda: cluster.wait_for_leader() == other)

    both = {("remove", dead), ("lead", preferred)}
    cluster.wait("the leader to have reason for both", lambda: due_steps(cluster) == both)
    assert members(cluster) == set(cluster.names)
    assert cluster.wait_for_leader() == other

    autopilot(cluster, "resume")
    cluster.wait(f"{dead} to be removed", lambda: members(cluster) == set(cluster.names) - {dead})
    cluster.wait(f"{preferred} to lead again", lambda: cluster.wait_for_leader() == preferred)
    assert any("autopilot_removes" in cluster.log(name) for name in cluster.names)
