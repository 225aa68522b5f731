"""What ordinary clients notice of bad neighbours, and how much memory the nodes take for these.

The same load at a fixed rate is measured alone and beside each neighbour. Servers, load and neighbour share the processors of the
machine, so whoever keeps one busy slows everybody, whatever the servers do. What that alone comes to is measured too: the neighbour then
asks a server that does nothing, on the same machine.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.closed_loop import KEYS, VALUE_BYTES
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.loads.neighbour import NO_ERROR, Beside, Came, Neighbour
from raftkv_bench.machine import fsync_ms
from raftkv_bench.resp import encode, key
from raftkv_bench.results import Notebook
from raftkv_bench.systems.nothing import Nothing
from raftkv_bench.systems.raftkv import Raftkv

RATE: Final = 500
CONNECTIONS: Final = 100
VALUE: Final = b"x" * VALUE_BYTES
SETTLED_S: Final = 1.0
"""After so long a neighbour is there with all its connections."""
SHOWN: Final = {"p50": 50.0, "p99": 99.0, "slowest": 100.0}
REFUSED: Final = "OVERLOADED"

LARGE: Final = b"x" * (1 << 20)
LARGEST: Final = b"x" * (8 << 20)
"""No value may be larger."""

NEIGHBOURS: Final[Mapping[str, Callable[[int], Neighbour]]] = {
    "50 who ask for 1 MiB again and again, and read nothing": lambda port: Neighbour(
        port, encode(b"GET", b"large") * 1_000, replies=1_000, connections=50, reads=False
    ),
    "one who writes and reads 8 MiB": lambda port: Neighbour(
        port, encode(b"SET", b"largest", LARGEST) + encode(b"GET", b"largest"), replies=2, connections=1
    ),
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
        _measure(servers, notebook, "alone", seconds)
        _beside_a_stopped_follower(servers, notebook, "a follower that is stopped", seconds)
    notebook.figure("the disk alone: 8 MiB for each of the three logs", fsync_ms(directory, Raftkv.count * len(LARGEST)), "ms")
    with Nothing(directory / "nothing") as nothing:
        for number, (who, neighbour) in enumerate(NEIGHBOURS.items()):
            with _filled(directory / f"beside{number}") as servers:  # new ones, which hold nothing for the neighbour before
                elsewhere = neighbour(nothing.nodes[0].client_port)
                if elsewhere.reads:  # that server would wait for who does not
                    _measure_beside(elsewhere, servers, notebook, f"{who}, but of another server", seconds)
                came = _measure_beside(neighbour(servers.wait_for_leader().client_port), servers, notebook, who, seconds)
            if came.replies:
                notebook.figure(f"{who}: they are answered", came.replies.get(NO_ERROR, 0.0), "/s")
                notebook.figure(f"{who}: they are refused", came.replies.get(REFUSED, 0.0), "refusals/s")
            for code in sorted(came.replies.keys() - {NO_ERROR, REFUSED}):
                notebook.figure(f"{who}: they are told {code}", came.replies[code], "errors/s")


@contextmanager
def _filled(directory: Path) -> Iterator[Raftkv]:
    """Nodes with what is asked of them."""
    with Raftkv(directory) as servers:
        servers.fill(KEYS)
        port = servers.wait_for_leader().client_port
        with Beside(Neighbour(port, encode(b"SET", b"large", LARGE), replies=1, connections=1)):
            time.sleep(SETTLED_S)
        yield servers


def _measure_beside(neighbour: Neighbour, servers: Raftkv, notebook: Notebook, name: str, seconds: float) -> Came:
    """Measure while `neighbour` is there; what he was told."""
    with Beside(neighbour) as process:
        time.sleep(SETTLED_S)
        _measure(servers, notebook, name, seconds)
        return process.end()


def _beside_a_stopped_follower(servers: Raftkv, notebook: Notebook, name: str, seconds: float) -> None:
    leader = servers.wait_for_leader()
    follower = next(node for node in servers.nodes if node != leader)
    servers.signal(follower, signal.SIGSTOP)
    try:
        _measure(servers, notebook, name, seconds)
    finally:
        servers.signal(follower, signal.SIGCONT)
    began = time.perf_counter()
    servers.wait_until_caught_up(follower)
    notebook.figure(f"{name}: it catches up in", time.perf_counter() - began, "s")


def _measure(servers: Raftkv, notebook: Notebook, beside: str, seconds: float) -> None:
    """Note what the ordinary clients see, and the most memory that a node held meanwhile."""
    notebook.say(beside)
    requests = [encode(b"SET", key(number), VALUE) if number % 2 else encode(b"GET", key(number)) for number in range(KEYS)]
    port = servers.wait_for_leader().client_port
    outcome = generate(Plan(port, requests, CONNECTIONS, seconds, RATE, may_fail=True))
    for shown, value in zip(SHOWN, percentiles_ms([outcome.histogram], SHOWN.values()), strict=True):
        if outcome.answered:  # of none there is no latency, least of all 0
            notebook.figure(f"{beside}: {shown}", value, "ms", client_cores=outcome.client_cores)
    for code, histogram in outcome.errors.items():
        notebook.figure(f"{beside}: told {code} after, at most", percentiles_ms([histogram], [100])[0], "ms")
    notebook.figure(f"{beside}: largest node", max(map(servers.peak_bytes, servers.nodes)) / 1e6, "MB")
