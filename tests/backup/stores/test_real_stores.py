"""A continuous backup to SeaweedFS and to OpenSSH, through a failover, an outage of the store and the loss of all nodes."""

import json
import random
import shutil
import sys
from contextlib import ExitStack

import pytest

from raftkv.backup.stores.location import locate
from raftkv.backup.stores.urls import S3_BLOCK_BYTES
from tests.backup.stores import real_stores
from tests.e2e.cluster import Cluster
from tests.waiting import run_program

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(900)]

COUNT_STARTS = """
import sys, raftkv
from raftkv.net.loopback import HOST, Ports
ports = Ports.free(1)
addresses = {"client": f"{HOST}:{ports.client[0]}", "peer": f"{HOST}:{ports.peer[0]}"}
with raftkv.Node(sys.argv[1], backup_to=sys.argv[2], backup_log_ms=1000, restore_if_empty=True, **addresses) as node:
    print(raftkv.ReplicatedDict(node, "counts").modify("starts", lambda count: count + 1, default=0))
"""


@pytest.fixture(params=[real_stores.seaweedfs, real_stores.openssh])
def store(request, tmp_path_factory, monkeypatch):
    with ExitStack() as stack:
        yield request.param(tmp_path_factory.mktemp("store"), monkeypatch, stack)


def backup(*words):
    return json.loads(run_program([sys.executable, "-m", "raftkv", "backup", *words, "--json"]).stdout)


def log_of(cluster, name):
    return cluster.wait("the status", lambda: cluster.status(name)).report.backup_log


def count_and_await_upload(cluster, leader):
    client = cluster.redis(leader)
    count, index = client.incr("count"), client.execute_command("RAFTKV.INDEX")
    cluster.wait("the upload", lambda: log_of(cluster, leader).index >= index)
    return count, index


def test_a_file_of_several_parts_and_a_listing_of_several_pages_are_whole(store):
    location, data = locate(store.url).child("new").child("a b+ü"), random.Random(1).randbytes(2 * S3_BLOCK_BYTES + 1)
    assert location.names() == []
    with pytest.raises(FileNotFoundError):
        location.get("large")
    with location.create("large") as file:
        file.write(data)
    assert location.get("large") == data
    empty_files = {f"{number} +": 0 for number in range(1001)}
    for name in empty_files:
        location.put(name, b"")
    assert location.sizes() == empty_files | {"large": len(data)}
    assert location.parent().directories() == ["a b+ü"]


def test_a_cluster_is_restored_to_its_last_uploaded_write(store, tmp_path):
    (tmp_path / "key").write_text("the passphrase of this test")
    key = "--backup-key-file", str(tmp_path / "key")
    with Cluster(tmp_path / "nodes", 3, ("--backup-to", store.url, "--backup-log-ms", "50", *key)) as cluster:
        leader = cluster.wait_for_leader()
        for _ in range(70):  # enough segments for the most parallel downloads
            _, earlier = count_and_await_upload(cluster, leader)
        cluster.redis(leader).incr("count")
        cluster.kill(leader)
        leader = cluster.wait_for_leader(but_not=leader)
        count_and_await_upload(cluster, leader)

        store.kill()
        cluster.redis(leader).incr("count")
        cluster.wait("the failure to be reported", lambda: log_of(cluster, leader).problem)
        assert log_of(cluster, leader).lag_ms > 0
        store.start()
        count, _ = count_and_await_upload(cluster, leader)

        cluster.kill(*cluster.running())
        for name in cluster.names:
            shutil.rmtree(cluster.data_dir(name))
        assert backup("verify", store.url, *key, "--at", earlier)["source"]["index"] == earlier
        first = cluster.nodes.spec("n1")
        backup("restore", store.url, *key, "--data-dir", first.data_dir, "--name", "n1", "--peer", first.peer)
        cluster.start("n1")
        restored_count, index = count_and_await_upload(cluster, cluster.wait_for_leader())
        assert restored_count == count + 1
    assert backup("verify", store.url, *key)["source"]["index"] >= index


def test_an_embedded_node_restores_itself_at_each_start(store, tmp_path):
    for start in (1, 2, 3):
        done = run_program([sys.executable, "-c", COUNT_STARTS, tmp_path / str(start), store.url])
        assert done.stdout == f"{start}\n", done.stderr
