"""Task queues: the servers of each, the commands of its workers, and how to count its stored results."""

import sys
from abc import abstractmethod
from importlib.metadata import version
from importlib.util import find_spec
from typing import ClassVar

from raftkv_bench.resp import call
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.systems.servers import HOST, Servers

_APPS = "raftkv_bench.loads.task_apps"


def rq_worker(port: int, worker_class: str) -> list[str]:
    """Return the command of one RQ worker."""
    url = f"redis://{HOST}:{port}"
    return [sys.executable, "-m", "rq.cli", "worker", "--url", url, "--worker-class", worker_class, "--quiet"]


def celery_worker(processes: int) -> list[str]:
    """Return the command of a Celery worker with a pool of `processes`."""
    command = [sys.executable, "-m", "celery", "--app", Celery.app, "worker", "--concurrency", str(processes)]
    return [*command, "--without-gossip", "--without-mingle", "--without-heartbeat"]


class TaskQueue(Servers):
    """The servers of a task queue."""

    app: ClassVar[str]
    """The module with its tasks."""

    @abstractmethod
    def worker_commands(self, processes: int) -> list[list[str]]:
        """Return the commands that together run tasks in `processes` processes."""

    @abstractmethod
    def results(self, port: int) -> int:
        """Return the number of results that the server at `port` has stored."""


class RaftkvTasks(Raftkv, TaskQueue):
    """`raftkv worker` on three nodes."""

    app = f"{_APPS}.raftkv_app"

    def worker_commands(self, processes: int) -> list[list[str]]:
        return [[self.python, "-m", "raftkv_cli", "worker", f"{self.app}:tasks", "--concurrency", str(processes)]]

    def results(self, port: int) -> int:
        counts = call(port, b"RAFTKV.TASK.COUNTS")
        return sum(states[states.index(b"done") + 1] for states in counts[1::2])


class SingleRaftkvTasks(RaftkvTasks):
    """`raftkv worker` on one node, which like one Redis is durable but not replicated."""

    name = "raftkv, 1 node"
    settings = "1 node, defaults: writes are fsynced"
    count = 1


class _OnRedis(Redis, TaskQueue):
    """A Python package that keeps its tasks in one Redis."""

    module: ClassVar[str]

    @classmethod
    def missing(cls) -> str | None:
        if absent := [module for module in (cls.module, "redis") if find_spec(module) is None]:
            return f"missing packages; run pip install {' '.join(absent)}"
        return Redis.missing()

    @classmethod
    def version(cls) -> str:
        return f"{version(cls.module)} on Redis {Redis.version()}"


class Rq(_OnRedis):
    """RQ's default worker, which forks for every task."""

    name = "RQ"
    settings = f"the default worker; Redis: {Redis.settings}"
    module = "rq"
    app = f"{_APPS}.rq_app"
    worker_class: ClassVar[str] = "rq.worker.Worker"

    def worker_commands(self, processes: int) -> list[list[str]]:
        return [rq_worker(self.nodes[0].client_port, self.worker_class)] * processes

    def results(self, port: int) -> int:
        return int(call(port, b"ZCARD", b"rq:finished:default"))


class RqWithoutFork(Rq):
    """RQ's faster worker, which runs tasks in its own process."""

    name = "RQ without fork"
    settings = f"SimpleWorker; Redis: {Redis.settings}"
    worker_class = "rq.worker.SimpleWorker"


class Celery(_OnRedis):
    """Celery's default pool, with Redis as broker and result backend."""

    name = "Celery"
    settings = f"prefork pool, late acknowledgement, no gossip or heartbeats; Redis: {Redis.settings}"
    module = "celery"
    app = f"{_APPS}.celery_app"

    def worker_commands(self, processes: int) -> list[list[str]]:
        return [celery_worker(processes)]

    def results(self, port: int) -> int:
        return int(call(port, b"DBSIZE")) - 1  # database 0 holds the results, and the key of `wait_for_leader`
