"""Bursts of short requests with long replies or much work, on nodes whose memory is capped.

Many clients send the same request at one moment, and read nothing until the cluster has done all that it will do.
Every node must keep running, and every client must then get its reply or an error that names a limit.

`STALLS` has a row for each way in which output is queued for a client (`raftkv.node.router.overload.reply_budget`).
"""

import shutil
import signal
import socket
import ssl
import struct
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import redis

from raftkv.codec.resp import encode_reply
from raftkv.kv.replies import data_bytes
from raftkv_cli.devcluster.processes import NodeSpec
from tests.e2e.cluster import Cluster
from tests.tls.certificates import settings_for, write_certificates

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(900)]

MIB = 1 << 20
CAP_BYTES = 700 * MIB
SETTINGS = ("--max-output-bytes=16MB", "--max-bytes-in-flight=16MB", "--election-timeout-ms=3000")
SETTINGS += ("--request-timeout-ms=60000", "--script-timeout-ms=30000", "--emulate-redis=7.4")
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
        files = settings_for(write_certificates(tmp_path_factory.mktemp("tls")))
        tls = ("--tls-optional", *(f"--{name.replace('_', '-')}={path}" for name, path in files.items()))
        with Cluster(tmp_path_factory.mktemp("memory"), extra=SETTINGS + tls) as started:
            started.tls = ssl.create_default_context(cafile=files["tls_ca"])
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


CROWD = 300
READERS = 3
VALUE = bytes(3 * MIB)
MESSAGE = bytes(MIB)


def barely_too_long():
    """Return a value that leaves only a little unsent in a socket whose client does not read."""
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()),
        server.accept()[0] as sender,
    ):
        sender.setblocking(False)
        return bytes(sender.send(bytes(LONG)) + 100_000)


def put_routes(call, count, size):
    """Return the revision before the new routes."""
    since = call("RAFTKV.REGISTRY.PUT", "start", 1)
    for _ in range(count):
        call("RAFTKV.REGISTRY.PUT", "routes/one", bytes(size))
    return since


def put_large_revision(call):
    call("RAFTKV.REGISTRY.TXN", *(word for key in "abc" for word in ("THEN", "PUT", f"routes/{key}", MESSAGE, 0)))


def change_dict(call, count, size):
    """Return the cursor before the changes."""
    cursor = call("RAFTKV.HTRACK", "dict")
    for number in range(count):
        call("HSET", "dict", "field", b"%d" % number + bytes(size))
    return cursor


def enqueue(call, count):
    """Return a lease that may claim the new tasks."""
    for number in range(count):
        call("RAFTKV.TASK.ENQUEUE", f"task{number}", "queue", "name", MESSAGE)
    return call("RAFTKV.LEASE.GRANT", 600_000)


def repeat(count, request):
    """Return a step that pipelines `count` requests, in whose words {} is their number modulo `CROWD`."""

    def send(call):
        pipeline = call.__self__.pipeline(transaction=False)
        for number in range(count):
            pipeline.execute_command(*(each.format(number % CROWD) if type(each) is str else each for each in request))
        pipeline.execute()

    return send


def nothing(call):
    pass


def set_value(call):
    call("SET", "value", VALUE)


