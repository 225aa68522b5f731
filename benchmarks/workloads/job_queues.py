"""Job queues that were written for Redis, and a rate limiter: their rate, and the servers' CPU time for each job.

Each runs at the leader and at a follower, and with a short and a long backlog. Every measurement has new servers,
because killed workers leave jobs behind, and deleting those would cost the next one CPU time.
"""

import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from importlib.util import find_spec
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple

from raftkv_bench.loads import task_apps
from raftkv_bench.polling import WAIT_SECONDS, BenchmarkFailed, NotMeasured
from raftkv_bench.resp import Connection
from raftkv_bench.results import Recorder
from raftkv_bench.scenarios import Measure
from raftkv_bench.systems.servers import Servers
from raftkv_bench.systems.task_queues import Celery, RqWithoutFork, celery_worker, rq_worker
from raftkv_bench.workloads.cpu_cost import CPU_UNIT
from raftkv_bench.workloads.workers import Workers

TITLE: Final = "Job queues"
LIMITER: Final = "rate limiter"
BULK: Final = "BullMQ, addBulk"

_PROCESSES: Final = 4
_PIPELINE: Final = 50
_WARM_UP_SHARE: Final = 0.2
_LAST_SHARE: Final = 0.8
"""A measurement covers at most the jobs between these shares of the backlog, so that no worker is ever idle."""

_BULLMQ: Final = ("node", str(Path(task_apps.__file__).with_name("bullmq_app.cjs")))

SLIDING_WINDOW: Final = b"""
local now, window = ARGV[1], tonumber(ARGV[2])
redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, now - window)
if redis.call('ZCARD', KEYS[1]) >= window then return 0 end
redis.call('ZADD', KEYS[1], now, now)
redis.call('PEXPIRE', KEYS[1], 600000)
return 1
"""
"""Its clock counts requests, so the window holds equally many on a fast server and on a slow one."""


def _require_bullmq() -> None:
    if shutil.which("node") is None:
        raise NotMeasured("BullMQ needs Node.js; on Debian: apt-get install nodejs npm")
    command = ["node", "-e", "require.resolve('bullmq'); require.resolve('ioredis')"]
    directory = Path(task_apps.__file__).parent  # Node.js searches from the program's directory
    if subprocess.run(command, cwd=directory, capture_output=True, timeout=WAIT_SECONDS, check=False).returncode:
        raise NotMeasured("BullMQ not found; run npm install bullmq ioredis && export NODE_PATH=$PWD/node_modules")


def _require_modules(*modules: str) -> None:
    if absent := [module for module in modules if find_spec(module) is None]:
        raise NotMeasured(f"missing packages; run pip install {' '.join(absent)}")


@dataclass(frozen=True)
class Program:
    """A job queue.

    Attributes:
        require: Raises `NotMeasured` unless the program is installed.
        producer: The command that adds as many jobs as a further argument says, and prints their rate.
        workers: Returns the commands of the workers, given the server's port.
        waiting: The list of the waiting jobs, which is in `database`.
        producer_name: If set, the producer is measured too, under this name.
    """

    name: str
    require: Callable[[], None]
    producer: Sequence[str]
    workers: Callable[[int], Sequence[Sequence[str]]]
    waiting: bytes
    database: int = 0
    producer_name: str = ""


def _bullmq(concurrency: int, producer_name: str = "") -> Program:
    return Program(
        f"BullMQ, concurrency {concurrency}",
        _require_bullmq,
        (*_BULLMQ, "add"),
        lambda port: [(*_BULLMQ, "work", str(concurrency))],
        b"bull:default:wait",
        producer_name=producer_name,
    )


SERIAL_BULLMQ: Final = _bullmq(1)
CONCURRENT_BULLMQ: Final = _bullmq(50, BULK)
RQ: Final = Program(
    f"RQ, {_PROCESSES} workers without fork",
    partial(_require_modules, "rq", "redis"),
    (sys.executable, "-m", RqWithoutFork.app),
    lambda port: [rq_worker(port, RqWithoutFork.worker_class)] * _PROCESSES,
    b"rq:queue:default",
)
CELERY: Final = Program(
    f"Celery, {_PROCESSES} processes",
    partial(_require_modules, "celery", "redis"),
    (sys.executable, "-m", Celery.app),
    lambda port: [celery_worker(_PROCESSES)],
    b"celery",
    database=1,
)


class _Sample(NamedTuple):
    """The jobs so far, the time, and the CPU time of each node with its Lua process (only on Linux)."""

    jobs: int
    at_s: float
    cpu_s: dict[str, float]


