"""The admin port of real nodes: the metrics follow what happens, and probes are answered before a node has joined."""

import base64
import contextlib
import json
import random
import ssl
import subprocess
import time
import urllib.error
import urllib.request

import pytest
import redis
from msgspec import structs

import raftkv
from raftkv_cli.devcluster.processes import NodeProcess, Ports, plan
from raftkv_cli.polling import wait_until
from tests.documents import metrics_table
from tests.documents.prometheus import promtool
from tests.e2e.client_load import hold_and_enqueue
from tests.e2e.probes import get


def scrape(cluster, name):
    """Return the samples of the node `name`, by their name and labels as written."""
    lines = get(cluster.nodes.spec(name), "/metrics")[1].splitlines()
    return {line.rpartition(" ")[0]: float(line.rpartition(" ")[2]) for line in lines if not line.startswith("#")}


@pytest.mark.harmless
def test_promtool_accepts_the_metrics(cluster):
    """They follow Prometheus's conventions, and the reference lists each with its type."""
    text = get(cluster.nodes.spec(cluster.wait_for_leader()), "/metrics")[1]
    served = {tuple(line.split()[2:]) for line in text.splitlines() if line.startswith("# TYPE")}
    assert served <= {(name, kind) for name, (kind, _, _) in metrics_table.metrics().items()}
    promtool("check", "metrics", stdin=text)


@pytest.mark.long
def test_the_metrics_follow_requests_and_failures(cluster):
    """Requests, errors, locks and tasks are counted, and the leader reports a follower that has stopped."""
    leader, follower = cluster.wait_for_leader(), cluster.followers()[0]
    client = cluster.redis(leader)
    cluster.wait("the first write", lambda: cluster.status(leader).machine_version)
    cluster.wait("all voters", lambda: scrape(cluster, leader)["raftkv_voters_counting"] == 3)
    hold_and_enqueue(client, 'mail "out"')
    cluster.kill(follower)
    before = scrape(cluster, leader)
    for number in range(20):
        client.lpush("list", number)
    client.pipeline(transaction=False).get("list").execute_command("DEBUG SLEEP 0.03").execute(raise_on_error=False)

    cluster.wait("the loss to show", lambda: scrape(cluster, leader)["raftkv_voters_counting"] == 2)
    cluster.wait("the task", lambda: scrape(cluster, leader)['raftkv_tasks{state="queued"}'] == 1)
    after = scrape(cluster, leader)
    added = {name: value - before.get(name, 0) for name, value in after.items()}
    assert added['raftkv_requests_total{command="lpush"}'] == 20
    assert added['raftkv_request_duration_seconds_count{kind="write"}'] == 20
    assert added['raftkv_request_errors_total{code="WRONGTYPE"}'] == 1
    for stage in ("fsync", "commit", "apply"):
        assert added[f"raftkv_{stage}_duration_seconds_count"] >= 20
        assert added[f"raftkv_{stage}_duration_seconds_sum"] > 0
    assert after[f'raftkv_peer_reachable{{peer="{follower}"}}'] == 0
    assert after[f'raftkv_peer_lag_entries{{peer="{follower}"}}'] >= 20
    assert after['raftkv_queue_tasks{db="0",queue="mail \\"out\\"",state="queued"}'] == after["raftkv_locks_held"] == 1
    assert min(after[f"raftkv_{name}"] for name in ("elections_total", "leader_changes_total", "store_bytes")) >= 1
    slept = next(entry for entry in client.slowlog_get(-1) if entry["command"] == b"DEBUG SLEEP 0.03")
    assert slept["duration"] >= 29_000
    assert abs(slept["start_time"] - time.time()) < 600
    assert json.loads(get(cluster.nodes.spec(leader), "/overview")[1])["lags"][follower] >= 20


def counts_of_a_transaction(cluster, name):
    """Send 50 SETs in a transaction on a new redis-py connection. Return its error, and what the node has counted."""

    def samples():
        overview = json.loads(get(cluster.nodes.spec(name), "/overview")[1])
        return overview["now_ms"], overview["samples"]

    def samples_until_next():
        now_ms = samples()[0]
        return cluster.wait("a sample", lambda: (found := samples()[1]) and found[-1]["at_ms"] > now_ms and found)

    began_ms, before, error = samples_until_next()[-1]["at_ms"], scrape(cluster, name), None
    with cluster.redis(name, protocol=3) as client:
        pipeline = client.pipeline()
        for number in range(50):
            pipeline.set(f"key{number}", number)
        try:
            pipeline.execute()
        except redis.RedisError as raised:
            error = str(raised)
    drawn = [sample for sample in samples_until_next() if sample["at_ms"] > began_ms]
    added = {metric: value - before.get(metric, 0) for metric, value in scrape(cluster, name).items()}
    return error, {
        "sets": added.get('raftkv_requests_total{command="set"}', 0),
        "timed writes": added['raftkv_request_duration_seconds_count{kind="write"}'],
        "errors": sum(value for metric, value in added.items() if metric.startswith("raftkv_request_errors_total")),
        "drawn": {rate for rate in ("writes_per_s", "errors_per_s") if any(sample[rate] for sample in drawn)},
    }


