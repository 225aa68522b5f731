"""Long random pipelines, which switch between reads and writes at every step, get the replies of a real redis-server.

Several connections of each node send at once, in packets of any size, each to its own keys. Values become long and
short within a pipeline, so the size of a read's reply cannot be foreseen when the request arrives.
"""

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.conformance.differences import agree
from tests.conformance.wire import connect_tcp, connect_unix
from tests.e2e.cluster import Cluster

CONNECTIONS_PER_NODE = 2
PIPELINES = 4

WRITES = (
    "set {string} {n}",
    "set {string} {long}",
    "append {string} {n}",
    "incr {string}",
    "getdel {string}",
    "hset {hash} {n} {n}",
    "hset {hash} {many} 0 {many} 0",
    "hdel {hash} {n}",
    "rpush {list} {n}",
    "rpush {list} {many}",
    "rpush {list} {long}",
    "lpop {list}",
    "ltrim {list} 0 {n}",
    "sadd {set} {n}",
    "sadd {set} {many}",
    "zincrby {zset} 1 {n}",
    "del {any}",
    "del {string} {hash} {list} {set}",
    "rename {list} {any}",
    "eval return(redis.pcall('rpush',KEYS[1],ARGV[1])) 1 {list} {n}",
    "eval return(redis.pcall('lrange',KEYS[1],0,3)) 1 {list}",
)
READS = (
    "get {string}",
    "get {any}",
    "mget {string} {any}",
    "hget {hash} {n}",
    "hlen {hash}",
    "lrange {list} 0 -1",
    "lrange {any} 0 {n}",
    "scard {set}",
    "zrange {zset} 0 -1 withscores",
    "exists {any} {list}",
    "type {any}",
    "ttl {any}",
)
UNORDERED_READS = ("hgetall {hash}", "smembers {set}")
OTHERS = (
    ["ping"],
    ["echo {n}"],
    ["select 0"],
    ["select 1"],
    ["select 99999"],
    ["get"],
    ["publish {any} {n}"],
    ["watch {zset}"],
    ["unwatch"],
    ["rpush {queue} {n}", "blpop {queue} 0"],
)


def random_step(rng):
    """Return the templates of one request, or of a few that belong together."""
    match rng.choices(("write", "read", "other", "transaction"), (8, 8, 3, 1))[0]:
        case "write":
            return [rng.choice(WRITES)]
        case "read":
            return [rng.choice(READS + UNORDERED_READS)]
        case "other":
            return rng.choice(OTHERS)
    queued = rng.choices((*WRITES, *READS, "ping", "select 0", "select 1", "get"), k=rng.randrange(4))
    return ["multi", *queued, rng.choice(("exec", "exec", "exec", "discard"))]


def random_pipeline(rng, prefix):
    keys = {kind: f"{prefix}:{kind}" for kind in ("string", "hash", "list", "set", "zset")}
    requests = []
    for _ in range(rng.choice((3, 40, 150))):
        words = keys | {
            "any": rng.choice(list(keys.values())),
            "queue": f"{prefix}:queue",
            "n": rng.randrange(10),
            "many": " ".join(map(str, range(rng.choice((20, 254, 300))))),
            "long": "x" * rng.choice((1_000, 16_380, 20_000)),
        }
        requests += [template.format_map(words).encode().split() for template in random_step(rng)]
    return requests


def compare(server, address, prefix):
    rng = random.Random(prefix)
    with connect_unix(str(server.path)) as theirs, connect_tcp(address) as ours:
        hello = [b"hello", rng.choice((b"2", b"3"))]
        theirs.ask(hello)
        ours.ask(hello)
        for _ in range(PIPELINES):
            requests = random_pipeline(rng, prefix)
            per_packet = rng.choice((1, 5, len(requests)))
            for start in range(0, len(requests), per_packet):
                ours.send(requests[start : start + per_packet])
            for position, expected in enumerate(theirs.ask(*requests)):
                got = ours.receive()
                recent = [b" ".join(request)[:60] for request in requests[max(position - 10, 0) : position + 1]]
                assert agree(requests[position], expected, got), (expected.raw[:200], got.raw[:200], recent)


@pytest.fixture(scope="module")
def addresses(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster"), extra=("--request-timeout-ms", "30000")) as cluster:
        yield [cluster.address(name) for name in cluster.names] * CONNECTIONS_PER_NODE


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(40))
def test_pipelines_get_the_replies_of_redis(server, addresses, seed):
    with ThreadPoolExecutor(len(addresses)) as pool:
        runs = [pool.submit(compare, server, address, f"{seed}:{number}") for number, address in enumerate(addresses)]
    for run in runs:
        run.result()
