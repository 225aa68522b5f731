"""Tasks: throughput compared with RQ and Celery, recovery from a dead worker, and the cost of a long backlog."""

from __future__ import annotations

import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TypeVar

from raftkv_bench.loads.task_apps.producer import PORT_VARIABLE, WORKER_VARIABLE
from raftkv_bench.polling import WAIT_SECONDS, BenchmarkFailed, NotMeasured
from raftkv_bench.resp import Connection
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import HOST
from raftkv_bench.systems.task_queues import RaftkvTasks, TaskQueue
from raftkv_bench.workloads.idle import usages, wait_until_idle

THROUGHPUT = "Empty tasks"
DEAD_WORKER = "Dead worker"
BACKLOG = "Task backlog"

WARM_UP_S = 1.5
WARM_UP_SHARE = 0.25
POLL_S = 0.05
ENQUEUE_BATCH = 500

_Found = TypeVar("_Found")


class _Workers:
    """Worker processes. Each leads a process group, so that it can be killed with its children."""

    def __init__(self, servers: TaskQueue) -> None:
        if sys.platform == "win32":
            raise NotMeasured("workers are killed by process group, which Windows lacks")
        self._servers = servers
        self.port = servers.wait_for_leader().client_port
        self.environment = servers.environment() | {PORT_VARIABLE: str(self.port)}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}

    @contextmanager
    def running(self, commands: Sequence[Sequence[str]]) -> Iterator[None]:
        """Run one worker per command, numbered from 0."""
        with ExitStack() as stack:
            for number, command in enumerate(commands):
                with (self._servers.nodes[0].directory.parent / f"worker{number}.log").open("ab") as log:
                    self._processes[number] = subprocess.Popen(
                        command,
                        env=self.environment | {WORKER_VARIABLE: str(number)},
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,
                    )
                stack.callback(self.kill, number)
            yield

    def kill(self, number: int) -> None:
        """Kill a worker with SIGKILL, unless that was done before."""
        if (process := self._processes.pop(number, None)) is not None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def wait_for(self, what: str, probe: Callable[[], _Found | None]) -> _Found:
        """As `Servers.wait_for`, but poll rarely enough not to slow the servers, and fail if a worker exits."""

        def checked_probe() -> _Found | None:
            for number, process in self._processes.items():
                if process.poll() is not None:
                    raise BenchmarkFailed(f"worker {number} exited unexpectedly with code {process.returncode}")
            time.sleep(POLL_S)
            return probe()

        return self._servers.wait_for(what, checked_probe)


def empty_tasks(servers: TaskQueue, recorder: Recorder, *, tasks: int, processes: int, seconds: float) -> None:
    """Enqueue `tasks`, then start the workers and count stored results for at most `seconds` after a warm-up."""
    workers = _Workers(servers)
    recorder.set_status(f"enqueueing {tasks:,} tasks")
    producer = subprocess.run(
        [sys.executable, "-m", servers.app, str(tasks)],
        env=workers.environment,
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
        check=False,
    )
    if producer.returncode:
        raise BenchmarkFailed(f"the producer exited with code {producer.returncode}: {producer.stderr[-500:]}")
    recorder.figure("enqueued by one producer", float(producer.stdout), "/s")

    def progress(goal: float, limit_s: float) -> tuple[int, float]:
        """Wait for `goal` results, but at most `limit_s`. Return their number and the time."""
        end = time.perf_counter() + limit_s

        def probe() -> tuple[int, float] | None:
            done, now = servers.results(workers.port), time.perf_counter()
            return (done, now) if done >= goal or now >= end else None

        return workers.wait_for("results", probe)

    recorder.set_status("running them")
    with workers.running(servers.worker_commands(processes)):
        progress(1, float("inf"))
        before, began = progress(tasks * WARM_UP_SHARE, WARM_UP_S)
        after, ended = progress(tasks * 0.9, seconds)  # stop while the workers still have a backlog
    recorder.figure("completed", (after - before) / (ended - began), "/s", processes, "workers")


def dead_worker(servers: RaftkvTasks, recorder: Recorder, *, lease_s: float, times: int) -> None:
    """Kill the worker that runs a task, and measure the time until an idle worker has started that task again."""
    import raftkv

    workers = _Workers(servers)
    [command] = servers.worker_commands(1)
    delays = []

    def attempt(path: Path, number: int) -> list[str]:
        def probe() -> list[str]:
            return path.read_text(encoding="ascii").splitlines()[number - 1 :] if path.exists() else []

        return workers.wait_for(f"attempt {number} of a task", probe)[0].split()

    with (
        workers.running([[*command, "--lease", str(lease_s)]] * (times + 1)),
        raftkv.connect(f"raftkv://{HOST}:{workers.port}") as client,
    ):

        @raftkv.Tasks(client).task
        def stall(path: str) -> None:
            """Stands for the workers' task of this name."""

        for number in range(times):
            recorder.set_status(f"{number + 1} of {times}")
            path = servers.nodes[0].directory.parent / f"attempts{number}.txt"
            stall.enqueue(str(path))
            worker, _ = attempt(path, 1)
            killed = time.time()
            workers.kill(int(worker))
            delays.append(float(attempt(path, 2)[1]) - killed)
    recorder.figure(f"slowest restart with a lease of {lease_s:g} s", max(delays), "s")


def backlog(servers: RaftkvTasks, recorder: Recorder, *, sizes: Sequence[int], claims: int) -> None:
    """At each size of the queue, measure `claims` cycles that enqueue a task, claim the oldest and complete it."""
    enqueued = 0

    def enqueue() -> tuple[bytes, ...]:
        nonlocal enqueued
        enqueued += 1
        return b"RAFTKV.TASK.ENQUEUE", b"%016d" % enqueued, b"default", b"empty", b""

    with Connection(servers.wait_for_leader().client_port) as connection:
        lease = b"%d" % connection.call(b"RAFTKV.LEASE.GRANT", b"86400000")
        for queued, size in zip((0, *sizes), sizes, strict=False):
            recorder.set_status(f"enqueueing {size:,} tasks")
            for start in range(queued, size, ENQUEUE_BATCH):
                connection.pipeline([enqueue() for _ in range(min(ENQUEUE_BATCH, size - start))])
            wait_until_idle(servers)
            recorder.set_status(f"claiming from {size:,} tasks")
            latencies, cpu_before = [], sum(usage.cpu_s for usage in usages(servers))
            for _ in range(claims):
                connection.call(*enqueue())
                began = time.perf_counter()
                [[task, fence, *_]] = connection.call(b"RAFTKV.TASK.CLAIM", lease, b"1", b"1", b"default", b"empty")
                latencies.append(time.perf_counter() - began)
                connection.call(b"RAFTKV.TASK.COMPLETE", task, b"%d" % fence, b"")
            cpu_s = sum(usage.cpu_s for usage in usages(servers)) - cpu_before
            recorder.figure("claim: p50", statistics.median(latencies) * 1000, "ms", size, "tasks")
            recorder.figure("CPU time to enqueue, claim and complete", cpu_s / claims * 1e6, "us", size, "tasks")
