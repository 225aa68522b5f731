"""Tasks: throughput compared with RQ and Celery, recovery from a dead worker, and the cost of a long backlog.

- Dead worker: The worker that runs a task is killed with SIGKILL while another is idle. The figure is the longest of
  three delays until the task starts again.
- Task backlog: On one node, with 100 and then a million queued tasks, a client repeatedly enqueues one task, claims the
  oldest and completes it. The node is idle before each measurement. The target allows 20% for noise.
"""

import statistics
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from raftkv_bench.resp import Connection
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import HOST
from raftkv_bench.systems.task_queues import RaftkvTasks, TaskQueue
from raftkv_bench.workloads.idle import usages, wait_until_idle
from raftkv_bench.workloads.workers import Workers

THROUGHPUT = "Empty tasks"
DEAD_WORKER = "Dead worker"
BACKLOG = "Task backlog"

WARM_UP_S = 1.5
WARM_UP_SHARE = 0.25
ENQUEUE_BATCH = 500


def empty_tasks(servers: TaskQueue, recorder: Recorder, *, tasks: int, processes: int, seconds: float) -> None:
    """Enqueue `tasks`, then start the workers and count stored results for at most `seconds` after a warm-up."""
    workers = Workers(servers, servers.wait_for_leader().client_port)
    recorder.set_status(f"enqueueing {tasks:,} tasks")
    recorder.figure("enqueued by one producer", workers.produce([sys.executable, "-m", servers.app, str(tasks)]), "/s")

    def progress(goal: float, limit_s: float) -> tuple[int, float]:
        return workers.progress(lambda: servers.results(workers.port), goal, limit_s), time.perf_counter()

    recorder.set_status("running them")
    with workers.running(servers.worker_commands(processes)):
        progress(1, float("inf"))
        before, began = progress(tasks * WARM_UP_SHARE, WARM_UP_S)
        after, ended = progress(tasks * 0.9, seconds)  # stop while the workers still have a backlog
    recorder.figure("completed", (after - before) / (ended - began), "/s", processes, "workers")


def dead_worker(servers: RaftkvTasks, recorder: Recorder, *, lease_s: float, times: int) -> None:
    """Kill the worker that runs a task, and measure the time until an idle worker has started that task again."""
    import raftkv

    workers = Workers(servers, servers.wait_for_leader().client_port)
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