BURST = repeat(30, ["PUBLISH", "news", MESSAGE])
SHORT_BURST = repeat(4000, ["PUBLISH", "news", bytes(2000)])
WATCH = "RAFTKV.REGISTRY.WATCH {made} 0 routes/ PREFIX"
STALLS = {  # what makes the data; the requests of each client; what happens then; the least that a reader gets
    "value that barely fills a socket": (
        lambda call: call("SET", "value", barely_too_long()),
        ["GET value"],
        nothing,
        MIB,
    ),
    "array that barely fills a socket": (
        lambda call: call("SET", "value", barely_too_long()),
        ["MGET value"],
        nothing,
        MIB,
    ),
    "short values": (lambda call: call("SET", "value", bytes(60_000)), ["GET value"] * 100, nothing, 6_000_000),
    "chunks of a file": (
        lambda call: call("HSET", "value", 0, bytes(128 << 10)),
        ["HGET value 0"] * 64,
        nothing,
        8 * MIB,
    ),
    "transaction": (set_value, transaction("GET value", "GET value"), nothing, 6 * MIB),
    "script": (set_value, [["EVAL", "return redis.call('GET', 'value')", "0"]], nothing, 3 * MIB),
    "read-only script": (set_value, [["EVAL_RO", "return {{redis.call('GET', 'value')}}", "0"]], nothing, 3 * MIB),
    "blocking pop": (
        lambda call: call("RPUSH", "value", VALUE * 2),
        ["BLMOVE value value LEFT RIGHT 0"],
        nothing,
        6 * MIB,
    ),
    "stream": (
        nothing,
        ["XREAD BLOCK 0 STREAMS value 0"],
        lambda call: call("XADD", "value", "*", "f", VALUE * 2),
        6 * MIB,
    ),
    "local command": (nothing, ["COMMAND DOCS"] * 60, nothing, 3 * MIB),
    "echo": (nothing, [["ECHO", VALUE * 2]], nothing, 6 * MIB),
    "task": (lambda call: enqueue(call, 1), ["RAFTKV.TASK.SHOW task0"] * 6, nothing, 6 * MIB),
    "registry range": (put_large_revision, ["RAFTKV.REGISTRY.RANGE routes/ PREFIX"] * 2, nothing, 6 * MIB),
    "registry history": (
        lambda call: put_routes(call, 20, 100_000),
        ["RAFTKV.REGISTRY.HISTORY {made} routes/ PREFIX"] * 3,
        nothing,
        6_000_000,
    ),
    "registry watch that resumes": (lambda call: put_routes(call, 20, 100_000), [WATCH] * 3, nothing, 6_000_000),
    "registry watch of a large change": (lambda call: put_routes(call, 0, 0), [WATCH], put_large_revision, 3 * MIB),
    "registry stream of a large change": (
        lambda call: put_routes(call, 0, 0),
        [WATCH.replace("WATCH", "STREAM")],
        put_large_revision,
        3 * MIB,
    ),
    "dict watch that resumes": (
        lambda call: change_dict(call, 20, 100_000),
        ["RAFTKV.HWATCH dict {made} 0"] * 3,
        nothing,
        6_000_000,
    ),
    "dict watch of a large change": (
        lambda call: change_dict(call, 0, 0),
        ["RAFTKV.HWATCH dict {made} 0"],
        lambda call: change_dict(call, 1, 6 * MIB),
        6 * MIB,
    ),
    "backup": (nothing, ["RAFTKV.BACKUP BEGIN", *["RAFTKV.BACKUP NEXT"] * 20], nothing, 0),
    "channel": (nothing, ["SUBSCRIBE news"], BURST, MIB),
    "channel with short messages": (nothing, ["SUBSCRIBE news"], SHORT_BURST, MIB),
    "a channel each": (nothing, ["SUBSCRIBE news{number}"], repeat(CROWD, ["PUBLISH", "news{}", VALUE * 2]), MIB),
    "a pattern each": (nothing, ["PSUBSCRIBE [n{number}]ews"], BURST, MIB),
    "a pattern each with short messages": (nothing, ["PSUBSCRIBE [n{number}]ews"], SHORT_BURST, MIB),
    "shard channel": (nothing, ["SSUBSCRIBE news"], repeat(30, ["SPUBLISH", "news", MESSAGE]), MIB),
    "messages of a script": (
        nothing,
        ["SUBSCRIBE news"],
        repeat(1, ["EVAL", "for _ = 1, 8 do redis.call('PUBLISH', 'news', ARGV[1]) end", 0, MESSAGE]),
        MIB,
    ),
    "keyspace notifications": (
        nothing,
        ["SUBSCRIBE __keyevent@0__:expire"],
        repeat(800, ["SET", bytes(10_000), 1, "PX", 1]),
        MIB,
    ),
    "invalidations": (
        nothing,
        ["HELLO 3", "CLIENT TRACKING ON BCAST"],
        repeat(800, ["SET", "{}" + "k" * 10_000, 1, "PX", 1]),
        MIB,
    ),
    "monitor": (nothing, ["MONITOR"], repeat(400, ["EXISTS", *[bytes(1000)] * 5]), MIB),
}
PATHS = [(kind, role, "plain") for kind in STALLS for role in ("leader", "follower")]
PATHS += [(kind, "follower", "tls and resp3") for kind in STALLS]


def open_crowd(cluster, name, sockets, *, secure):
    host, _, port = cluster.address(name).rpartition(":")
    for _ in range(CROWD):
        plain = sockets.enter_context(socket.create_connection((host, int(port)), timeout=90))
        plain.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
        )  # so that leaving ends its writes
        client = sockets.enter_context(cluster.tls.wrap_socket(plain, server_hostname=host)) if secure else plain
        client.sendall(encode_reply([b"HELLO", b"3" if secure else b"2"], 2))
        client.recv(MIB)
        yield client


def encoded(requests, **fields):
    split = (each.split() if type(each) is str else each for each in requests)
    words = ([word.format(**fields).encode() if type(word) is str else word for word in each] for each in split)
    return b"".join(encode_reply(each, 2) for each in words)


@pytest.mark.parametrize(("kind", "role", "transport"), PATHS)
def test_a_node_outlasts_a_crowd_that_does_not_read(cluster, kind, role, transport):
    """The first clients read once the others have left. They get all their replies, or the beginning of their pushes."""
    prepare, requests, happen, size = STALLS[kind]
    name = node_in(cluster, role)
    call = client_of(cluster, name).execute_command
    call("DEL", "value")
    call("CONFIG", "SET", "notify-keyspace-events", "Eg" if kind == "keyspace notifications" else "")
    made = prepare(call)
    with ThreadPoolExecutor(CROWD) as threads, ExitStack() as sockets:
        crowd = list(open_crowd(cluster, name, sockets, secure=transport != "plain"))
        common = None if "{number}" in requests[0] else encoded(requests, made=made)
        cluster.process(name).signal(signal.SIGSTOP)
        sends = [
            threads.submit(client.sendall, common or encoded(requests, number=number))
            for number, client in enumerate(crowd)
        ]
        wait(sends, timeout=1)  # a long request does not fit its socket
        cluster.process(name).signal(signal.SIGCONT)
        wait_for_rest(cluster)
        if happen is not nothing:
            happen(call)
            wait_for_rest(cluster)
        assert call("PING")
        for client in crowd[READERS:]:
            with suppress(OSError):  # the node has disconnected it
                socket.socket.shutdown(client, socket.SHUT_RDWR)  # this ends a send
            client.close()
        assert all(threads.map(receives, crowd[:READERS], sends, [size] * READERS))
    assert cluster.running() == cluster.names, cluster.logs()
    assert not any("MemoryError" in cluster.log(each) for each in cluster.names), cluster.logs()


def receives(client, send, size):
    send.result()
    while size > 0 and (data := client.recv(MIB)):
        size -= len(data)
    return size <= 0
