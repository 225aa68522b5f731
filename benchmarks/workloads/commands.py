"""Other commands than SET and GET of many keys, by 64 clients in a closed loop, with a load generator of our own."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, NamedTuple

from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.loads.etcd_tools import transactions
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Notebook
from raftkv_bench.systems.etcd import Etcd
from raftkv_bench.systems.servers import Servers

CONNECTIONS = 64
DIFFERENT = 1_000
"""So many different requests are made, and then the same ones again."""
HALF = DIFFERENT // 2
"""The second half undoes the first, where a request would change nothing when it comes again."""
BATCH = 100
BATCH_NAME = f"MSET of {BATCH} keys"
HOT_NAME = "SET of one key"
VALUE = b"x" * 100


class Kind(NamedTuple):
    """`request`: the one with a number. `replies`: that each of them has."""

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
    "ZADD, with another score": Kind(
        lambda n: encode(b"ZADD", b"sorted:%d" % (n % 10), b"%d" % n, b"member:%d" % (n % HALF))
    ),
    "XADD": Kind(lambda n: encode(b"XADD", b"stream", b"MAXLEN", b"~", b"10000", b"*", b"field", VALUE)),
}


def all_kinds(servers: Servers, notebook: Notebook, *, seconds: float) -> None:
    """How many of each are answered in a second."""
    port = servers.wait_for_leader().client_port
    for name, kind in KINDS.items():
        notebook.say(name)
        requests = [kind.request(number) for number in range(DIFFERENT)]
        outcome = generate(Plan(port, requests, CONNECTIONS, seconds, replies=kind.replies))
        notebook.figure(name, outcome.per_second, "/s", client_cores=outcome.client_cores)


def of_etcd(servers: Etcd, notebook: Notebook, *, seconds: float) -> None:
    """Those of them that etcd's own tool has something like."""
    hot = servers.closed_loop(Load("SET", CONNECTIONS, seconds, keys=1))
    notebook.figure(HOT_NAME, hot.per_second, "/s", client_cores=hot.client_cores)
    batches = transactions(servers.endpoints, Load("SET", CONNECTIONS, seconds, keys=BATCH * DIFFERENT), BATCH)
    notebook.figure(BATCH_NAME, batches.per_second, "/s", client_cores=batches.client_cores)
