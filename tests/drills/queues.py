"""Job queues, each with a producer and a worker. A busy worker always has jobs, and an idle one waits for them."""

import json
import sys
from base64 import b64decode

import redis
import rq
from celery import Celery

import raftkv
from tests.drills.program import Program
from tests.drills.programs.tasks import declare
from tests.e2e.rq_jobs import note, noted
from tests.waiting import DEADLINE_SECONDS

BACKLOG = 3


class Queue(Program):
    """Each step enqueues a job, which appends its number to the file at `path`."""

    is_idle = False
    _goal = 0

    def __init__(self, access, directory):
        super().__init__(access.for_workers(), directory)

    @property
    def path(self):
        return str(self.directory / f"{self.name}.jobs")

    def _newest_done(self):
        return max(noted(self.path), default=0)

    def is_due(self):
        newest = self._newest_done()
        if self.is_idle and newest >= self._goal:
            return False
        return sum(number > newest for number in self.acknowledged) < BACKLOG

    def expect_progress(self):
        self._goal = max(self.acknowledged, default=0) + 1
        return lambda: self._newest_done() >= self._goal and (not self.is_idle or self.is_at_rest())

    def is_at_rest(self):
        return not self.is_stepping and self._newest_done() >= max(self.acknowledged, default=0)

    def interrupted(self):
        """Return the jobs that the queue has kept since their worker lost its connection."""
        return set()

    def lost(self):
        return set(self.acknowledged) - self.interrupted() - set(noted(self.path))


class BusyCelery(Queue):
    database = 1

    def open(self):
        url = self.access.python_url(self.database)
        worker = ("-m", "celery", "-A", "tests.e2e.celery_tasks:APP", "worker", "--concurrency=1")
        self.spawn(sys.executable, *worker, TASKS_URL=url)
        self._app = self.stack.enter_context(Celery(broker=url, set_as_current=False))

    def step(self, number):
        self._app.send_task("tests.e2e.celery_tasks.square", (self.path, number))

    def interrupted(self):
        """They run after the `visibility_timeout`."""
        with redis.Redis.from_url(self.access.python_url(self.database)) as client:
            bodies = [json.loads(message)[0]["body"] for message in client.hvals("unacked")]
        return {json.loads(b64decode(body))[0][1] for body in bodies}


class IdleCelery(BusyCelery):
    database, is_idle = 2, True


class BusyRq(Queue):
    database = 3
    options = "socket_timeout=600&retry_on_timeout=true"
    flags = ()

    def open(self):
        url = f"{self.access.python_url(self.database)}&{self.options}"
        self._worker = self.spawn(sys.executable, "-m", "rq.cli", "worker", "default", "--url", url, *self.flags)
        self._queue = rq.Queue(connection=self.stack.enter_context(redis.Redis.from_url(url)))

    def step(self, number):
        self._queue.enqueue(note, self.path, number, job_id=str(number))

    def interrupted(self):
        """RQ moves them to the failed registry: at once if the job's process could not connect, and otherwise later."""
        failed = self._queue.failed_job_registry.get_job_ids()
        unconnected = [
            job for job in failed if "ConnectionError" in self._queue.fetch_job(job).latest_result().exc_string
        ]
        return set(map(int, [*unconnected, *self._queue.intermediate_queue.get_job_ids()]))


class IdleRq(BusyRq):
    database, is_idle = 4, True
    options = "socket_timeout=600"
    flags = ("--verbose",)

    def is_at_rest(self):
        """The worker's state is "idle" too early: it survives a lost connection only once it listens again."""
        return super().is_at_rest() and "Listening on" in self._worker.output().rpartition("rq_jobs.note(")[2]


class BusyBullMq(Queue):
    database = 5

    def open(self):
        self.step = self.spawn_javascript("bullmq", self.access.redis_url(self.database), self.path)

    def interrupted(self):
        """They run once they count as stalled."""
        with redis.Redis.from_url(self.access.python_url(self.database)) as client:
            return {int(client.hget(b"bull:jobs:" + job, "name")) for job in client.lrange("bull:jobs:active", 0, -1)}


class IdleBullMq(BusyBullMq):
    database, is_idle = 6, True


class Tasks(Queue):
    def open(self):
        url = self.access.raftkv_url
        self.spawn(sys.executable, "-m", "raftkv", "worker", "tests.drills.programs.worker:tasks", TASKS_URL=url)
        _, self._task = declare(self.stack.enter_context(raftkv.connect(url, timeout=DEADLINE_SECONDS)))

    def step(self, number):
        self._task.enqueue(self.path, number)
