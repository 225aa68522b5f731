"""The task that `rq worker` runs."""

from redis import Redis
from rq import Queue

from raftkv_bench.loads.task_apps.producer import produce, url


def empty() -> int:
    """Do nothing, and return a result to store."""
    return 1


if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(url("redis")))
    produce(lambda: queue.enqueue("raftkv_bench.loads.task_apps.rq_app.empty"))
