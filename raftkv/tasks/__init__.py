"""Tasks for applications: functions that run at least once on a worker, and commit once.

The rules that the cluster applies are in `raftkv.kv.coordination.tasks`.

Defining and enqueueing::

    app.py        Tasks and AsyncTasks, which no module of the worker imports
    operations.py their base, which holds an application's tasks and schedules
    task.py       Task: a decorated function, and the options of a call
    handle.py     TaskHandle: the state and result of an enqueued task
    job.py        Job: what a running task knows about its attempt, and its writes
    control.py    the exceptions with which a task chooses its retry
    signature.py  encodes and checks arguments and results by the function's annotations
    values.py     encodes one of them
    datetimes.py  keeps the UTC offsets in such a value
    tagged_values.py  keeps the types that no annotation covers
    cron.py       schedules, and the thread that fires them
    stored_schedules.py  the schedules that programs make at run time
    cron_times.py the times of a cron expression in a time zone
    zones.py      loads the newest rules of a time zone

The worker::

    worker.py     the supervisor, which decides what to claim, run, report and give back
    claims.py     the commands with which it declares its limits and claims
    conflicts.py  runs a task again if what it has read through views has changed
    backlog.py    imports or reports the queued tasks that it does not know
    health.py     its HTTP probes
    fenced.py     its wait for the instance that has taken over its node
    slots.py      what it needs of a pool
    pool.py       starts, replaces and ends its child processes
    guard.py      a process that kills the programs that they leave behind
    attempt.py    the messages between the supervisor and a child
    link.py       the supervisor's calls to the cluster, on background threads
    children.py   the supervisor's side of a child process
    child.py      the child process, which runs one attempt at a time
    execution.py  runs an attempt there, and builds the request that ends it
    locks.py      keeps an attempt's locks until it has committed

The worker in the application's own process::

    in_process.py   `Tasks.worker`, which runs the supervisor in a thread
    thread_pool.py  its pool, whose slots are threads
    threads.py      threads that can be abandoned, and coroutines on another thread's event loop

Django::

    django.py              the backend for `django.tasks`
    django_connections.py  renews database connections around each attempt
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftkv.support.lazy import lazy_exports

if TYPE_CHECKING:
    from raftkv.tasks.app import AsyncTasks, Tasks
    from raftkv.tasks.control import Fail, Retry, SoftTimeout
    from raftkv.tasks.handle import AsyncTaskHandle, TaskHandle, TaskInfo
    from raftkv.tasks.job import Job
    from raftkv.tasks.task import AsyncTask, Task
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "app": "AsyncTasks Tasks",
            "control": "Fail Retry SoftTimeout",
            "handle": "AsyncTaskHandle TaskHandle TaskInfo",
            "job": "Job",
            "task": "AsyncTask Task",
        },
    )

__all__ = [
    "AsyncTask",
    "AsyncTaskHandle",
    "AsyncTasks",
    "Fail",
    "Job",
    "Retry",
    "SoftTimeout",
    "Task",
    "TaskHandle",
    "TaskInfo",
    "Tasks",
]
