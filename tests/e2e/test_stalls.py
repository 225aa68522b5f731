"""Job queues run through a stall of raftkv as they do through one of Redis."""

import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
import redis

from tests.e2e.cluster import Cluster
from tests.e2e.redis_data import running_redis
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

PROGRAMS = ["celery", "rq", "huey", "dramatiq", "bullmq"]
STALL_SECONDS = 10
JOBS = 20


@contextmanager
def frozen(pids):
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


@contextmanager
def server(stalls, directory, timeout_ms):
    """Yield the clients' address, and the processes to freeze."""
    if stalls == "redis":
        with running_redis(directory) as real, redis.Redis.from_url(f"redis://{real.address}") as client:
            yield real.address, [client.info()["process_id"]]
        return
    with Cluster(directory, extra=("--request-timeout-ms", str(timeout_ms))) as cluster:
        own = cluster.wait_for_leader()
        names = [own] if stalls == "own node" else [name for name in cluster.names if name != own]
        yield cluster.address(own), [cluster.process(name).pid for name in names]


class JobQueue(ExitStack):
    """A worker and a producer of `program`."""

    def __init__(self, program, url, directory):
        super().__init__()
        self._done = directory / f"{program}.done"
        self._done.touch()
        self._sent = 0
        self.worker, self.producer = (self._start(program, role, url) for role in ("work", "produce"))

    def _start(self, *arguments):
        command = [sys.executable, "-m", "tests.e2e.programs.steady_jobs", *arguments, self._done]
        root = Path(__file__).parents[2]
        process = subprocess.Popen(command, cwd=root, stdin=subprocess.PIPE, bufsize=0, start_new_session=True)
        self.enter_context(process)
        self.callback(self._kill, process)
        return process

    @staticmethod
    def _kill(process):
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    def enqueue(self, count):
        self.producer.stdin.write(b"".join(b"%d\n" % (self._sent + number) for number in range(count)))
        self._sent += count

    @property
    def missing(self):
        return set(range(self._sent)) - set(map(int, self._done.read_text().split()))


@pytest.mark.sample(1)
@pytest.mark.parametrize("stalls", ["majority", "own node", "redis"])
@pytest.mark.parametrize("program", PROGRAMS)
def test_every_job_runs_and_no_worker_exits(tmp_path, program, stalls):
    """The settings are those of the guide. The producer also enqueues during the stall."""
    with (
        server(stalls, tmp_path, 300_000) as (address, pids),
        JobQueue(program, f"redis://{address}/0?socket_timeout=600", tmp_path) as queue,
    ):
        queue.enqueue(JOBS)
        wait_until("the first jobs", lambda: len(queue.missing) < JOBS - 2)
        with frozen(pids):
            queue.enqueue(JOBS)
            end = time.monotonic() + STALL_SECONDS
            wait_until("the end of the stall", lambda: time.monotonic() > end)
        wait_until("all jobs", lambda: not queue.missing)
        assert (queue.worker.poll(), queue.producer.poll()) == (None, None)


def test_pops_outlast_the_request_timeout(tmp_path):
    """No element is lost, while another write fails in time."""

    def pop(client):
        with suppress(redis.exceptions.ClusterDownError):
            return client.brpop(["jobs"], 1)[1]

    with Cluster(tmp_path, extra=("--request-timeout-ms", "1000")) as cluster, ThreadPoolExecutor(8) as pool:
        leader = cluster.wait_for_leader()
        with cluster.redis(leader) as client:
            client.rpush("jobs", *range(8))
            with frozen([cluster.process(name).pid for name in cluster.names if name != leader]):
                popped = pool.map(pop, [client] * 8)
                for _ in range(2):
                    with pytest.raises(redis.ResponseError):
                        client.incr("other")
            jobs = list(filter(None, popped))
            cluster.wait_for_leader()
            assert sorted(map(int, jobs + client.lrange("jobs", 0, -1))) == list(range(8))
