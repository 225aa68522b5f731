"""A Celery worker in its own process."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from celery import Celery, Signature

from tests.e2e.celery_tasks import SENTINEL_OPTIONS
from tests.e2e.cluster import DEADLINE_SECONDS

ROOT = Path(__file__).parents[2]


@contextmanager
def worker_at(url: str, worker_url: str, directory: Path) -> Iterator[Celery]:
    """Run a worker at `worker_url`, and provide an application that calls its tasks at `url`."""
    command = [
        sys.executable,
        "-m",
        "celery",
        "-A",
        "tests.e2e.celery_tasks:APP",
        "worker",
        "--pool",
        "solo",
        "--without-mingle",
    ]
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "TASKS_URL": worker_url}
    with (directory / "worker.log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT, env=environment, cwd=directory)
    try:
        with Celery("program", broker=url, backend=url, set_as_current=False) as made:
            made.conf.update(SENTINEL_OPTIONS)
            yield made
        assert process.poll() is None, (directory / "worker.log").read_text()
    finally:
        process.terminate()
        try:
            process.wait(DEADLINE_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def task(program: Celery, name: str, *args: object) -> Signature:
    """A call of a task."""
    return program.signature(f"tests.e2e.celery_tasks.{name}", args)
