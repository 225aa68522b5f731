"""What ordinary clients notice of bad neighbours, and how much memory the nodes take for these.

The same load at a fixed rate is measured alone and beside each neighbour. Servers, load and neighbour share the processors of the
machine, so whoever keeps one busy slows everybody, whatever the servers do. What that alone comes to is measured too: the neighbour then
asks a server that does nothing, on the same machine.
"""

from __future__ import annotations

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
from raftkv_bench.loads.noisy_neighbour import NO_ERROR, Beside, Came, Neighbour
from raftkv_bench.machine import fsync_ms
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import ask, encode, fill, key
from raftkv_bench.results import Notebook
from raftkv_bench.systems.null import Nothing
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import Node
from raftkv_bench.workloads.idle import rest

RATE: Final = 500
TITLE: Final = f"Beside bad neighbours: {RATE} requests a second, half SET and half GET"
CONNECTIONS: Final = 100
VALUE: Final = b"x" * VALUE_BYTES
SETTLED_S: Final = 1.0
"""After so long a neighbour is there with all its connections."""
SHOWN: Final = {"p50": 50.0, "p90": 90.0, "p99": 99.0, "slowest": 100.0}

LARGEST: Final = random.Random(0).randbytes(8 << 20)
"""No value may be larger. No database can compress it."""
LARGE: Final = LARGEST[: 1 << 20]

MISSED_MB: Final = 150
"""What is written while a follower is stopped: more than a leader has in its log before it cuts it."""
ALL: Final = "the most memory of a node, beside any of them"

NEIGHBOURS: Final[Mapping[str, Callable[[int], Neighbour]]] = {
    "50 who ask for 1 MiB again and again, and read nothing": lambda port: Neighbour(
        port, encode(b"GET", b"large") * 1_000, replies=1_000, connections=50, reads=False
    ),
    "one who writes 8 MiB": lambda port: Neighbour(port, encode(b"SET", b"largest", LARGEST), replies=1, connections=1),
    "one who writes 500 KiB, too little for a pause": lambda port: Neighbour(
        port, encode(b"SET", b"long", LARGE[: 500 << 10]), replies=1, connections=1
    ),
    "one who reads 8 MiB": lambda port: Neighbour(port, encode(b"GET", b"largest"), replies=1, connections=1),
    "2,000 who write 50 values at a time": lambda port: Neighbour(
        port, b"".join(encode(b"SET", key(number), VALUE) for number in range(50)), replies=50, connections=2_000
    ),
    "500 who read 1 MiB": lambda port: Neighbour(port, encode(b"GET", b"large"), replies=1, connections=500),
    "500 who write 1 MiB, twice what a node holds": lambda port: Neighbour(
        port, encode(b"SET", b"large", LARGE), replies=1, connections=500
    ),
}


def neighbours(directory: Path, notebook: Notebook, *, seconds: float) -> None:
    """`RATE` requests a second, half of them SET and half GET: alone, beside a follower that is stopped and then catches up, and beside
    each of `NEIGHBOURS`."""
    with _filled(directory / "alone") as servers:
        peaks_mb = [
            _measure(servers, notebook, "alone", seconds),
            _beside_a_stopped_follower(servers, notebook, seconds),
        ]
    each_log = f"the disk alone: {len(LARGEST) >> 20} MiB for each of {Raftkv.count} logs"
    notebook.figure(each_log, fsync_ms(directory, Raftkv.count * len(LARGEST)), "ms")
    with Nothing(directory / "nothing") as nothing:
        for number, (who, neighbour) in enumerate(NEIGHBOURS.items()):
            with _filled(
                directory / f"beside{number}"
            ) as servers:  # new ones, which hold nothing for the neighbour before
                elsewhere = neighbour(nothing.nodes[0].client_port)
                if elsewhere.reads:  # that server would wait for who does not
                    with _there(elsewhere) as process:
                        _measure(servers, notebook, f"{who}, but of another server", seconds)
                        process.end()
                with _there(neighbour(servers.wait_for_leader().client_port)) as process:
                    peaks_mb.append(_measure(servers, notebook, who, seconds))
                    _note_told(notebook, who, process.end())
    notebook.figure(ALL, max(peaks_mb), "MB")


