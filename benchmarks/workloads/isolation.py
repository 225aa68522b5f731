"""The effect of noisy neighbours on the latency of ordinary clients and on node memory.

The same fixed-rate load is measured without a neighbour and with each one. Servers, load and neighbour share the
machine's CPUs, so a busy neighbour slows everything down regardless of the servers. A control run isolates that effect
by pointing the neighbour at a null server on the same machine.
"""

import random
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.closed_loop import KEYS, VALUE_BYTES
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.loads.noisy_neighbour import NO_ERROR, Neighbour, NeighbourProcess, NeighbourResult
from raftkv_bench.machine import fsync_ms
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import ask, encode, fill, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.null import NullServer
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import Node
from raftkv_bench.workloads.idle import wait_until_idle

RATE: Final = 500
TITLE: Final = f"Noisy neighbours: {RATE} requests/s, half SET and half GET"
CONNECTIONS: Final = 100
VALUE: Final = b"x" * VALUE_BYTES
SETTLED_S: Final = 1.0
"""Time allowed for a neighbour to open all its connections."""
PERCENTILES: Final = {"p50": 50.0, "p90": 90.0, "p99": 99.0, "slowest": 100.0}

LARGEST: Final = random.Random(0).randbytes(8 << 20)
"""An incompressible value of the maximum size."""
LARGE: Final = LARGEST[: 1 << 20]

MISSED_MB: Final = 150
"""Data written while a follower is stopped: more than the leader's log holds before it is compacted."""
ALL: Final = "peak node memory with any neighbour"

NEIGHBOURS: Final[Mapping[str, Callable[[int], Neighbour]]] = {
    "50 clients requesting 1 MiB without reading replies": lambda port: Neighbour(
        port, encode(b"GET", b"large") * 1_000, replies=1_000, connections=50, reads=False
    ),
    "1 client writing 8 MiB": lambda port: Neighbour(
        port, encode(b"SET", b"largest", LARGEST), replies=1, connections=1
    ),
    "1 client writing 500 KiB (not throttled)": lambda port: Neighbour(
        port, encode(b"SET", b"long", LARGE[: 500 << 10]), replies=1, connections=1
    ),
    "1 client reading 8 MiB": lambda port: Neighbour(port, encode(b"GET", b"largest"), replies=1, connections=1),
    "2,000 clients pipelining 50 writes": lambda port: Neighbour(
        port, b"".join(encode(b"SET", key(number), VALUE) for number in range(50)), replies=50, connections=2_000
    ),
    "500 clients reading 1 MiB": lambda port: Neighbour(port, encode(b"GET", b"large"), replies=1, connections=500),
    "500 clients writing 1 MiB (twice the in-flight limit)": lambda port: Neighbour(
        port, encode(b"SET", b"large", LARGE), replies=1, connections=500
    ),
}


def neighbours(directory: Path, recorder: Recorder, *, seconds: float) -> None:
    """Measure `RATE` requests per second, half SET and half GET.

    The load runs without a neighbour, with a stopped follower that later catches up, and with each of `NEIGHBOURS`.
    """
    with _filled(directory / "alone") as servers:
        peaks_mb = [
            _measure(servers, recorder, "no neighbour", seconds),
            _with_stopped_follower(servers, recorder, seconds),
        ]
    each_log = f"raw disk: {len(LARGEST) >> 20} MiB for each of {Raftkv.count} logs"
    recorder.figure(each_log, fsync_ms(directory, Raftkv.count * len(LARGEST)), "ms")
    with NullServer(directory / "null") as null:
        for number, (description, neighbour) in enumerate(NEIGHBOURS.items()):
            with _filled(
                directory / f"neighbour{number}"
            ) as servers:  # Use new nodes, which hold no memory from the previous neighbour.
                control = neighbour(null.nodes[0].client_port)
                if control.reads:  # the null server would block on a client that does not read
                    with _running_neighbour(control) as process:
                        _measure(servers, recorder, f"{description}, control", seconds)
                        process.end()
                with _running_neighbour(neighbour(servers.wait_for_leader().client_port)) as process:
                    peaks_mb.append(_measure(servers, recorder, description, seconds))
                    _record_neighbour(recorder, description, process.end())
    recorder.figure(ALL, max(peaks_mb), "MB")


