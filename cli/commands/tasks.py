"""`raftkv tasks`: lists, shows, retries, cancels and purges the tasks in a cluster."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from typing import Any, get_args

import click
import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.effects import note_change
from raftkv.client.source import Resolver
from raftkv.errors import RaftkvError, Refused, ReplyError, UnknownTask
from raftkv.support.text.terminal import printable
from raftkv.tasks import Tasks
from raftkv.tasks.backlog import read_backlog
from raftkv.tasks.handle import State
from raftkv_cli.commands.keys import NegativeResult
from raftkv_cli.config.server_option import (
    database_option,
    open_client,
    read_only_option,
    server_option,
    timeout_option,
)
from raftkv_cli.output import json_option, print_json, print_line, print_table, write_result


@click.group()
def tasks() -> None:
    """Inspect, retry, cancel and purge the tasks of one database.

    A command that takes an ID exits with 4 if there is no such task, or if its state does not allow the change.
    """


@contextmanager
def _open(admin: Admin, timeout: float | None, *, in_steps: bool = False) -> Iterator[Tasks]:
    """If the block changes tasks `in_steps`, a cluster that fails in the middle may have applied some of them."""
    with open_client(admin, timeout) as client:
        if in_steps:
            with suppress(ReplyError):  # the block gets its own refusal
                client.ping()
        try:
            yield Tasks(client)
        except Refused:
            if in_steps:
                note_change()
            raise
        except UnknownTask as error:
            raise NegativeResult(str(error)) from error


def _warn_of_unserved(app: Tasks, queue: str | None = None, name: str | None = None) -> None:
    """Name the queued tasks that no worker serves, of `queue` and with `name` if those are given."""
    with suppress(RaftkvError):  # a user without the permission
        for one in read_backlog(Resolver(app.source, "Tasks").client(), [queue] if queue else []):
            if not one.served and name in (None, one.name):
                print_line(
                    f"warning: no worker serves {one.name} in the queue {one.queue} ({one.calls} queued)", err=True
                )


def _shown(value: object) -> object:
    return value.astimezone().isoformat(" ", "seconds") if isinstance(value, datetime) else value


@tasks.command(name="list")
@click.option("--state", type=click.Choice(get_args(State)), help="List only tasks in this state.")
@click.option("--queue", metavar="NAME", help="List only tasks of this queue.")
@click.option("--name", metavar="NAME", help="List only calls of this task.")
@click.option("--limit", type=click.IntRange(1), default=100, show_default=True, metavar="N", help="List at most N.")
@click.option("--after", default="", metavar="ID", help="Start after this id, to get the next page.")
@json_option
@read_only_option
@server_option
@database_option
@timeout_option
def list_tasks(as_json: bool, admin: Admin, timeout: float | None, limit: int, **filters: Any) -> None:
    """List tasks in the order of their ids, which for generated ids is oldest first."""
    with _open(admin, timeout) as app:
        found = app.list(limit=limit + 1, **filters)
        if filters["state"] in (None, "queued"):
            _warn_of_unserved(app, filters["queue"], filters["name"])
    if as_json:
        print_json(found[:limit])
    else:
        columns = ("id", "name", "queue", "state", "attempts", "changed")
        print_table(columns, ([_shown(getattr(task, column)) for column in columns] for task in found[:limit]))
    if len(found) > limit:
        print_line(f"there are more: continue with --after {found[limit - 1].id}", err=True)


@tasks.command()
@json_option
@read_only_option
@server_option
@database_option
@timeout_option
def counts(as_json: bool, admin: Admin, timeout: float | None) -> None:
    """Count the tasks of each queue by state."""
    with _open(admin, timeout) as app:
        found = app.counts()
        _warn_of_unserved(app)
    if as_json:
        print_json(found)
    else:
        print_table(("queue", *get_args(State)), ([queue, *row.values()] for queue, row in found.items()))


@tasks.command()
@click.argument("task_id", metavar="ID")
@json_option
@read_only_option
@server_option
@database_option
@timeout_option
def show(task_id: str, as_json: bool, admin: Admin, timeout: float | None) -> None:
    """Show a task with its arguments, and its result or last error."""
    with _open(admin, timeout) as app:
        task = app.get(task_id).info()
        if task.state == "queued":
            _warn_of_unserved(app, task.queue, task.name)
    fields = msgspec.structs.asdict(task)
    if as_json:
        try:
            print_json(fields)
        except TypeError:  # MessagePack has keys and extension types that JSON lacks
            print_json({**fields, "arguments": repr(task.arguments), "result": repr(task.result)})
        return
    fields["result"] = repr(task.result) if task.state == "done" else None
    fields["waiting_for"] = f"{task.waiting_for} of its parents" if task.waiting_for else None
    labels = {"due": "due" if task.state == "scheduled" else "kept until", "waiting_for": "waits for"}
    for name, value in fields.items():
        if value is not None:
            click.echo(
                printable(f"{labels.get(name, name) + ':':<12}{_shown(value)}", keep="\n" if name == "error" else "")
            )


@tasks.command()
@click.argument("task_id", metavar="[ID]", required=False)
@click.option("--all", "every", is_flag=True, help="Retry every failed task, and print their number.")
@click.option("--queue", metavar="NAME", help="With --all: only tasks of this queue.")
@click.option("--name", metavar="NAME", help="With --all: only calls of this task.")
@server_option
@database_option
@timeout_option
def retry(task_id: str | None, every: bool, admin: Admin, timeout: float | None, **filters: str | None) -> None:
    """Queue a failed, cancelled or scheduled task now, with all its retries.

    A task with parents may instead wait for them or fail again. The command prints which.
    """
    if every == (task_id is not None):
        raise click.UsageError("give either an ID or --all")
    if not every and any(value is not None for value in filters.values()):
        raise click.UsageError("--queue and --name need --all")
    with _open(admin, timeout, in_steps=True) as app:
        if task_id is None:
            write_result(b"%d\n" % app.retry_all(**filters))
            return
        task = app.get(task_id)
        retried, info = task.retry(), task.info()
    if not retried:
        if info.waiting_for:
            raise NegativeResult(f"the task waits for {info.waiting_for} of its parents")
        raise NegativeResult(f"the task is {info.state}, not failed, cancelled or scheduled")
    if info.state == "failed" and not info.failures + info.crashes:
        raise NegativeResult(f"the task has failed again: {info.error}")
    write_result(b"scheduled\n" if info.waiting_for else b"queued\n")


@tasks.command()
@click.argument("task_id", metavar="ID")
@server_option
@database_option
@timeout_option
def cancel(task_id: str, admin: Admin, timeout: float | None) -> None:
    """Cancel a task. If it is running, it is stopped and commits nothing."""
    with _open(admin, timeout) as app:
        task = app.get(task_id)
        if not task.cancel():
            raise NegativeResult(f"the task has already finished: it is {task.info().state}")
    write_result(b"cancelled\n")


@tasks.command()
@click.option(
    "--state",
    type=click.Choice([state for state in get_args(State) if state != "running"]),
    required=True,
    help="Delete the tasks in this state.",
)
@click.option("--queue", metavar="NAME", help="Delete only tasks of this queue.")
@click.option("--name", metavar="NAME", help="Delete only calls of this task.")
@server_option
@database_option
@timeout_option
def purge(state: State, admin: Admin, timeout: float | None, **filters: str | None) -> None:
    """Delete tasks with their arguments and results, and print their number. This cannot be undone.

    Schedules are deleted only with --name raftkv.schedule.
    """
    with _open(admin, timeout, in_steps=True) as app:
        write_result(b"%d\n" % app.purge(state, **filters))
