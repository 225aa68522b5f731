"""Overload of one node with a slow disk, by clients that time out and resend.

The disk is the bottleneck, so the figures depend little on the CPU. To compare releases, name their interpreters::

    python -m raftkv_bench.workloads.resends .venv/bin/python ../old/.venv/bin/python
"""

import argparse
import asyncio
import itertools
import os
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from raftkv_bench.histogram import percentiles_ms
from raftkv_bench.loads.generator import Plan, generate
from raftkv_bench.loads.resending import JOB, Producers, count_duplicates
from raftkv_bench.resp import ask, call, encode
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv, installed_for
from raftkv_bench.systems.servers import in_new_directory

TITLE: Final = "Overload with resends"
TIMES: Final = (2, 10)
CLIENT_TIMEOUTS_S: Final = (1, 5, 30)
REQUEST_TIMEOUTS_MS: Final = (5_000, 60_000)

SYNC_S: Final = 0.2
CAPACITY: Final = 1.5 / SYNC_S
"""The jobs per second that the disk takes: three are admitted at a time, and usually need two syncs."""
FREE_WITHIN_S: Final = 20
"""A node that is still busy after this long is reported with this time."""

_SLOW_DISK: Final = f"""
import os, time
os.fdatasync = lambda descriptor: time.sleep({SYNC_S})
"""


class Burst(NamedTuple):
    """One load. `times` is the rate of new jobs, as a multiple of `CAPACITY`."""

    times: float
    client_timeout_s: float
    request_timeout_ms: int

    @property
    def seconds(self) -> float:
        """Long enough for several rounds of resends."""
        return 15 + 2 * self.client_timeout_s

    def __str__(self) -> str:
        return f"{self.times:g}x, client timeout {self.client_timeout_s:g} s, node's {self.request_timeout_ms} ms"


def measure(directory: Path, recorder: Recorder) -> None:
    """Record the figures of every burst."""
    bursts = itertools.starmap(Burst, itertools.product(TIMES, CLIENT_TIMEOUTS_S, REQUEST_TIMEOUTS_MS))
    for number, burst in enumerate(bursts):
        recorder.set_status(str(burst))
        for name, (value, unit) in run(Raftkv, burst, directory / str(number)).items():
            recorder.figure(f"{burst}: {name}", value, unit)


def run(system: type[Raftkv], burst: Burst, directory: Path) -> dict[str, tuple[float, str]]:
    """Run `burst` on a new node of `system`, and return each figure with its unit."""
    with _slow_node(system, burst.request_timeout_ms, directory) as servers, ThreadPoolExecutor(1) as pool:
        node = servers.nodes[0]
        port = node.client_port
        small = [encode(b"SET", b"small", b"value"), encode(b"GET", b"small")]
        ordinary = pool.submit(generate, Plan(port, small, 20, burst.seconds, rate=10, may_fail=True))
        producers = Producers(port, burst.client_timeout_s)
        asyncio.run(producers.run(burst.times * CAPACITY, burst.seconds))
        free_s = _wait_until_free(port)
        return {
            "acknowledged": (producers.acknowledged / burst.seconds, "/s"),
            "refused": (producers.refused, "requests"),
            "duplicates": (count_duplicates(call(port, b"KEYS", b"job:*")), "requests"),
            "free after": (free_s, "s"),
            "ordinary clients, p99": (percentiles_ms([ordinary.result().histogram], [99.0])[0], "ms"),
            "peak node memory": (servers.peak_bytes(node) / 1e6, "MB"),
        }


def _slow_node(system: type[Raftkv], request_timeout_ms: int, directory: Path) -> Raftkv:
    class SlowNode(Raftkv):
        count = 1
        python = system.python
        options = ("--request-timeout-ms", str(request_timeout_ms))

        def environment(self) -> dict[str, str]:
            environment = system(directory).environment()
            places = filter(None, [str(directory), environment.get("PYTHONPATH")])
            return environment | {"PYTHONPATH": os.pathsep.join(places)}

    directory.mkdir(parents=True, exist_ok=True)
    (directory / "sitecustomize.py").write_text(_SLOW_DISK)
    return SlowNode(directory)


def _wait_until_free(port: int) -> float:
    """Return the time until a new client's job is stored, and no other with it."""
    began = time.monotonic()
    while (elapsed_s := time.monotonic() - began) < FREE_WITHIN_S:
        stored = call(port, b"DBSIZE")
        reply = ask(port, b"SET", b"probe", JOB, timeout_s=FREE_WITHIN_S - elapsed_s)
        if reply == b"+OK" and call(port, b"DBSIZE") == stored:
            return elapsed_s
        time.sleep(SYNC_S)
    return FREE_WITHIN_S


def main() -> None:
    """Print the figures of each burst for each interpreter."""
    parser = argparse.ArgumentParser(description=TITLE)
    parser.add_argument("interpreters", nargs="+", help="Python interpreters that have raftkv installed")
    parser.add_argument("--times", nargs="+", type=float, default=TIMES)
    parser.add_argument("--client-timeout-s", nargs="+", type=float, default=CLIENT_TIMEOUTS_S)
    parser.add_argument("--request-timeout-ms", nargs="+", type=int, default=REQUEST_TIMEOUTS_MS)
    options = parser.parse_args()
    loads = itertools.product(options.times, options.client_timeout_s, options.request_timeout_ms)
    for burst, interpreter in itertools.product(itertools.starmap(Burst, loads), options.interpreters):
        figures = in_new_directory(partial(run, installed_for(interpreter), burst))
        shown = "; ".join(f"{name} {round(value, 1):g} {unit}" for name, (value, unit) in figures.items())
        print(f"{burst}, {interpreter}: {shown}", flush=True)


if __name__ == "__main__":
    main()
