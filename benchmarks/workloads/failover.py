"""The write outage when the leader is killed, shut down gracefully, or frozen with its connections open.

A few clients of the followers write sequentially and retry on failure. Two figures matter: the longest gap between
acknowledgements, starting from the last one before the failure, and the slowest write including its retries.
"""

import signal
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise

from raftkv_bench.polling import BenchmarkFailed, NotMeasured, wait_for
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Node, ReplicatedServers

WRITERS = 4
TIMEOUT_S = 0.1
"""Client timeout. A request forwarded to a dying leader may be lost, so this limits the precision of the figures."""
PAUSE_S = 0.01
"""Delay before a retry."""
BEFORE_S = 0.25
WARM_UP_S = 0.75
"""Time for a restarted raftkv node to observe its leader, without which its election timeout would not yet adapt."""
STEP_S = 0.05
EXTRA_ATTEMPTS = 5
RESUMED_WRITES = 100
"""Writing counts as resumed after this many acknowledgements."""


@dataclass
class Written:
    """Acknowledgement times, the duration of each write in seconds including retries, and the failed attempts."""

    acknowledged: list[float] = field(default_factory=list)
    took: list[float] = field(default_factory=list)
    failed: int = 0


@contextmanager
def writing(servers: ReplicatedServers, nodes: list[Node]) -> Iterator[Written]:
    """Run `WRITERS` clients against `nodes` while the context is open."""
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
        written.took.append(time.perf_counter() - began)  # include a write that was never acknowledged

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


def leader_killed(servers: ReplicatedServers, recorder: Recorder, *, times: int, after_s: float = 2.0) -> None:
    """Kill the leader with SIGKILL. Observe writes until they resume, and for at least `after_s`."""
    _fail_leader(servers, recorder, "killed", servers.kill, times, after_s=after_s)


def leader_stopped(servers: ReplicatedServers, recorder: Recorder, *, times: int) -> None:
    """Shut the leader down with SIGTERM."""
    _fail_leader(servers, recorder, "stopped", servers.stop, times, after_s=0.5)


def leader_frozen(servers: ReplicatedServers, recorder: Recorder, *, times: int, after_s: float = 2.5) -> None:
    """Freeze the leader with SIGSTOP. As after a machine failure, the followers must wait for an election timeout."""
    if not hasattr(signal, "SIGSTOP"):
        raise NotMeasured("this system has no SIGSTOP")
    freeze = partial(servers.signal, number=signal.SIGSTOP)
    _fail_leader(servers, recorder, "frozen", freeze, times, after_s=after_s, warm_up_s=WARM_UP_S)


def _fail_leader(
    servers: ReplicatedServers,
    recorder: Recorder,
    how: str,
    end: Callable[[Node], None],
    times: int,
    *,
    after_s: float,
    warm_up_s: float = 0.0,
) -> None:
    """Fail the leader `times` times. Restart it each time, once writes have resumed and `after_s` has passed."""
    gaps: list[float] = []
    failed, deposed, slowest_s = 0, 0, 0.0
    steps = [0] * round((BEFORE_S + after_s) / STEP_S)
    while len(gaps) < times:
        recorder.set_status(f"leader {how}, {len(gaps) + 1} of {times}")
        leader = servers.wait_for_leader()
        with writing(servers, [node for node in servers.nodes if node != leader]) as written:
            wait_for("writes", lambda written=written: len(written.acknowledged) > RESUMED_WRITES)  # type: ignore[misc]
            time.sleep(warm_up_s + BEFORE_S)
            if servers.wait_for_leader() != leader:
                deposed += 1
                if deposed > times + EXTRA_ATTEMPTS:
                    raise BenchmarkFailed(f"{deposed} leaders were deposed before they could be {how}")
                continue
            before = len(written.acknowledged) - 1
            began = time.perf_counter()
            end(leader)
            wait_for(
                "writes without the old leader",
                lambda written=written, before=before, began=began: (  # type: ignore[misc]
                    len(written.acknowledged) > before + RESUMED_WRITES and time.perf_counter() > began + after_s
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
    recorder.figure("write outage, median", statistics.median(gaps), "ms")
    recorder.figure("write outage, longest", max(gaps), "ms")
    recorder.figure("slowest write, including retries", slowest_s * 1000, "ms")
    recorder.figure("failed requests per failover", failed / times, "requests")
    recorder.figure("leaders", times, how)
    if deposed:
        recorder.figure("leaders", deposed, "deposed before")
    for step, count in enumerate(steps):
        middle = (step + 0.5) * STEP_S - BEFORE_S
        recorder.point(
            "write rate, mean of all failovers",
            f"seconds after the leader was {how}",
            "writes/s",
            middle,
            count / STEP_S / times,
        )
