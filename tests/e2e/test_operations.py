"""Operational features: the shared secret, the HTTP pages and JSON logs."""

import json
from pathlib import Path

import msgspec
import pytest

from raftkv_cli.devcluster.writers import Writers
from tests.e2e.acknowledged_writes import check_all, write_more
from tests.e2e.cluster import DEADLINE_SECONDS, Cluster
from tests.e2e.conftest import MakeCluster
from tests.e2e.probes import get


@pytest.mark.harmless
def test_the_http_pages_are_accurate(cluster: Cluster) -> None:
    """/livez and /readyz say 200 on a healthy node, /metrics names one leader among all, and /status is what RAFTKV.STATUS answers."""
    leader = cluster.wait_for_leader()
    specs = cluster.nodes.specs
    for spec in specs:
        cluster.wait("the node to catch up", lambda spec=spec: get(spec, "/readyz")[0] == 200)
        assert (get(spec, "/livez")[0], get(spec, "/nothing")[0]) == (200, 404)
    leads = {spec.name: "\nraftkv_is_leader 1.0" in get(spec, "/metrics")[1] for spec in specs}
    assert leads == {name: name == leader for name in cluster.names}
    assert json.loads(get(specs[0], "/status")[1])["leader"] == leader


@pytest.mark.long
def test_a_node_without_a_leader_is_alive_and_not_ready(cluster: Cluster) -> None:
    """A node that is left alone stays alive and says 503 to /readyz, so that clients are sent elsewhere."""
    [alone, *others] = cluster.names
    cluster.kill(*others)
    spec = cluster.nodes.spec(alone)
    cluster.wait(f"{alone} to see that nobody leads", lambda: get(spec, "/readyz")[0] == 503)
    assert get(spec, "/livez")[0] == 200


@pytest.mark.long
def test_nodes_with_the_secret_form_a_cluster_and_others_do_not_join(make_cluster: MakeCluster, tmp_path: Path) -> None:
    """Nodes prove the shared secret to each other; one that restarts with another secret gets nothing, and is let in with the right one."""
    right, wrong = tmp_path / "right", tmp_path / "wrong"
    right.write_text("a secret of more than 16 bytes\n")
    wrong.write_text("another secret of enough bytes\n")
    cluster = make_cluster(extra=("--secret-file", str(right)))
    [outsider, *_] = cluster.followers()
    cluster.kill(outsider)
    specs = cluster.nodes.specs
    cluster.nodes.specs = [
        msgspec.structs.replace(spec, extra=("--secret-file", str(wrong))) if spec.name == outsider else spec
        for spec in specs
    ]
    cluster.start(outsider)
    cluster.wait("the refusal to be logged", lambda: "peer_refused" in cluster.log(outsider))
    leader = cluster.wait_for_leader()
    assert cluster.redis(leader).set("k", "secret") is True
    status = cluster.status(leader)
    assert status is not None
    assert status.node(outsider).role == "unreachable"
    assert cluster.read_locally(outsider, "k") is None
    cluster.kill(outsider)
    cluster.nodes.specs = specs
    cluster.start(outsider)
    cluster.wait_until_equal()
    assert cluster.read_locally(outsider, "k") == b"secret"


@pytest.mark.long
def test_the_secret_is_changed_while_clients_write(make_cluster: MakeCluster, tmp_path: Path) -> None:
    """With a new secret in the file, each node is restarted as soon as the one before it has rejoined. No acknowledged write is
    lost, and clients that try again finish every one of theirs."""
    secret = tmp_path / "secret"
    secret.write_text("a secret of more than 16 bytes\n")
    cluster = make_cluster(extra=("--secret-file", str(secret)))
    first, *others = cluster.followers()
    leader = cluster.wait_for_leader()
    with Writers([cluster.address(name) for name in cluster.names], 4) as writers:
        write_more(cluster, writers, 50)
        secret.write_text("another secret of enough bytes\n")
        for name in (first, leader, *others):
            cluster.process(name).ask_to_stop()
            assert cluster.process(name).wait(DEADLINE_SECONDS) == 0
            cluster.start(name)
            cluster.wait(f"{name} to rejoin", lambda name=name: (status := cluster.status(name)) and status.leader)
        write_more(cluster, writers, 50)
    cluster.wait_until_equal()
    check_all(cluster, writers.acknowledged())


def test_logs_for_machines_are_one_object_a_line(make_cluster: MakeCluster) -> None:
    """With --log-format json every line of a node's output is a JSON object with an event, a level and a time."""
    cluster = make_cluster(1, ("--log-format", "json"))
    cluster.nodes.stop()
    lines = [json.loads(line) for line in cluster.log("n1").splitlines()]
    assert all({"event", "level", "timestamp"} <= line.keys() for line in lines)
    assert [line["event"] for line in lines][-1] == "node_stopped"
