"""Unmodified RQ: its queues, registries, results, locks and limits, and a worker that survives a leader failure."""

import os
import subprocess
import sys
from collections import Counter
from datetime import timedelta
from pathlib import Path

import pytest
import redis
from redis.backoff import ExponentialBackoff
from redis.retry import Retry as ConnectionRetry
from rq import Queue, Retry, SimpleWorker, Worker
from rq.command import send_stop_job_command
from rq.exceptions import DuplicateJobError
from rq.intermediate_queue import IntermediateQueue
from rq.job import Job, JobStatus
from rq.rate_limit import RateLimit, RateLimitRegistry
from rq.results import Result
from rq.scheduler import RQScheduler

from tests.e2e.cluster import DEADLINE_SECONDS, Cluster
from tests.e2e.rq_jobs import fail, note, noted

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="RQ's worker forks")

ROOT = Path(__file__).parents[2]


def url(cluster: Cluster, node: str) -> str:
    """Where a program is told that its Redis is."""
    return f"redis://{cluster.address(node)}/0"


def client(cluster: Cluster, node: str) -> redis.Redis:
    """A client that connects again for a while, as redis-py's documents have it."""
    return redis.Redis.from_url(url(cluster, node), retry=ConnectionRetry(ExponentialBackoff(cap=1, base=0.05), 30))