ONE_REFUSAL = {"sets": 0, "timed writes": 1, "errors": 1, "drawn": {"errors_per_s"}}


@pytest.mark.long
def test_a_transaction_without_a_quorum_counts_as_one_error_and_no_write(make_cluster):
    cluster = make_cluster(3, ("--request-timeout-ms", "1500"))
    cluster.wait_for_leader()
    survivor = cluster.followers()[0]
    cluster.wait("a write", lambda: cluster.redis(survivor).incr("first"))
    applied = {"sets": 50, "timed writes": 50, "errors": 0, "drawn": {"writes_per_s"}}
    assert counts_of_a_transaction(cluster, survivor) == (None, applied)
    cluster.kill(*(name for name in cluster.names if name != survivor))
    error, counts = counts_of_a_transaction(cluster, survivor)
    assert (bool(error), counts) == (True, ONE_REFUSAL)


@pytest.mark.long
def test_a_transaction_at_the_quota_counts_as_one_error_and_no_write(make_cluster):
    cluster = make_cluster(1, ("--quota-bytes", "5000000", "--request-timeout-ms", "1500"))
    client = cluster.redis(cluster.wait_for_leader())

    def fill():
        for number in range(200):  # the quota may be exceeded by 64 MiB until a compaction ends
            client.append(f"filler{number}", random.Random(number).randbytes(1_000_000))

    with pytest.raises(redis.RedisError, match="quota"):
        fill()
    error, counts = counts_of_a_transaction(cluster, "n1")
    assert ("quota" in error, counts) == (True, ONE_REFUSAL)


@pytest.mark.long
def test_probes_are_answered_while_a_node_waits_to_join(tmp_path):
    """An orchestrator must not kill a node whose cluster is not up yet."""
    absent, spec = plan(tmp_path, Ports.free(2))
    spec = structs.replace(spec, joins=absent.peer)
    process = NodeProcess(spec, [], subprocess.DEVNULL)

    def waits():
        with contextlib.suppress(urllib.error.URLError):
            return get(spec, "/readyz") == (503, f"the node is waiting to join the cluster at {absent.peer}\n")

    try:
        wait_until("the node to wait", waits, 30)
        codes = [get(spec, page)[0] for page in ("/livez", "/", "/metrics", "/status", "/overview")]
        assert codes == [200, 200, 200, 503, 503]
        assert "\nraftkv_has_leader 0" in get(spec, "/metrics")[1]
    finally:
        process.kill()


@pytest.mark.long
def test_names_need_a_login_once_there_are_users(make_cluster):
    """Only a user who may read all locks and queues sees their names. Probes and totals stay open."""
    cluster = make_cluster(1)
    spec, client = cluster.nodes.spec("n1"), cluster.redis(cluster.wait_for_leader())
    cluster.wait("the first write", lambda: cluster.status().machine_version)
    hold_and_enqueue(client, "payroll")
    client.execute_command("ACL SETUSER viewer on >p:w %R~* +@read")
    client.execute_command("ACL SETUSER shop on >pw ~shop:* +@all")
    client.execute_command("ACL SETUSER default >secret")

    def read(page, login):
        headers = {"Authorization": "Basic " + base64.b64encode(login.encode()).decode()} if login else {}
        try:
            answer = urllib.request.urlopen(
                urllib.request.Request(f"http://{spec.admin}{page}", None, headers), None, 20
            )
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            return answer.status, b"payroll" in answer.read()

    for login in ("", "default:wrong", "nobody:secret", "shop:pw", "no colon"):
        assert read("/coordination", login) == (401, False)
        assert {read(page, login) for page in ("/metrics", "/overview", "/status", "/readyz", "/")} == {(200, False)}
    for login in ("default:secret", ":secret", "viewer:p:w"):
        assert read("/coordination", login) == read("/metrics", login) == (200, True)
    assert scrape(cluster, "n1")['raftkv_tasks{state="queued"}'] == 1


@pytest.mark.exhaustive
def test_a_node_with_tls_reports_when_its_certificate_expires(tmp_path):
    """The metrics are then served over HTTPS."""
    from tests.tls.certificates import settings_for, write_certificates

    files = settings_for(write_certificates(tmp_path / "tls", days=30))
    [spec] = plan(tmp_path, Ports.free(1))
    with raftkv.Node(spec.data_dir, peer=spec.peer, admin=spec.admin, **files):
        context = ssl.create_default_context(cafile=files["tls_ca"])
        with urllib.request.urlopen(f"https://{spec.admin}/metrics", timeout=20, context=context) as answer:
            samples = dict(line.rsplit(" ", 1) for line in answer.read().decode().splitlines())
    node_s, ca_s = (float(samples[f"raftkv_tls_{name}_expiry_timestamp_seconds"]) for name in ("certificate", "ca"))
    assert round((node_s - time.time()) / 86_400) == 30
    assert ca_s > node_s
