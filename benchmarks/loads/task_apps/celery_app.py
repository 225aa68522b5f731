"""The task that `celery worker` runs. It is acknowledged after it ran, so that it runs at least once."""

from celery import Celery

from raftkv_bench.loads.task_apps.producer import produce, url

app = Celery(broker=f"{url('redis')}/1", backend=f"{url('redis')}/0")
app.conf.task_acks_late = True


def _empty() -> int:
    return 1


empty = app.task(_empty, name="empty")

if __name__ == "__main__":
    produce(empty.delay)
