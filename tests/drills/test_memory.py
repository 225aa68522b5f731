"""Bursts of short requests with long replies or much work, on nodes whose memory is capped.

Many clients send the same request at one moment, and read nothing until the cluster has done all that it will do.
Every node must keep running, and every client must then get its reply or an error that names a limit.
"""

import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis

from raftkv.kv.replies import data_bytes
from raftkv_cli.devcluster.processes import NodeSpec
from tests.e2e.cluster import Cluster

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(900)]

MIB = 1 << 20
CAP_BYTES = 700 * MIB
SETTINGS = ("--max-output-bytes=16MB", "--max-bytes-in-flight=16MB", "--election-timeout-ms=3000")
SETTINGS += ("--request-timeout-ms=60000", "--script-timeout-ms=30000")
CLIENTS = 40
LONG = 30_000_000
PARTS = 24


def transaction(*requests):
    return ["MULTI", *requests, "EXEC"]


BURSTS = {  # the requests of one client, in which {} is its number, and the least size of its replies
    "get": (["GET string"], LONG),
    "pipelined gets": (["GET string"] * 2, 2 * LONG),
    "getrange": (["GETRANGE string 0 -1"], LONG),
    "mget": (["MGET string string"], 2 * LONG),
    "getex": (["GETEX string EX 3600"], LONG),
    "pipelined getex": (["GETEX string EX 3600", "INCR n", "GETEX string EX 3600"], 2 * LONG),
    "set with get": (["SET string x NX GET"], LONG),
    "hgetex": ([f"HGETEX hash PERSIST FIELDS {PARTS} " + " ".join(map(str, range(PARTS)))], PARTS * MIB),
    "lmove": (["LMOVE single single LEFT RIGHT"], 15 * MIB),
    "blmove": (["BLMOVE single single LEFT RIGHT 0"], 15 * MIB),
    "lrange": (["LRANGE list 0 -1"], PARTS * MIB),
    "hgetall": (["HGETALL hash"], PARTS * MIB),
    "sunion": (["SUNION set set"], PARTS * MIB // 2),
    "zrange": (["ZRANGE zset 0 -1"], PARTS * MIB),
    "xrange": (["XRANGE stream - +"], PARTS * MIB),
    "xread": (["XREAD BLOCK 0 STREAMS stream 0"], PARTS * MIB),
    "xreadgroup": (["XGROUP CREATE stream g{} 0", "XREADGROUP GROUP g{} c NOACK STREAMS stream >"], PARTS * MIB),
    "sort": (["SORT list ALPHA"], PARTS * MIB),
    "dump": (["DUMP list"], 0),
    "random members": (["HRANDFIELD hash -24 WITHVALUES"], PARTS * MIB),
    "transaction with get": (transaction("GET string", "INCR n"), LONG),
    "transaction with short gets": (transaction(*["GET short"] * 2000), 2000 * 16_000),
    "transaction with lrange": (transaction("LRANGE list 0 -1", "HGETALL hash"), 2 * PARTS * MIB),
    "transaction with many elements": (transaction("LRANGE many 0 -1"), 100_000 * 100),
    "transaction with local commands": (transaction(*["COMMAND DOCS"] * 40), 0),
    "script": ([["EVAL", "return redis.call('LINDEX', 'single', 0)", 0]], 15 * MIB),
    "script that builds its result": ([["EVAL", "return string.rep('x', 10000000)", 0]], 10_000_000),
    "script that only reads": ([["EVAL", "return #redis.call('GET', 'string')", 0]], 0),
    "copy": (["COPY string made{}"], 0),
    "setrange": ([f"SETRANGE made{{}} {LONG} x"], 0),
    "bitop": (["BITOP NOT made{} string"], 0),
    "copy of a list": (["COPY list made{}"], 0),
    "zunionstore": (["ZUNIONSTORE made{} 1 zset"], 0),
    "sort with store": (["SORT list ALPHA STORE made{}"], 0),
}
REFUSED = {
    "lrange": "LRANGE huge 0 -1",
    "sort": "SORT_RO huge ALPHA",
    "mget": "MGET" + " string" * 8,
    "xread": "XREAD STREAMS" + " stream" * 40 + " 0" * 40,
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    if not shutil.which("prlimit"):
        pytest.skip("prlimit is not installed")
    command = NodeSpec.command
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(NodeSpec, "command", lambda *given: ["prlimit", f"--data={CAP_BYTES}", *command(*given)])
        patch.setattr(Cluster, "start", lambda self, name: self.nodes.start(name))
        with Cluster(tmp_path_factory.mktemp("memory"), extra=SETTINGS) as started:
            fill(client_of(started, started.wait_for_leader()))
            yield started


def client_of(cluster, name):
    host, _, port = cluster.address(name).rpartition(":")
    return redis.Redis(host=host, port=int(port), protocol=2, socket_timeout=600, retry=None)


def fill(client):
    client.setrange("string", LONG - 1, "x")
    client.set("short", bytes(16_000))
    client.rpush("single", bytes(15 * MIB))
    for _ in range(10):
        client.rpush("many", *[bytes(100)] * 10_000)
    for number in range(PARTS):
        part = b"%02d" % number + bytes(MIB)
        client.rpush("list", part)
        client.hset("hash", str(number), part)
        client.sadd("set", part[: MIB // 2])
        client.zadd("zset", {part: number})
        client.xadd("stream", {"field": part})
    for _ in range(8):  # more than a tenth of the cap
        client.rpush("huge", *[bytes(MIB)] * 10)


def burst(cluster, name, requests):
    """Send `requests` from each of the clients at once. Return the size of each client's replies, or its error."""
    pool = client_of(cluster, name).connection_pool
    connections = [pool.get_connection() for _ in range(CLIENTS)]
    cluster.process(name).signal(signal.SIGSTOP)
    for number, connection in enumerate(connections):
        words = [each.format(number).split() if isinstance(each, str) else each for each in requests]
        connection.send_packed_command([b"".join(connection.pack_commands(words))])
    cluster.process(name).signal(signal.SIGCONT)
    wait_for_rest(cluster)

    def read(connection):
        try:
            return sum(data_bytes(connection.read_response()) for _ in requests)
        except redis.ResponseError as error:
            return error
        finally:
            connection.disconnect()

    with ThreadPoolExecutor(CLIENTS) as threads:
        return list(threads.map(read, connections))


def wait_for_rest(cluster):
    """Wait until the nodes have nearly stopped using the CPU, but not so long that they disconnect their clients."""
    began_s, samples = time.monotonic(), []

    def rests():
        assert cluster.running() == cluster.names, cluster.logs()
        fields = [Path(f"/proc/{cluster.process(name).pid}/stat").read_text().split() for name in cluster.names]
        now_s, ticks = time.monotonic(), sum(int(each[13]) + int(each[14]) for each in fields)
        samples.append((now_s, ticks))
        return now_s - began_s > 8 or any(now_s - then_s > 0.5 and ticks - then < 3 for then_s, then in samples)

    cluster.wait("the nodes to rest", rests)


def node_in(cluster, role):
    return cluster.wait_for_leader() if role == "leader" else cluster.followers()[0]


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("kind", BURSTS)
def test_every_client_of_a_burst_gets_its_replies(cluster, kind, role):
    requests, size = BURSTS[kind]
    name = node_in(cluster, role)
    sizes = burst(cluster, name, requests)
    client = client_of(cluster, name)
    client.delete(*(f"made{number}" for number in range(CLIENTS)))
    for group in client.xinfo_groups("stream"):
        client.xgroup_destroy("stream", group["name"])
    assert [each for each in sizes if not isinstance(each, int) or each < size] == []
    assert cluster.running() == cluster.names, cluster.logs()


@pytest.mark.parametrize("kind", REFUSED)
def test_a_read_that_does_not_fit_the_memory_is_refused(cluster, kind):
    errors = burst(cluster, node_in(cluster, "follower"), [REFUSED[kind]])
    assert all(isinstance(error, redis.ResponseError) and " bytes" in str(error) for error in errors), errors
    assert cluster.running() == cluster.names, cluster.logs()


def test_the_nodes_replay_a_burst_after_a_kill(cluster):
    burst(cluster, node_in(cluster, "leader"), transaction("GET string", "INCR replayed"))
    cluster.kill(*cluster.names)
    for name in cluster.names:
        cluster.start(name)
    cluster.wait_for_leader()
    assert [client_of(cluster, name).get("replayed") for name in cluster.names] == [b"%d" % CLIENTS] * 3
