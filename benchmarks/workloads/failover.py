"""How long nothing is written when the leader ends: killed, stopped in order, or frozen, so that it says nothing and closes no connection.

Some clients of the other nodes write one thing after the other, and try again at once when that fails. What counts is the longest time that
passed between any two acknowledgements, from the last one before the end of the leader; and the longest that one write took, with all
its tries.
"""

from __future__ import annotations

import signal
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import pairwise

from raftkv_bench.polling import BenchmarkFailed, NotMeasured, wait_for
from raftkv_bench.results import Notebook
from raftkv_bench.systems.servers import Node, ReplicatedServers

WRITERS = 4
TIMEOUT_S = 0.1
"""How long a client waits for an answer. What was asked of a leader that dies may be lost, so no time is told more exactly than this."""
PAUSE_S = 0.01
"""Between a failure and the next try."""
BEFORE_S = 0.25
STEP_S = 0.05
MORE_TRIES = 5
MORE_WRITES = 100
"""Writes are going on again when there were so many."""


@dataclass
class Written:
    """When writes were acknowledged, how many seconds each took with all its tries, and how many tries failed."""

    acknowledged: list[float] = field(default_factory=list)
    took: list[float] = field(default_factory=list)
    failed: int = 0


@contextmanager
def writing(servers: ReplicatedServers, nodes: list[Node]) -> Iterator[Written]:
    """Clients of `nodes` write meanwhile."""
    written = Written()
    end = threading.Event()

    def write(client: Callable[[], None]) -> None:
        began = time.perf_counter()
        while not end.is_set():
            try:
                client()
            except OSError:
                written.failed += 1
                end.wait(PAUSE_S)
            else:
                now = time.perf_counter()
                written.acknowledged.append(now)
                written.took.append(now - began)
                began = now
        written.took.append(time.perf_counter() - began)  # he may never have been answered

    threads = [
        threading.Thread(target=write, args=(servers.writer(nodes[i % len(nodes)], TIMEOUT_S),)) for i in range(WRITERS)
    ]
    for thread in threads:
        thread.start()
    try:
        yield written
    finally:
        end.set()
        for thread in threads:
            thread.join()


def leader_killed(servers: ReplicatedServers, notebook: Notebook, *, times: int, after_s: float = 2.0) -> None:
    """SIGKILL. Writes are watched until they go on, and for `after_s` at least."""
    _leader_ends(servers, notebook, "killed", servers.kill, times, after_s=after_s)


def leader_stopped(servers: ReplicatedServers, notebook: Notebook, *, times: int) -> None:
    """SIGTERM."""
    _leader_ends(servers, notebook, "stopped", servers.stop, times, after_s=0.5)


def leader_frozen(servers: ReplicatedServers, notebook: Notebook, *, times: int) -> None:
    """SIGSTOP: as when its machine dies, the others have to wait for their election timeouts."""
    if not hasattr(signal, "SIGSTOP"):
        raise NotMeasured("this system has no signal that stops a process")
    _leader_ends(servers, notebook, "frozen", lambda node: servers.signal(node, signal.SIGSTOP), times, after_s=2.5)


def _leader_ends(
    servers: ReplicatedServers, notebook: Notebook, how: str, end: Callable[[Node], None], times: int, *, after_s: float
) -> None:
    """End the leader and start it again, so many times; each time when writes go on, and `after_s` have passed."""
    gaps: list[float] = []
    failed, deposed, slowest_s = 0, 0, 0.0
    steps = [0] * round((BEFORE_S + after_s) / STEP_S)
    while len(gaps) < times:
        notebook.say(f"leader {how}, {len(gaps) + 1} of {times}")
        leader = servers.wait_for_leader()
        with writing(servers, [node for node in servers.nodes if node != leader]) as written:
            wait_for("writes", lambda written=written: len(written.acknowledged) > MORE_WRITES)  # type: ignore[misc]
            time.sleep(BEFORE_S)
            if servers.wait_for_leader() != leader:
                deposed += 1
                if deposed > times + MORE_TRIES:
                    raise BenchmarkFailed(f"{deposed} leaders were deposed before they could be {how}")
                continue
            before = len(written.acknowledged) - 1
            began = time.perf_counter()
            end(leader)
            wait_for(
                "writes without the old leader",
                lambda written=written, before=before, began=began: (  # type: ignore[misc]
                    len(written.acknowledged) > before + MORE_WRITES and time.perf_counter() > began + after_s
                ),
            )
        acknowledged = sorted(written.acknowledged)
        gaps.append(max(later - earlier for earlier, later in pairwise(acknowledged[before:])) * 1000)
        failed += written.failed
        slowest_s = max(slowest_s, *written.took[before:])
        for when in acknowledged:
            if 0 <= (step := int((when - began + BEFORE_S) // STEP_S)) < len(steps):
                steps[step] += 1
        servers.kill(leader)
        servers.start(leader)
        servers.wait_until_caught_up(leader)
    notebook.figure("no write for, median", statistics.median(gaps), "ms")
    notebook.figure("no write for, longest", max(gaps), "ms")
    notebook.figure("slowest write, with its tries", slowest_s * 1000, "ms")
    notebook.figure("requests that failed, each time", failed / times, "requests")
    notebook.figure("leaders", times, how)
    if deposed:
        notebook.figure("leaders", deposed, "deposed before")
    for step, count in enumerate(steps):
        middle = (step + 0.5) * STEP_S - BEFORE_S
        notebook.point(
            "writes, mean of all times",
            f"seconds after the leader was {how}",
            "writes/s",
            middle,
            count / STEP_S / times,
        )
