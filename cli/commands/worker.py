"""`raftkv worker`: runs an application's tasks."""

import logging
import math
import os
import signal
import sys
from collections.abc import Callable
from contextlib import nullcontext

import click

from raftkv.embedded.ownership import fenced_nodes
from raftkv.server.config.settings import Address
from raftkv.support.resources import usable_cpus
from raftkv.tasks.child import LOG_FORMAT
from raftkv.tasks.health import serving_probes
from raftkv.tasks.worker import MAX_CONCURRENCY, Worker
from raftkv_cli.config.node_types import AddressType
from raftkv_cli.config.value_types import Seconds, Size

_DETAILS = """\
Each task runs in a child process. Each child imports the module, and has one event loop for all its `async def` tasks.
In a child, an embedded Node is a client of the worker's node. The worker renews its lease, so a task may run for hours,
even while it holds the GIL. A cancelled attempt is killed within about a second.

Children never outlive their worker, even if the worker is killed. The programs that a task starts end with the task's
child. That includes programs in a new session, unless they also drop their environment.

The worker claims only the tasks whose names it knows, in the queues that the application's Tasks, decorators and cron
calls name. The log, and `raftkv tasks counts`, `list` and `show`, name a queued task that no running worker serves.
Short tasks are claimed ahead, and given back if they have not started after 0.2 seconds. Giving a task back counts as
neither a failure nor a crash.

With --health, /livez fails only if the worker is stuck. /readyz also fails while the worker starts, drains, cannot
start children or cannot reach the cluster.

The worker waits out any outage, and continues after a restore. The worker exits with the reason if the cluster refuses
it, or if its addresses lead to a cluster that was wiped and created again. Events go to the logger raftkv.worker.
"""


@click.command(epilog=_DETAILS)
@click.argument("app", metavar="MODULE:NAME")
@click.option(
    "--concurrency",
    type=click.IntRange(1, MAX_CONCURRENCY),
    metavar="N",
    help="Number of tasks to run at once, each in its own process.  [default: the CPUs that affinity and cgroup quotas allow]",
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
@click.option("--max-tasks", type=click.IntRange(1), metavar="N", help="Replace a process after it has run N tasks.")
@click.option(
    "--max-memory",
    type=Size(1),
    metavar="SIZE",
    help="Replace a process whose resident memory is above SIZE after a task.",
)
@click.option(
    "--drain-timeout",
    type=Seconds(0),
    metavar="SECONDS",
    help="After SIGTERM, give back the tasks that are still running after this time.  [default: no limit]",
)
@click.option("--health", type=AddressType(), help="Serve the HTTP probes /livez and /readyz at this address.")
@click.option("--verbose", is_flag=True, help="Log every task that is done, not only failures.")
def worker(
    app: str,
    concurrency: int | None,
    lease: float,
    queues: tuple[str, ...],
    max_tasks: int | None,
    max_memory: int | None,
    drain_timeout: float | None,
    health: Address | None,
    verbose: bool,
) -> None:
    """Run the tasks of an application.

    MODULE:NAME is a raftkv.Tasks object, such as app:tasks for the variable `tasks` in app.py. The module is looked for
    in the current directory first. The worker connects to the source of that object.

    SIGTERM or Ctrl-C lets the running tasks finish, and exits with 0. A second signal, or the end of
    --drain-timeout, stops them, gives them back to the queue and exits with 1.
    """
    sys.path.insert(0, os.getcwd())
    signals: list[int] = []
    try:
        supervisor = Worker(
            app,
            concurrency or min(usable_cpus(), MAX_CONCURRENCY),
            lease,
            queues,
            max_tasks=max_tasks,
            max_memory_bytes=max_memory,
            drain_s=math.inf if drain_timeout is None else drain_timeout,
            verbose=verbose,
        )
        _configure_logging()
        _record_signals(signals, supervisor.stop)
        probes = {"/livez": supervisor.not_live, "/readyz": supervisor.not_ready}
        with nullcontext() if health is None else serving_probes(health, probes):
            sys.exit(0 if supervisor.run() else 1)
    except Exception:  # the application may start its node as it is imported, and may wrap the error
        _wait_if_fenced(signals)
        raise


def _configure_logging() -> None:
    logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)  # unless the application has configured logging
    if logging.getLogger("raftkv").level == logging.NOTSET:
        logging.getLogger("raftkv").setLevel(logging.INFO)


def _record_signals(signals: list[int], then: Callable[[], None] = lambda: None) -> None:
    def record(number: int, frame: object) -> None:
        signals.append(number)
        then()

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, record)


def _wait_if_fenced(signals: list[int]) -> None:
    if signals or not (nodes := fenced_nodes()):
        return
    _record_signals(signals)
    _configure_logging()
    from raftkv.tasks.fenced import wait_for_successor  # other workers need not load the backup's modules

    for backup_to, start_s in nodes:
        wait_for_successor(backup_to, start_s, lambda: bool(signals))
