"""The worker of `raftkv demo`, and its one task."""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftkv.tasks import Job, Task, Tasks

LEASE_SECONDS: Final = 2
TASK_SECONDS: Final = 2
_FIRST_ATTEMPT_SECONDS: Final = 60
"""The first attempt must still be running when its worker is killed, even on a busy machine."""
COUNTER: Final = "demo:commits"
_URL: Final = "DEMO_CLUSTER_URL"


def _slow_increment(job: Job) -> int:
    job.writes.incr(COUNTER)
    time.sleep(_FIRST_ATTEMPT_SECONDS if job.attempt == 1 else TASK_SECONDS)
    return job.attempt


def define(tasks: Tasks) -> Task[[], int]:
    """Add the task, which increments `COUNTER` slowly and returns the number of its attempt."""
    return tasks.task(name="slow_increment")(_slow_increment)


@contextmanager
def running_worker(url: str, log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Run a worker for the duration of a ``with`` block. It also ends if this process dies."""
    with (
        log.open("wb") as output,
        subprocess.Popen(
            [sys.executable, "-c", f"import {__name__} as worker; worker.main()"],
            env={**os.environ, _URL: url},
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
        ) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def main() -> None:
    """Be that worker."""
    from raftkv.tasks.worker import Worker

    def exit_with_parent() -> None:
        os.read(sys.stdin.fileno(), 1)
        os._exit(1)

    threading.Thread(target=exit_with_parent, daemon=True).start()
    Worker(f"{__name__}:tasks", 1, LEASE_SECONDS).run()


if _URL in os.environ:
    tasks = Tasks(os.environ[_URL])
    define(tasks)
