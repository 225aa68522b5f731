"""The task that a drill's producer and worker share."""

import raftkv
from tests.e2e.rq_jobs import note


def declare(source):
    tasks = raftkv.Tasks(source)
    return tasks, tasks.task(note)
