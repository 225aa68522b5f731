"""The tasks that `raftkv worker` runs."""

import os
import time
from pathlib import Path

import raftkv
from raftkv_bench.loads.task_apps.producer import WORKER_VARIABLE, produce, url

STALL_S = 60.0

tasks = raftkv.Tasks(url("raftkv"))


@tasks.task
def empty() -> int:
    """Do nothing, and return a result to store."""
    return 1


@tasks.task
def stall(path: str) -> None:
    """Append the worker's number and the time to `path`. The first attempt then waits to be killed."""
    is_first = not Path(path).exists()
    with Path(path).open("a", encoding="ascii") as file:
        file.write(f"{os.environ[WORKER_VARIABLE]} {time.time()}\n")
    if is_first:
        time.sleep(STALL_S)


if __name__ == "__main__":
    produce(empty.enqueue)
