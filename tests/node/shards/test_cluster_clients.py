"""Other projects' cluster clients keep writing through a split, a leadership transfer and the death of a leader.

The JavaScript clients are found through NODE_PATH: `make node-packages`.
"""

import shutil
import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

import pytest
import redis

from raftkv.net.loopback import Ports
from tests.javascript import require_package

needs_tools = pytest.mark.skipif(not shutil.which("redis-cli"), reason="redis-cli is not installed")
PATIENT = ("--request-timeout-ms", "30000")
GLIDE = "@valkey/valkey-glide"


def run(*command):
    return subprocess.run(command, input="", capture_output=True, text=True, timeout=120, check=False)


class Writer(threading.Thread):
    """Increments a key that stays and one that moves. `increment` returns the new value or an error, as text."""

    def __init__(self, name, increment):
        super().__init__(daemon=True)
        self.increment, self.stopping = increment, threading.Event()
        self.replies = {f"{{{tag}}}{name}": [] for tag in "ab"}

    def run(self):
        while not self.stopping.wait(0.02):
            for key, replies in self.replies.items():
                replies.append(self.increment(key).strip())

    def check(self, cluster, *, exact):
        """Wait for further writes. None was lost; with `exact`, none has failed or was repeated either."""
        for key, replies in self.replies.items():
            start = len(replies) + 1
            cluster.wait(f"writes to {key}", lambda got=replies, start=start: any(map(str.isdigit, got[start:])))
            seen = replies.copy()
            values = [int(reply) for reply in seen if reply.isdigit()]
            assert values == sorted(set(values))
            assert not exact or seen == [str(number + 1) for number in range(len(seen))]


def disturb(cluster, *writers):
    """Split to three nodes, transfer their leadership and kill their leader, while `writers` run."""

    def check(*, exact=True):
        for writer in writers:
            writer.check(cluster, exact=exact)

    standbys = cluster.add_standbys(3)
    try:
        for writer in writers:
            writer.start()
        check()
        child = cluster.split(standbys)
        check()
        old = cluster.leader(child)
        cluster.call(old, "RAFTKV.TRANSFER")
        cluster.wait("the transfer", lambda: cluster.leader(child) != old)
        check()
        cluster.kill(cluster.leader(child))
        check(exact=False)
    finally:
        for writer in writers:
            writer.stopping.set()
            writer.join(10)


@contextmanager
def started(*command):
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.long
@needs_tools
def test_redis_py_and_redis_cli(make_sharded):
    """Only the death of a leader may cause errors, and afterwards the cluster passes redis-cli's check."""
    cluster = make_sharded(1, PATIENT)
    host, port = cluster.address("n1").split(":")

    def increment(key):
        try:
            return str(client.incr(key))
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            return repr(error)

    with redis.RedisCluster(host, int(port), socket_timeout=45) as client:
        cli = Writer("cli", lambda key: run("redis-cli", "-c", "-h", host, "-p", port, "INCR", key).stdout)
        disturb(cluster, Writer("py", increment), cli)
        assert len({*client.scan_iter()}) == 4
        assert client.pipeline().incr("a").incr("b").execute() == [1, 1]
        assert client.pipeline(transaction=True).incr("a").incr("{a}2").execute() == [2, 1]
    cluster.wait_for_map()
    done = run("redis-cli", "--cluster", "check", f"{host}:{port}")
    assert (done.returncode, "7 keys in 2 masters" in done.stdout) == (0, True), done


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("package", ["ioredis", "redis", GLIDE])
def test_javascript_clients(make_sharded, package):
    """Only the death of a leader may cause errors, and the client recovers by itself."""
    require_package(package)
    cluster = make_sharded(1, PATIENT)

    def increment(key):
        client.stdin.write(f"{key}\n")
        client.stdin.flush()
        return client.stdout.readline()

    def increment_with_retry(key):
        """valkey-glide can use up its retries after a split. The counts show that the command then had no effect."""
        reply = increment(key)
        return increment(key) if package == GLIDE and "Moved:" in reply else reply

    with started(
        "node", Path(__file__).with_name("cluster_client.js"), package, *cluster.address("n1").split(":")
    ) as client:
        disturb(cluster, Writer("js", increment_with_retry))


@pytest.mark.exhaustive
@needs_tools
def test_redis_benchmark(make_sharded):
    """It needs two masters, and exits when it is redirected to a new one. So it runs after each event."""
    cluster = make_sharded()
    child = cluster.split(3)
    host, port = cluster.address("n1").split(":")

    def benchmark():
        done = run("redis-benchmark", "--cluster", "-h", host, "-p", port, "-q", "-n", "500", "-t", "set,get,incr,mset")
        assert (done.returncode, done.stdout.count("requests per second")) == (0, 4), done
        for leader in map(cluster.leader, cluster.groups):
            assert cluster.call(leader, "DBSIZE")
            cluster.call(leader, "FLUSHALL")

    benchmark()
    cluster.kill(cluster.leader(child))
    cluster.wait_for_map()
    benchmark()


@pytest.mark.exhaustive
@needs_tools
@pytest.mark.skipif(not shutil.which("envoy"), reason="envoy is not installed")
def test_a_plain_client_behind_envoy(make_sharded):
    """The client knows nothing of slots, and Envoy even divides its MGET."""
    cluster, port = make_sharded(1, PATIENT), str(Ports.free(1).client[0])
    settings = Path(__file__).with_name("envoy.yaml").read_text()
    settings = settings.replace("PROXY_PORT", port).replace("NODE_PORT", cluster.address("n1").split(":")[1])

    def call(*words):
        return run("redis-cli", "-p", port, *words).stdout

    with started("envoy", "--disable-hot-restart", "--log-level", "error", "--config-yaml", settings):
        cluster.wait("Envoy", lambda: call("MSET", "a", "1", "b", "2") == "OK\n")
        disturb(cluster, Writer("plain", lambda key: call("INCR", key)))
        assert call("MGET", "a", "b") == "1\n2\n"
