"""Applications that mix reads and writes on one connection: their round trips between the nodes, rate and CPU time."""

import asyncio
import hashlib
import statistics
import time
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from raftkv_bench.loads.closed_loop import VALUE_BYTES
from raftkv_bench.loads.handlers import Application, Pipeline, connect, run_handlers
from raftkv_bench.paired import alternate
from raftkv_bench.resp import Connection
from raftkv_bench.results import Recorder
from raftkv_bench.systems.delayed import delayed_cluster
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import Node, Servers
from raftkv_bench.workloads.cpu_cost import CPU_UNIT

TITLE: Final = "Shared connection"
ROUND_TRIPS: Final = f"{TITLE}: round trips"
COSTS: Final = f"{TITLE}: rate and CPU time"
ROUND_TRIP_S: Final = 0.05
_KEYS: Final = 50
_SMALL_FIELDS: Final = 5
_LARGE_FIELDS: Final = 100
_VALUE: Final = b"x" * VALUE_BYTES
_LIMITER: Final = b"redis.call('PEXPIRE', KEYS[1], 60000) return redis.call('INCR', KEYS[1])"
_LIMITER_SHA: Final = hashlib.sha1(_LIMITER, usedforsecurity=False).hexdigest().encode()


def _key(kind: bytes, rng: Random) -> bytes:
    return b"%b:%d" % (kind, rng.randrange(_KEYS))


def _string_pair(rng: Random) -> Pipeline:
    key = _key(b"page", rng)
    return [(b"SET", key, _VALUE), (b"GET", key)]


def _hash_pair(rng: Random, fields: int = _SMALL_FIELDS) -> Pipeline:
    key = _key(b"hash%d" % fields, rng)
    return [(b"HSET", key, b"field0", rng.randbytes(10)), (b"HGETALL", key)]


def _cache(rng: Random, write_share: float = 0.2) -> list[Pipeline]:
    write, read = _string_pair(rng)
    return [[write if rng.random() < write_share else read]]


def _hashes(rng: Random) -> list[Pipeline]:
    return [[rng.choice(_hash_pair(rng))]]


def _limited_session(rng: Random) -> list[Pipeline]:
    """Check a rate limit, then load and renew a session. Handlers that start together stay in lockstep."""
    key = _key(b"page", rng)
    return [[(b"EVALSHA", _LIMITER_SHA, b"1", _key(b"hits", rng))], [(b"GET", key)], [(b"EXPIRE", key, b"3600")]]


def _hash_pairs(rng: Random, pairs: int, fields: int = _SMALL_FIELDS) -> list[Pipeline]:
    return [[request for _ in range(pairs) for request in _hash_pair(rng, fields)]]


def _mixed_pipeline(rng: Random) -> list[Pipeline]:
    """Return 20 writes, scripts and transactions in two databases, each followed by a read."""
    requests: list[Sequence[bytes]] = []
    for _ in range(5):
        counter = _key(b"hits", rng)
        write, read = _string_pair(rng)
        requests += _hash_pair(rng)
        requests += [(b"EVALSHA", _LIMITER_SHA, b"1", counter), (b"GET", counter)]
        requests += [(b"MULTI",), write, (b"EXEC",), read]
        requests += [(b"SELECT", b"1"), *_hash_pair(rng), (b"SELECT", b"0")]
    return [requests]


CACHE: Final = Application("50 handlers, 80% GET and 20% SET", 50, _cache)
HASHES: Final = Application("50 handlers, HSET and HGETALL", 50, _hashes)
MIXED_PIPELINE: Final = Application("pipeline of 20 writes and 20 reads", 1, _mixed_pipeline)
APPLICATIONS: Final = (
    CACHE,
    HASHES,
    Application("50 handlers in lockstep, a script, GET and EXPIRE", 50, _limited_session),
    Application("50 handlers, asyncio client", 50, _cache, "asyncio client"),
    MIXED_PIPELINE,
    Application("HSET and HGETALL together", 1, partial(_hash_pairs, pairs=1)),
    Application("one GET", 1, partial(_cache, write_share=0)),
    Application("one SET", 1, partial(_cache, write_share=1)),
)
MANY_CONNECTIONS: Final = tuple(
    Application(
        f"50 pipelining connections, hashes of {fields} fields",
        50,
        partial(_hash_pairs, pairs=5, fields=fields),
        "own connections",
    )
    for fields in (_SMALL_FIELDS, _LARGE_FIELDS)
)
"""These share their rounds anyway, so they show what it costs to save rounds."""