def _note_told(notebook: Notebook, who: str, came: Came) -> None:
    """What became of a neighbour's own requests."""
    for code, per_second in sorted(came.replies.items()):
        told = f"{who}: they are {'answered' if code == NO_ERROR else f'told {code}'}"
        notebook.figure(told, per_second, "/s" if code == NO_ERROR else "errors/s")
        notebook.figure(f"{told} after, p50", came.median_ms[code], "ms")
    if came.lost:
        notebook.figure(f"{who}: they are disconnected", came.lost, "times")


@contextmanager
def _filled(directory: Path) -> Iterator[Raftkv]:
    """Nodes with what is asked of them."""
    with Raftkv(directory) as servers:
        servers.fill(KEYS)
        for name, value in ((b"large", LARGE), (b"largest", LARGEST)):
            if (answer := ask(servers.wait_for_leader().client_port, b"SET", name, value)) != b"+OK":
                raise BenchmarkFailed(f"a SET of {len(value) >> 20} MiB was answered {answer!r}")
        yield servers


@contextmanager
def _there(neighbour: Neighbour) -> Iterator[Beside]:
    with Beside(neighbour) as process:
        time.sleep(SETTLED_S)
        yield process


def _beside_a_stopped_follower(servers: Raftkv, notebook: Notebook, seconds: float) -> float:
    """As `_measure`, when a follower has missed `MISSED_MB`."""
    name = f"a follower that is stopped, and has missed {MISSED_MB} MB"
    leader = servers.wait_for_leader()
    follower = next(node for node in servers.nodes if node != leader)
    servers.signal(follower, signal.SIGSTOP)
    try:
        fill(leader.client_port, range(KEYS, KEYS + MISSED_MB * 1_000), 1_000)
        rest(servers)
        peak_mb = _measure(servers, notebook, name, seconds, leader)
    finally:
        servers.signal(follower, signal.SIGCONT)
    began = time.perf_counter()
    servers.wait_until_caught_up(follower)
    notebook.figure(f"{name}: it catches up in", time.perf_counter() - began, "s")
    return max(peak_mb, _note_peak_mb(servers, notebook, f"{name}, while it catches up"))


def _measure(servers: Raftkv, notebook: Notebook, beside: str, seconds: float, leader: Node | None = None) -> float:
    """Note what the ordinary clients see, and the most memory that a node has held since this was done last, which is returned, in MB."""
    notebook.say(beside)
    requests = [
        encode(b"SET", key(number), VALUE) if number % 2 else encode(b"GET", key(number)) for number in range(KEYS)
    ]
    port = (leader or servers.wait_for_leader()).client_port
    outcome = generate(Plan(port, requests, CONNECTIONS, seconds, RATE, may_fail=True))
    for shown, value in zip(SHOWN, percentiles_ms([outcome.histogram], SHOWN.values()), strict=True):
        if outcome.answered:  # of none there is no latency, least of all 0
            notebook.figure(f"{beside}: {shown}", value, "ms", client_cores=outcome.client_cores)
    notebook.figure(f"{beside}: failed", outcome.failed, "requests")
    for code, histogram in outcome.errors.items():
        notebook.figure(f"{beside}: told {code} after, at most", percentiles_ms([histogram], [100])[0], "ms")
    return _note_peak_mb(servers, notebook, beside)


def _note_peak_mb(servers: Raftkv, notebook: Notebook, beside: str) -> float:
    peak_mb = max(map(servers.peak_bytes, servers.nodes)) / 1e6
    notebook.figure(f"{beside}: largest node", peak_mb, "MB")
    return peak_mb
