"""Real clients' caches under `emulate_redis`, through a partition and the death of a leader.

node-redis is found through NODE_PATH. RUEIDIS_DIR names a Go module that has rueidis, such as a clone of it.
OLD_REDIS_PY_DIR names a directory that has redis-py 7.4.
"""

import os
import re
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis
from redis.cache import CacheConfig

import raftkv
from raftkv.fs.sources import check_nodes
from raftkv.testing import Cluster
from tests.javascript import require_package
from tests.waiting import run_program, wait_until

PROGRAMS = Path(__file__).with_name("programs")
GUIDE = Path(__file__).resolve().parents[2] / "docs/guides/redis-programs.md"


def address_of(node):
    return node.url.removeprefix("raftkv://").partition("?")[0]


def connect(node, **options):
    return redis.Redis.from_url(f"redis://{address_of(node)}", decode_responses=True, **options)


@contextmanager
def redis_py(node):
    def get(key):
        try:
            return client.get(key)
        except redis.RedisError:
            return "error"

    with connect(node, protocol=3, cache_config=CacheConfig()) as client:
        yield get


@contextmanager
def other_language(*command):
    def get(key):
        process.stdin.write(f"{key}\n")
        process.stdin.flush()
        return process.stdout.readline().strip()

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield get
        finally:
            process.kill()


@pytest.fixture(params=["redis-py", "node-redis", "rueidis"])
def caching_client(request, tmp_path):
    """Given a node, a context manager that yields a cached GET."""
    if request.param == "redis-py":
        return redis_py
    if request.param == "node-redis":
        require_package("redis")
        return lambda node: other_language("node", PROGRAMS / "caching_client.js", address_of(node))
    program = build_with_rueidis("caching_client", tmp_path)
    return lambda node: other_language(program, address_of(node))


def build_with_rueidis(name, directory):
    if not (shutil.which("go") and (module := os.environ.get("RUEIDIS_DIR"))):
        pytest.skip("Go is not installed, or RUEIDIS_DIR is not set")
    subprocess.run(["go", "build", "-o", directory / name, PROGRAMS / f"{name}.go"], cwd=module, check=True)
    return directory / name


def wait_until_cached(get, node, value):
    def is_cached():
        before = direct.info("stats")["keyspace_hits"]
        return get("price") == value and direct.info("stats")["keyspace_hits"] == before

    with connect(node) as direct:
        wait_until(f"{value!r} to be read from the cache", is_cached)


@pytest.mark.long
def test_a_cache_follows_writes_through_a_partition_and_a_failover(caching_client):
    with Cluster(emulate_redis="7.4", request_timeout_ms=3_000) as cluster:
        leader = cluster.leader
        own = next(node for node in cluster.nodes if node is not leader)
        with caching_client(own) as get, caching_client(leader) as get_at_leader:
            for value in ("first", "second"):
                cluster.client.set("price", value)
                wait_until_cached(get, own, value)

            cluster.partition(own)
            cluster.client.set("price", "during the partition")
            wait_until("the cache to be emptied", lambda: get("price") != "second")
            cluster.heal()
            wait_until_cached(get, own, "during the partition")
            wait_until_cached(get_at_leader, leader, "during the partition")

            cluster.kill(leader)
            cluster.client.set("price", "after the failover")
            wait_until_cached(get, own, "after the failover")
            cluster.restart(leader)
            wait_until_cached(get_at_leader, leader, "after the failover")


@pytest.mark.long
@pytest.mark.parametrize("release", ["installed", "old"])
def test_redis_py_survives_the_invalidation_of_a_large_cache(release, monkeypatch):
    with Cluster(1, emulate_redis="7.4") as cluster:
        if release == "old":
            monkeypatch.setenv(
                "PYTHONPATH", os.environ.get("OLD_REDIS_PY_DIR") or pytest.skip("OLD_REDIS_PY_DIR is not set")
            )
        version = run_program([sys.executable, PROGRAMS / "large_cache.py", address_of(cluster.leader)]).stdout
    assert version.startswith("7.4." if release == "old" else redis.__version__)


@pytest.mark.exhaustive
def test_64_holders_of_rueidislock_keep_their_locks(tmp_path):
    program = build_with_rueidis("lock_holders", tmp_path)
    with Cluster(1, emulate_redis="7.4") as cluster:
        lost = run_program([program, address_of(cluster.leader), "64", "12"]).stdout
        assert int(lost) == 0


def test_a_node_with_the_setting_serves_a_cache_and_reports_one_version():
    with Cluster(1, emulate_redis="7.4") as cluster, redis_py(cluster.leader) as get:
        for value in ("first", "second"):
            cluster.client.set("price", value)
            wait_until_cached(get, cluster.leader, value)
        script = "return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}"
        assert cluster.client.execute("EVAL", script, 0) == [b"7.4.0", 0x070400]


@pytest.mark.long
def test_the_example_of_the_guide_reads_from_its_cache():
    [code] = re.findall(r"^```py\n(import redis\n.*?)^```$", GUIDE.read_text("utf-8"), re.MULTILINE | re.DOTALL)
    with Cluster(1, emulate_redis="7.4") as cluster:
        run_program([sys.executable, "-c", code.replace("7001", address_of(cluster.leader).partition(":")[2])])
        with connect(cluster.leader) as client:
            assert client.info("commandstats")["cmdstat_get"]["calls"] == 1


@pytest.mark.long
def test_raftkvs_clients_and_sentinel_clients_still_discover_the_nodes():
    with Cluster(emulate_redis="7.4") as cluster:
        first = cluster.leader
        second = next(node for node in cluster.nodes if node is not first)
        with connect(first) as one, connect(second) as other:
            [master] = other.sentinel_masters().values()
            assert f"{master['ip']}:{master['port']}" in map(address_of, cluster.nodes)
            with pytest.raises(redis.ResponseError, match="does not exist"):
                one.client_tracking_on(other.client_id())
        with raftkv.connect(f"raftkv://{address_of(first)}") as client:
            check_nodes(client, address_of(second))
            cluster.kill(first)
            assert client.incr("visits") == 1
