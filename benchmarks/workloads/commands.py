"""Closed-loop throughput of commands other than plain SET and GET, with 64 clients.

etcd has two equivalents: puts to one key, and transactions of puts in place of `MSET`.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.loads.etcd_tools import transactions
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.servers import Servers

CONNECTIONS = 64
DISTINCT_REQUESTS = 1_000
"""Number of distinct requests, after which they repeat."""
HALF = DISTINCT_REQUESTS // 2
"""Where repeating a request would be a no-op, the second half of the requests undoes the first."""
BATCH = 100
BATCH_NAME = f"MSET of {BATCH} keys"
HOT_NAME = "SET of one key"
VALUE = b"x" * 100


class Kind(NamedTuple):
    """A kind of request. `request` builds the nth one, and each has `replies` replies."""

    request: Callable[[int], bytes]
    replies: int = 1


def _transaction(number: int) -> bytes:
    pair = encode(b"SET", key(number), VALUE) + encode(b"INCR", b"transactions")
    return encode(b"MULTI") + pair + encode(b"EXEC")


def _batch(number: int) -> bytes:
    return encode(b"MSET", *(part for one in range(BATCH) for part in (key(number * BATCH + one), VALUE)))


KINDS: Final = {
    "SET and GET, half each": Kind(lambda n: encode(b"SET", key(n), VALUE) if n % 2 else encode(b"GET", key(n + 1))),
    HOT_NAME: Kind(lambda n: encode(b"SET", b"hot", VALUE)),
    "INCR of one key": Kind(lambda n: encode(b"INCR", b"counter")),
    "MULTI, SET, INCR, EXEC": Kind(_transaction, replies=4),
    BATCH_NAME: Kind(_batch),
    "HSET": Kind(lambda n: encode(b"HSET", b"hash:%d" % (n % 10), b"field:%d" % n, VALUE)),
    "LPUSH and RPOP, half each": Kind(
        lambda n: encode(b"LPUSH", b"list", VALUE) if n % 2 else encode(b"RPOP", b"list")
    ),
    "SADD and SREM, half each": Kind(
        lambda n: encode(b"SADD" if n < HALF else b"SREM", b"set:%d" % (n % 10), b"member:%d" % (n % HALF))
    ),
    "ZADD, updating scores": Kind(
        lambda n: encode(b"ZADD", b"sorted:%d" % (n % 10), b"%d" % n, b"member:%d" % (n % HALF))
    ),
    "XADD": Kind(lambda n: encode(b"XADD", b"stream", b"MAXLEN", b"~", b"10000", b"*", b"field", VALUE)),
}


def all_kinds(servers: Servers, recorder: Recorder, *, seconds: float) -> None:
    """Measure the throughput of each of `KINDS`."""
    port = servers.wait_for_leader().client_port
    for name, kind in KINDS.items():
        recorder.set_status(name)
        requests = [kind.request(number) for number in range(DISTINCT_REQUESTS)]
        outcome = generate(Plan(port, requests, CONNECTIONS, seconds, replies=kind.replies))
        recorder.figure(name, outcome.per_second, "/s", client_cores=outcome.client_cores)


def measure_etcd(servers: Etcd, recorder: Recorder, *, seconds: float) -> None:
    """Measure the kinds for which etcd's `benchmark` has an equivalent."""
    hot = servers.closed_loop(Load("SET", CONNECTIONS, seconds, keys=1))
    recorder.figure(HOT_NAME, hot.per_second, "/s", client_cores=hot.client_cores)
    batches = transactions(servers.endpoints, Load("SET", CONNECTIONS, seconds, keys=BATCH * DISTINCT_REQUESTS), BATCH)
    recorder.figure(BATCH_NAME, batches.per_second, "/s", client_cores=batches.client_cores)
