"""Tasks for applications: functions that run at least once on a worker, and commit once.

The rules that the cluster applies are in `raftkv.kv.coordination.tasks`.

Defining and enqueueing::

    app.py        Tasks, which holds an application's tasks and schedules
    task.py       Task: a decorated function, and the options of a call
    handle.py     TaskHandle: the state and result of an enqueued task
    job.py        Job: what a running task knows about its attempt, and its writes
    signature.py  encodes and checks arguments and results by the function's annotations
    cron.py       schedules, and the thread that fires them

The worker::

    worker.py     the supervisor, which decides what to claim, run, report and give back
    link.py       the supervisor's calls to the cluster, on background threads
    children.py   the supervisor's side of a child process
    child.py      the child process, which runs one attempt at a time
"""

from __future__ import annotations

from raftkv.tasks.app import AsyncTasks, Tasks
from raftkv.tasks.handle import AsyncTaskHandle, TaskHandle, TaskInfo
from raftkv.tasks.job import Job
from raftkv.tasks.task import AsyncTask, Task

__all__ = ["AsyncTask", "AsyncTaskHandle", "AsyncTasks", "Job", "Task", "TaskHandle", "TaskInfo", "Tasks"]