class _Burst(NamedTuple):
    """The figures of one application on one node. `cpu_us` is per request, and None where it is unknown."""

    per_second: float
    latency_s: float
    cpu_us: float | None
    client_cores: float


def cache_rate(servers: Servers, recorder: Recorder, *, seconds: float) -> None:
    """Measure the rate of `CACHE` on the leader."""
    _fill(servers)
    burst = asyncio.run(_burst(servers, servers.wait_for_leader(), CACHE, seconds))
    recorder.figure(CACHE.name, burst.per_second, "/s", client_cores=burst.client_cores, builtin_generator=True)


def costs(
    directory: Path,
    recorder: Recorder,
    *,
    systems: Sequence[type[Servers]],
    seconds: float,
    pairs: int = 1,
    applications: Sequence[Application] = (*APPLICATIONS, *MANY_CONNECTIONS),
) -> None:
    """Measure the rate, and all servers' CPU time per request, without a delay. Several systems alternate."""

    def measure(application: Application, servers: Servers, recorder: Recorder) -> None:
        for name, burst in _bursts(servers, application, recorder, seconds):
            recorder.figure(name, burst.per_second, "/s", client_cores=burst.client_cores, builtin_generator=True)
            if burst.cpu_us is not None:
                recorder.figure(f"{name}: CPU time", burst.cpu_us, CPU_UNIT)

    with ExitStack() as stack:
        running = {system.name: stack.enter_context(system(directory / system.name)) for system in systems}
        for servers in running.values():
            _fill(servers)
        for application in applications:
            alternate(partial(measure, application), running, recorder, pairs)


def round_trips(
    directory: Path,
    recorder: Recorder,
    *,
    version: type[Raftkv],
    seconds: float,
    round_trip_s: float = ROUND_TRIP_S,
    applications: Sequence[Application] = APPLICATIONS,
) -> None:
    """Measure the mean latency as a multiple of the round trip between the nodes. It includes CPU and disk time."""
    with delayed_cluster(version, directory, round_trip_s) as servers:
        _fill(servers)
        for application in applications:
            for name, burst in _bursts(servers, application, recorder, seconds):
                recorder.figure(name, burst.latency_s / round_trip_s, "round trips")


def _fill(servers: Servers) -> None:
    requests: list[Sequence[bytes]] = [(b"SCRIPT", b"LOAD", _LIMITER)]
    for number in range(_KEYS):
        requests.append((b"SET", b"page:%d" % number, _VALUE))
        for fields in (_SMALL_FIELDS, _LARGE_FIELDS):
            items = (part for field in range(fields) for part in (b"field%d" % field, b"%010d" % field))
            requests.append((b"HSET", b"hash%d:%d" % (fields, number), *items))
    with Connection(servers.wait_for_leader().client_port) as connection:
        connection.pipeline(requests)


def _bursts(
    servers: Servers, application: Application, recorder: Recorder, seconds: float
) -> Iterator[tuple[str, _Burst]]:
    """Run `application` on the leader, and then on a follower if there is one."""
    leader = servers.wait_for_leader()
    followers = [node for node in servers.nodes if node != leader]
    for role, node in zip(("leader", "follower"), (leader, *followers), strict=False):
        name = f"{application.name}, {role}"
        recorder.set_status(name)
        yield name, asyncio.run(_burst(servers, node, application, seconds))


async def _burst(servers: Servers, node: Node, application: Application, seconds: float) -> _Burst:
    async with AsyncExitStack() as stack:
        senders = await connect(application, node.client_port, stack)
        await run_handlers(application, senders, 0)  # warm up
        began, client_before_s, before_s = time.perf_counter(), time.process_time(), servers.cpu_s()
        requests, latencies_s = await run_handlers(application, senders, seconds)
        elapsed_s, after_s = time.perf_counter() - began, servers.cpu_s()
        return _Burst(
            per_second=requests / elapsed_s,
            latency_s=statistics.fmean(latencies_s),
            cpu_us=None if before_s is None or after_s is None else (after_s - before_s) / requests * 1e6,
            client_cores=(time.process_time() - client_before_s) / elapsed_s,
        )