class Workers:
    """A worker of the queue `default` at a node, started from the command line; and another one whenever it has ended, as a supervisor that runs
    RQ has a supervisor do. A context manager that leaves no process behind."""

    def __init__(self, cluster: Cluster, node: str, directory: Path) -> None:
        self._command = [sys.executable, "-m", "rq.cli", "worker", "default", "--url", url(cluster, node)]
        self._directory = directory
        self.started = 0
        self._process = self._start()

    def keep_running(self) -> None:
        """Start a worker, if none runs."""
        if self._process.poll() is not None:
            self._process = self._start()

    def _start(self) -> subprocess.Popen[bytes]:
        self.started += 1
        with (self._directory / f"worker-{self.started}.log").open("wb") as log:
            return subprocess.Popen(
                self._command,
                stdout=log,
                stderr=subprocess.STDOUT,
                env={**os.environ, "PYTHONPATH": str(ROOT)},
                cwd=self._directory,
            )

    def __enter__(self) -> Workers:
        return self

    def __exit__(self, *error: object) -> None:
        self._process.terminate()
        try:
            self._process.wait(DEADLINE_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def burst(queue: Queue) -> None:
    """Work off what is in the queue, here."""
    SimpleWorker([queue], connection=queue.connection).work(burst=True)


def acquired(scheduler: RQScheduler) -> set[str]:
    """The queues of which a scheduler has got the lock now."""
    names: set[str] = scheduler.acquire_locks()  # type: ignore[no-untyped-call]
    return names


@pytest.mark.long
@pytest.mark.harmless
def test_jobs_are_done_and_remembered(cluster: Cluster, tmp_path: Path) -> None:
    """Jobs run in their order and are known by what became of them: results, failures, what depends on them, and what is to be retried."""
    queue = Queue(connection=client(cluster, cluster.followers()[0]))
    path = str(tmp_path / "noted")
    first = queue.enqueue(note, path, 2)
    second = queue.enqueue(note, path, 3, depends_on=first)
    failing = queue.enqueue(fail, path, 4, retry=Retry(max=1))
    front = queue.enqueue(note, path, 5, at_front=True)
    burst(queue)
    assert noted(path) == [5, 2, 4, 3, 4] or noted(path) == [5, 2, 4, 4, 3]
    assert [job.return_value() for job in (first, second, front)] == [4, 9, 25]
    assert failing.get_status() == JobStatus.FAILED
    latest = failing.latest_result()
    assert latest is not None
    assert latest.type == Result.Type.FAILED
    assert "job 4 fails" in str(latest.exc_string)
    assert set(queue.finished_job_registry.get_job_ids()) == {first.id, second.id, front.id}
    assert queue.failed_job_registry.get_job_ids() == [failing.id]
    assert Result.count(first) == 1


@pytest.mark.long
@pytest.mark.harmless
def test_rq_features_that_use_scripts_work(cluster: Cluster, tmp_path: Path) -> None:
    """A job with a name of its own is made once, a limit keeps jobs back, one scheduler has the lock, and a queue is emptied."""
    connection = client(cluster, "n1")
    queue = Queue(connection=connection)
    path = str(tmp_path / "noted")
    queue.enqueue(note, path, 1, job_id="only", unique=True)
    with pytest.raises(DuplicateJobError):
        queue.enqueue(note, path, 1, job_id="only", unique=True)
    queue.enqueue_in(timedelta(seconds=-5), note, path, 2, job_id="later", unique=True)
    with pytest.raises(DuplicateJobError):
        queue.enqueue_in(timedelta(seconds=5), note, path, 2, job_id="later", unique=True)
    limited = [queue.enqueue(note, path, number, rate_limit=RateLimit("k", 1)) for number in (3, 4)]
    assert [job.get_status() for job in limited] == [JobStatus.QUEUED, JobStatus.RATE_LIMITED]
    scheduler, other = RQScheduler([queue], connection=connection), RQScheduler([queue], connection=connection)
    assert (acquired(scheduler), acquired(other)) == ({"default"}, set())
    scheduler.enqueue_scheduled_jobs()  # type: ignore[no-untyped-call]
    scheduler.release_locks()  # type: ignore[no-untyped-call]
    assert acquired(other) == {"default"}
    burst(queue)
    assert sorted(noted(path)) == [1, 2, 3, 4]
    assert RateLimitRegistry("k", connection).get_allowed_job_count() == 0
    for number in range(20):
        queue.enqueue(note, path, number, job_id=f"vain-{number}")
    assert queue.empty() == 20  # type: ignore[no-untyped-call]
    assert (queue.count, connection.exists("rq:job:vain-3")) == (0, 0)


@pytest.mark.long
@pytest.mark.harmless
def test_a_worker_receives_commands(cluster: Cluster, tmp_path: Path) -> None:
    """Another process waits for the result of a job, and stops one that runs, by what is published at another node than the worker's."""
    connection = client(cluster, "n1")
    queue = Queue(connection=connection)
    path = str(tmp_path / "noted")
    with Workers(cluster, "n2", tmp_path):
        result = queue.enqueue(note, path, 7).latest_result(timeout=30)
        assert result is not None
        assert result.return_value == 49
        long = queue.enqueue(note, path, 8, 300.0)
        cluster.wait("the long job to run", lambda: 8 in noted(path))
        [running] = Worker.all(connection=connection)
        assert running.name in {each["name"] for each in cluster.redis("n2").client_list()}
        send_stop_job_command(connection, long.id)
        cluster.wait("the long job to be stopped", lambda: long.get_status() == JobStatus.STOPPED)


@pytest.mark.exhaustive
def test_no_job_is_lost_and_none_runs_twice_when_the_leader_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    """A worker and a program that makes jobs are at the other nodes when the leader is killed: neither sees an error, each job runs once,
    and what each came to is known."""
    leader = cluster.wait_for_leader()
    one, other = cluster.followers()
    queue = Queue(connection=redis.Redis.from_url(url(cluster, one)))
    path = str(tmp_path / "noted")
    jobs: list[Job] = []
    with Workers(cluster, other, tmp_path) as workers:
        jobs += [queue.enqueue(note, path, number, 0.01, result_ttl=-1) for number in range(30)]
        cluster.wait("some jobs to be done", lambda: len(noted(path)) >= 5)
        cluster.kill(leader)
        jobs += [queue.enqueue(note, path, number, 0.01, result_ttl=-1) for number in range(30, 60)]
        cluster.wait(
            "all jobs to be done", lambda: queue.finished_job_registry.get_job_count() == 60, 2 * DEADLINE_SECONDS
        )
    assert workers.started == 1
    assert Counter(noted(path)) == dict.fromkeys(range(60), 1)
    assert [job.return_value() for job in jobs] == [number * number for number in range(60)]
    assert (queue.count, queue.failed_job_registry.get_job_count(), queue.started_job_registry.get_job_count()) == (
        0,
        0,
        0,
    )
    assert IntermediateQueue(queue.key, queue.connection).get_job_ids() == []


@pytest.mark.exhaustive
def test_no_job_is_lost_when_the_node_of_the_worker_is_killed(cluster: Cluster, tmp_path: Path) -> None:
    """The worker and the program that makes jobs are at the leader, which is killed and comes back; the worker ends, and another one goes
    on. Each job is done, or in a registry as one that a worker had begun; none that was done is forgotten, and none ran twice."""
    leader = cluster.wait_for_leader()
    queue = Queue(connection=client(cluster, leader))
    path = str(tmp_path / "noted")
    with Workers(cluster, leader, tmp_path) as workers:
        jobs = {queue.enqueue(note, path, number, 0.01, result_ttl=-1).id: number for number in range(40)}
        cluster.wait("some jobs to be done", lambda: len(noted(path)) >= 5)
        done = set(queue.finished_job_registry.get_job_ids())
        cluster.kill(leader)
        cluster.wait_for_leader(but_not=leader)
        cluster.start(leader)

        def taken() -> bool:
            workers.keep_running()
            return ended(queue, set(jobs))

        cluster.wait("all jobs to be taken", taken, 2 * DEADLINE_SECONDS)
    finished = set(queue.finished_job_registry.get_job_ids())
    assert finished >= done
    assert len(finished) >= 38  # the worker had one, and may have lost one more when its connection broke
    assert {jobs[job] for job in finished} <= set(noted(path))
    assert max(Counter(noted(path)).values()) == 1
    assert [Job.fetch(job, connection=queue.connection).return_value() for job in finished] == [
        jobs[job] ** 2 for job in finished
    ]


def ended(queue: Queue, jobs: set[str]) -> bool:
    """Whether each of `jobs` is done, or is known as one that was begun and did not come to its end."""
    known = {
        *queue.finished_job_registry.get_job_ids(cleanup=False),
        *queue.failed_job_registry.get_job_ids(cleanup=False),
        *queue.started_job_registry.get_job_ids(cleanup=False),
        *IntermediateQueue(queue.key, queue.connection).get_job_ids(),
    }
    return (
        queue.count == 0
        and len(jobs - set(queue.finished_job_registry.get_job_ids(cleanup=False))) <= 2
        and known >= jobs
    )