class _Case:
    """Running `servers`, with the clients at the `place` "leader" or "follower", and a `backlog`."""

    def __init__(self, servers: Servers, recorder: Recorder, place: str, backlog: int) -> None:
        self.servers = servers
        self.backlog = backlog
        self._recorder = recorder
        self.skip = recorder.skip
        self._place = place
        self.leader = servers.wait_for_leader()
        node = self.leader if place == "leader" else next(node for node in servers.nodes if node != self.leader)
        self.port = node.client_port

    def sample(self, jobs: int) -> _Sample:
        return _Sample(jobs, time.perf_counter(), self.servers.cpu_with_children_s())

    def record(self, name: str, first: _Sample, last: _Sample, rate: float | None = None) -> None:
        """Record the rate and the CPU times between two samples."""
        if self.servers.wait_for_leader() != self.leader:
            raise BenchmarkFailed(f"the leader changed while {name} was measured")
        figure = partial(self._recorder.figure, at=self.backlog, at_unit="jobs")
        name, jobs = f"{name}, {self._place}", last.jobs - first.jobs
        figure(name, rate or jobs / (last.at_s - first.at_s), "/s")
        if used_us := {node: (last.cpu_s[node] - before) / jobs * 1e6 for node, before in first.cpu_s.items()}:
            figure(f"{name}: CPU time of all servers", sum(used_us.values()), CPU_UNIT)
            figure(f"{name}: CPU time of the leader", used_us[self.leader.name], CPU_UNIT)


def queue_trial(system: type[Servers], program: Program, backlogs: Sequence[int], seconds: float) -> Measure:
    """Return a trial in which the workers of `program` drain each backlog, for at most `seconds` after a warm-up."""

    def measure(directory: Path, recorder: Recorder) -> None:
        program.require()
        _run_cases(partial(_drain, program, seconds), system, backlogs, directory, recorder)

    return measure


def limiter_trial(system: type[Servers], windows: Sequence[int], seconds: float) -> Measure:
    """Return a trial of the rate limiter, with each number of requests in its window."""
    return partial(_run_cases, partial(_limit, seconds), system, windows)


def _run_cases(
    run: Callable[[_Case], None], system: type[Servers], backlogs: Sequence[int], directory: Path, recorder: Recorder
) -> None:
    places = ("leader", "follower") if system.count > 1 else ("leader",)
    for place, backlog in product(places, backlogs):
        recorder.set_status(f"{place}, {backlog:,} jobs")
        with system(directory / f"{place}-{backlog}") as servers:
            run(_Case(servers, recorder, place, backlog))


def _drain(program: Program, seconds: float, case: _Case) -> None:
    workers = Workers(case.servers, case.port)
    with Connection(case.leader.client_port) as connection:
        connection.call(b"EVAL", b"return 1", b"0")  # starts the Lua process
        connection.call(b"SELECT", b"%d" % program.database)
        empty = case.sample(0)
        rate = workers.produce([*program.producer, str(case.backlog)])
        if program.producer_name:
            case.record(program.producer_name, empty, case.sample(case.backlog), rate)

        def started() -> int:
            return case.backlog - int(connection.call(b"LLEN", program.waiting))

        with workers.running(program.workers(case.port)):
            workers.progress(started, 1, float("inf"))
            first = case.sample(workers.progress(started, case.backlog * _WARM_UP_SHARE, seconds / 3))
            workers.progress(started, min(first.jobs + 1, case.backlog), float("inf"))
            last = case.sample(workers.progress(started, case.backlog * _LAST_SHARE, seconds))
    if last.jobs == case.backlog:
        case.skip(f"{program.name} drains {case.backlog:,} jobs too quickly to be measured")
    else:
        case.record(program.name, first, last)


def _limit(seconds: float, case: _Case) -> None:
    with Connection(case.port) as connection:
        call = (b"EVALSHA", connection.call(b"SCRIPT", b"LOAD", SLIDING_WINDOW), b"1", b"window")
        sent = 0

        def send() -> None:
            nonlocal sent
            connection.pipeline([(*call, b"%d" % now, b"%d" % case.backlog) for now in range(sent, sent + _PIPELINE)])
            sent += _PIPELINE

        while sent < case.backlog:
            send()
        first = case.sample(sent)
        while sent == first.jobs or time.perf_counter() < first.at_s + seconds:
            send()
        case.record(LIMITER, first, case.sample(sent))
