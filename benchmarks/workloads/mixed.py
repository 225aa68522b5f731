"""A store with mixed types for the headline figures, and a workload that uses TTLs, hashes and sorted sets."""

import random
from collections.abc import Callable, Iterator
from typing import Final

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.closed_loop import VALUE_BYTES
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.resp import Connection, encode
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.systems.servers import Servers

TITLE: Final = "Mixed workload"
CLIENTS: Final = 64
_USERS: Final = 500
_BOARDS: Final = 10
_DISTINCT_REQUESTS: Final = 10_000
_VALUE: Final = b"x" * VALUE_BYTES
_TTL_S: Final = b"3600"


def in_mixed_store[Kind: Servers](workload: Callable[[Kind, Recorder], None]) -> Callable[[Kind, Recorder], None]:
    """Return `workload`, preceded by writing keys of each type to the systems that have types."""

    def measure(servers: Kind, recorder: Recorder) -> None:
        if isinstance(servers, Raftkv | Redis):
            with Connection(servers.wait_for_leader().client_port) as connection:
                connection.pipeline(list(_contents()))
        workload(servers, recorder)

    return measure


def _contents() -> Iterator[tuple[bytes, ...]]:
    for user in range(_USERS):
        yield b"SET", b"session:%d" % user, _VALUE, b"EX", _TTL_S
        yield b"HSET", b"user:%d" % user, b"name", b"user %d" % user, b"profile", _VALUE
    members = [b"%d" % user for user in range(_USERS)]
    for board in range(_BOARDS):
        yield b"ZADD", b"board:%d" % board, *(part for member in members for part in (member, member))
        yield b"RPUSH", b"queue:%d" % board, *members[:100]
        yield b"SADD", b"group:%d" % board, *members[:100]


def _requests() -> list[bytes]:
    """Return equally many reads and writes, of sessions (40%), hashes (40%) and sorted sets (20%)."""
    rng = random.Random(0)
    requests: list[bytes] = []
    while len(requests) < _DISTINCT_REQUESTS:
        for _ in range(2):
            requests += [
                encode(b"SET", b"session:%d" % rng.randrange(_USERS), _VALUE, b"EX", _TTL_S),
                encode(b"GET", b"session:%d" % rng.randrange(_USERS)),
                encode(b"HSET", b"user:%d" % rng.randrange(_USERS), b"profile", rng.randbytes(VALUE_BYTES)),
                encode(b"HGETALL", b"user:%d" % rng.randrange(_USERS)),
            ]
        board = b"board:%d" % rng.randrange(_BOARDS)
        requests += [
            encode(b"ZINCRBY", board, b"1", b"%d" % rng.randrange(_USERS)),
            encode(b"ZREVRANGE", board, b"0", b"9"),
        ]
    return requests


def application(servers: Servers, recorder: Recorder, *, seconds: float) -> None:
    """Measure the mixed workload in a closed loop. It expects the keys of `in_mixed_store`."""
    outcome = generate(Plan(servers.wait_for_leader().client_port, _requests(), CLIENTS, seconds))
    recorder.figure("requests", outcome.per_second, "/s", CLIENTS, "clients", outcome.client_cores)
    for name, value in zip(("p50", "p99"), percentiles_ms([outcome.histogram], [50, 99]), strict=True):
        recorder.figure(name, value, "ms", CLIENTS, "clients")
