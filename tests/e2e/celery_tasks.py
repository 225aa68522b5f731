"""Celery tasks for the tests. The worker imports this module and takes the cluster's URL from TASKS_URL."""

import os
from typing import Any

from celery import Celery

from tests.e2e.rq_jobs import note

SENTINEL_OPTIONS = {
    "broker_transport_options": {"master_name": "raftkv"},
    "result_backend_transport_options": {"master_name": "raftkv"},
}
"""Ignored unless the URL's scheme is `sentinel`."""

APP = Celery("tasks", broker=os.environ.get("TASKS_URL"), backend=os.environ.get("TASKS_URL"))
APP.conf.update(SENTINEL_OPTIONS)


@APP.task  # type: ignore[untyped-decorator]
def square(path: str, number: int) -> int:
    """Record the run and return the square of `number`."""
    return note(path, number)


@APP.task  # type: ignore[untyped-decorator]
def total(numbers: list[int]) -> int:
    """Return the sum."""
    return sum(numbers)


@APP.task(bind=True)  # type: ignore[untyped-decorator]
def second_time(task: Any) -> int:
    """Retry once, then return the number of retries."""
    if not task.request.retries:
        raise task.retry(countdown=0.1)
    return int(task.request.retries)
