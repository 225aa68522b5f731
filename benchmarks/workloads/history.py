"""What keeping the history costs, and how long a key takes to come back from it."""

import subprocess
import sys
import time
from pathlib import Path
from statistics import median
from typing import Final

from raftkv_bench.loads.closed_loop import Load
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import ask
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import HOST
from raftkv_bench.workloads.idle import usages

TITLE: Final = "History"
LOADS: Final = ((1, 1), (64, 1), (64, 32))
"""The clients, and the length of their pipelines."""
RECOVERY: Final = "one key back"


class _NoHistory(Raftkv):
    options = ("--history-ms", "0")


def rate_label(clients: int, pipeline: int) -> str:
    """Return the label of the write rate with history, relative to that without."""
    return f"{Load('SET', clients, 0, pipeline).label}: rate with history"


def measure(directory: Path, recorder: Recorder, *, seconds: float, pairs: int, entries: int) -> None:
    """Compare clusters with and without history in `pairs` of alternating runs, then rewind after `entries` writes."""
    with Raftkv(directory / "with") as keeping, _NoHistory(directory / "without") as plain:
        for clients, pipeline in LOADS:
            load, rates, costs = Load("SET", clients, seconds, pipeline), [], []
            for number in range(pairs):
                recorder.set_status(f"{load.label}, pair {number + 1} of {pairs}")
                found = {one: _run(one, load) for one in ((keeping, plain) if number % 2 else (plain, keeping))}
                rates.append(found[keeping][0] / found[plain][0])
                costs.append(found[keeping][1] / found[plain][1])
            recorder.figure(rate_label(clients, pipeline), 100 * median(rates), "%")
            recorder.figure(f"{load.label}: CPU time with history", 100 * median(costs), "%")
    with Raftkv(directory / "recovery") as servers:
        _recover(servers, recorder, entries)


def _run(servers: Raftkv, load: Load) -> tuple[float, float]:
    """Return the rate of `load`, and the servers' CPU seconds per request."""
    before = _cpu_s(servers)
    measured = servers.closed_loop(load)
    return measured.per_second, (_cpu_s(servers) - before) / measured.requests


def _cpu_s(servers: Raftkv) -> float:
    return sum(one.cpu_s for one in usages(servers))


def _recover(servers: Raftkv, recorder: Recorder, entries: int) -> None:
    """Time `raftkv rewind` for a moment that is `entries` single writes after a checkpoint.

    A node takes a checkpoint every 100,000 entries. So that is the longest replay, whatever the age of the moment.
    """
    leader = servers.wait_for_leader()
    recorder.set_status(f"writing {entries:,} entries")
    write = servers.writer(leader, timeout_s=10)
    for _ in range(entries):
        write()
    ask(leader.client_port, b"SET", b"wanted", b"old")
    position = servers.applied(leader)
    ask(leader.client_port, b"DEL", b"wanted")
    command = [sys.executable, "-m", "raftkv_cli", "rewind", "--to", str(position), "--key", "wanted", "--yes"]
    began, before = time.perf_counter(), _cpu_s(servers)
    done = subprocess.run(
        [*command, "--server", f"{HOST}:{leader.client_port}"],
        env=servers.environment(),
        capture_output=True,
        check=False,
    )
    seconds = time.perf_counter() - began
    if ask(leader.client_port, b"GET", b"wanted") != b"old":
        raise BenchmarkFailed(f"the key did not come back: {done.stderr.decode(errors='replace')}")
    recorder.figure(RECOVERY, seconds, "s")
    recorder.figure(f"{RECOVERY}: CPU time of the nodes", _cpu_s(servers) - before, "s")
    recorder.figure(f"{RECOVERY}: replayed", position, "entries")