def _record_neighbour(recorder: Recorder, description: str, result: NeighbourResult) -> None:
    """Record the outcome of the neighbour's own requests."""
    for code, per_second in sorted(result.replies.items()):
        label = f"{description}: neighbour's {'replies' if code == NO_ERROR else f'{code} errors'}"
        recorder.figure(label, per_second, "/s" if code == NO_ERROR else "errors/s")
        recorder.figure(f"{label}, p50", result.median_ms[code], "ms")
    if result.lost:
        recorder.figure(f"{description}: neighbour's disconnects", result.lost, "times")


@contextmanager
def _filled(directory: Path) -> Iterator[Raftkv]:
    """Start nodes that contain the keys that the loads read."""
    with Raftkv(directory) as servers:
        servers.fill(KEYS)
        for name, value in ((b"large", LARGE), (b"largest", LARGEST)):
            if (answer := ask(servers.wait_for_leader().client_port, b"SET", name, value)) != b"+OK":
                raise BenchmarkFailed(f"a SET of {len(value) >> 20} MiB failed with {answer!r}")
        yield servers


@contextmanager
def _running_neighbour(neighbour: Neighbour) -> Iterator[NeighbourProcess]:
    with NeighbourProcess(neighbour) as process:
        time.sleep(SETTLED_S)
        yield process


def _with_stopped_follower(servers: Raftkv, recorder: Recorder, seconds: float) -> float:
    """Like `_measure`, with a stopped follower that lags by `MISSED_MB`."""
    name = f"stopped follower lagging by {MISSED_MB} MB"
    leader = servers.wait_for_leader()
    follower = next(node for node in servers.nodes if node != leader)
    servers.signal(follower, signal.SIGSTOP)
    try:
        fill(leader.client_port, range(KEYS, KEYS + MISSED_MB * 1_000), 1_000)
        wait_until_idle(servers)
        peak_mb = _measure(servers, recorder, name, seconds, leader)
    finally:
        servers.signal(follower, signal.SIGCONT)
    began = time.perf_counter()
    servers.wait_until_caught_up(follower)
    recorder.figure(f"{name}: catch-up time", time.perf_counter() - began, "s")
    return max(peak_mb, _record_peak_mb(servers, recorder, f"{name}, during catch-up"))


def _measure(servers: Raftkv, recorder: Recorder, condition: str, seconds: float, leader: Node | None = None) -> float:
    """Record the ordinary clients' latency. Record and return the peak node memory in MB since the last call."""
    recorder.set_status(condition)
    requests = [
        encode(b"SET", key(number), VALUE) if number % 2 else encode(b"GET", key(number)) for number in range(KEYS)
    ]
    port = (leader or servers.wait_for_leader()).client_port
    outcome = generate(Plan(port, requests, CONNECTIONS, seconds, RATE, may_fail=True))
    for shown, value in zip(PERCENTILES, percentiles_ms([outcome.histogram], PERCENTILES.values()), strict=True):
        if outcome.answered:  # without replies there is no latency; do not record 0
            recorder.figure(f"{condition}: {shown}", value, "ms", client_cores=outcome.client_cores)
    recorder.figure(f"{condition}: failed", outcome.failed, "requests")
    for code, histogram in outcome.errors.items():
        recorder.figure(f"{condition}: {code} errors, slowest", percentiles_ms([histogram], [100])[0], "ms")
    return _record_peak_mb(servers, recorder, condition)


def _record_peak_mb(servers: Raftkv, recorder: Recorder, condition: str) -> float:
    peak_mb = max(map(servers.peak_bytes, servers.nodes)) / 1e6
    recorder.figure(f"{condition}: peak node memory", peak_mb, "MB")
    return peak_mb
