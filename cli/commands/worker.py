"""`raftkv worker`: runs an application's tasks."""

from __future__ import annotations

import logging
import os
import signal
import sys

import click

from raftkv.tasks.child import LOG_FORMAT
from raftkv.tasks.worker import MAX_CONCURRENCY, Worker
from raftkv_cli.config.value_types import Seconds


@click.command()
@click.argument("app", metavar="MODULE:NAME")
@click.option(
    "--concurrency",
    type=click.IntRange(1, MAX_CONCURRENCY),
    metavar="N",
    help="Number of tasks to run at once, each in its own process.  [default: the number of CPUs]",
)
@click.option(
    "--lease",
    type=Seconds(0.1, 86_400),
    default=10,
    show_default=True,
    metavar="SECONDS",
    help="How long after this worker's death its tasks run elsewhere. It does not limit how long a task may take.",
)
@click.option(
    "--queue",
    "queues",
    multiple=True,
    metavar="NAME",
    help="Serve this queue; may be repeated.  [default: the queues that the application's tasks name]",
)
@click.option("--verbose", is_flag=True, help="Log every task that is done, not only failures.")
def worker(app: str, concurrency: int | None, lease: float, queues: tuple[str, ...], verbose: bool) -> None:
    """Run the tasks of an application.

    MODULE:NAME is a raftkv.Tasks object, such as app:tasks for the variable `tasks` in app.py. The module is looked for
    in the current directory first. The worker connects to the source of that object.

    SIGTERM or Ctrl-C lets the running tasks finish, and exits with 0. A second signal stops them, gives them back to
    the queue and exits with 1.
    """
    sys.path.insert(0, os.getcwd())
    supervisor = Worker(app, concurrency or min(os.cpu_count() or 1, MAX_CONCURRENCY), lease, queues)
    logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)  # unless the application has configured logging
    logging.getLogger("raftkv.worker").setLevel(logging.DEBUG if verbose else logging.INFO)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: supervisor.stop())
    sys.exit(0 if supervisor.run() else 1)
