"""Unmodified programs that rely on Lua scripts work, and their job queues survive a leader failure."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.e2e.rq_jobs import noted

ROOT = Path(__file__).parents[2]
PACKAGE = "tests.e2e.programs"
WORKERS = {
    "dramatiq": ["dramatiq", f"{PACKAGE}.dramatiq_worker", "--processes", "1", "--threads", "4"],
    "bullmq": [f"{PACKAGE}.bullmq_worker"],
}
BATCH = 60


def url(cluster, node):
    """The URL of a node, with the database that most READMEs use."""
    return f"redis://{cluster.address(node)}/1"


@contextmanager
def running(arguments, **environment):
    """Run a module. At the end, kill it and its children."""
    command = [sys.executable, "-m", *arguments]
    with subprocess.Popen(command, cwd=ROOT, env={**os.environ, **environment}, start_new_session=True) as process:
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.harmless
@pytest.mark.parametrize(
    "program",
    [
        *(pytest.param(name, marks=pytest.mark.long) for name in ("bullmq", "cacheops", "channels", "redis_lock")),
        *(pytest.param(name, marks=pytest.mark.exhaustive) for name in ("dramatiq", "redbeat", "cacheops insideout")),
    ],
)
def test_a_program_works_as_its_readme_shows(cluster, program):
    """The program's assertions hold when it uses a follower and the leader, and the replicas agree afterwards."""
    name, *options = program.split()
    urls = [url(cluster, node) for node in (cluster.followers()[0], cluster.wait_for_leader())]
    with running([f"{PACKAGE}.with_{name}", *urls, *options]) as process:
        assert process.wait(120) == 0
    cluster.wait_until_equal()


def enqueue(address, directory, numbers):
    """Add a job for each number to both queues."""
    from bullmq import Queue
    from dramatiq import Message
    from dramatiq.brokers.redis import RedisBroker

    async def add():
        broker, queue = RedisBroker(url=address), Queue("jobs", {"connection": address})
        for number in numbers:
            broker.enqueue(Message("default", "record", (str(directory / "dramatiq"), number), {}, {}))
            await queue.add("record", {"path": str(directory / "bullmq"), "number": number})
        await queue.close()
        broker.client.close()

    asyncio.run(add())


@pytest.mark.parametrize(
    "workers_die", [pytest.param(False, marks=pytest.mark.long), pytest.param(True, marks=pytest.mark.exhaustive)]
)
def test_no_job_is_lost_when_the_leader_is_killed(cluster, tmp_path, workers_die):
    """Dramatiq and BullMQ run each job once if their workers use another node. If the workers die with the leader,
    their successors run each job at least once."""
    leader = cluster.wait_for_leader()
    producer, survivor = cluster.followers()

    def start_workers(stack, node):
        for arguments in WORKERS.values():
            stack.enter_context(running(arguments, JOBS_URL=url(cluster, node)))

    def runs():
        return [sorted(noted(str(tmp_path / name))) for name in WORKERS]

    with ExitStack() as stack:
        start_workers(stack, leader if workers_die else survivor)
        enqueue(url(cluster, producer), tmp_path, [0])
        cluster.wait("the workers to start", lambda: all(runs()))

        def numbers():
            yield from range(1, BATCH)
            cluster.kill(leader)
            if workers_die:
                stack.close()
                start_workers(stack, survivor)
            yield from range(BATCH, 2 * BATCH)

        enqueue(url(cluster, producer), tmp_path, numbers())
        expected = [*range(2 * BATCH)]
        cluster.wait("all jobs to run", lambda: all(set(each) == set(expected) for each in runs()))
    assert workers_die or runs() == [expected, expected]
