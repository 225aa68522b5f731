"""What `raftkv export` and `raftkv backup export` have in common: their output, and its options."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack, nullcontext
from functools import partial
from typing import Any

import click

from raftkv.admin.transfer.export import write_export
from raftkv.admin.transfer.left_out import unfinished_tasks
from raftkv.admin.transfer.report import counted_keys
from raftkv.admin.transfer.snapshot import Snapshot
from raftkv.backup.full.archive import no_progress
from raftkv.client.url import DATABASES
from raftkv.kv.algorithms.glob import Pattern
from raftkv_cli.data.input_file import STANDARD_STREAM
from raftkv_cli.data.output_file import open_output
from raftkv_cli.output import print_json, print_line
from raftkv_cli.progress import progress_bar

db_option = partial(click.option, "--db", type=click.IntRange(0, DATABASES - 1), metavar="N")


def export_options[Function: Callable[..., Any]](command: Function) -> Function:
    """Add FILE, --format, --replace, --db and --without-tasks."""
    file = click.argument("file", type=click.Path(dir_okay=False, allow_dash=True), default=STANDARD_STREAM)
    form = click.option(
        "--format",
        "form",
        type=click.Choice(["jsonl", "resp"], case_sensitive=False),
        default="jsonl",
        show_default=True,
        help="JSON Lines for `raftkv import`, or commands for `redis-cli --pipe`.",
    )
    replace = click.option("--replace", is_flag=True, help="Overwrite FILE if it exists.")
    db = db_option(help="Export only this database.  [default: all, and the registry]")
    tasks = click.option("--without-tasks", is_flag=True, help="Exit with 0 although unfinished tasks are left out.")
    return file(form(replace(db(tasks(command)))))


def export_to(
    file: str,
    form: str,
    replace: bool,
    db: int | None,
    without_tasks: bool,
    take: Callable[[ExitStack], list[Snapshot]],
    patterns: Sequence[Pattern] = (),
) -> int:
    """Write the keys of the snapshots that `take` returns once `file` is open. Return the number of keys.

    The export is written even if it lacks tasks, because a pipeline may already have emptied the previous one.
    """
    with open_output(file, form, replace) as output, ExitStack() as spools:
        if form == "resp" and output.isatty():
            raise click.UsageError("--format resp is binary; name a FILE, or pipe it into `redis-cli --pipe`")
        snapshots = take(spools)
        lost_tasks = 0 if without_tasks or patterns else unfinished_tasks(snapshots, db)
        show = partial(print_json, one_line=True) if output.isatty() else None
        with nullcontext(no_progress) if output.isatty() else progress_bar("exporting") as progress:
            count, warnings = write_export(output, form, snapshots, db, progress, show, patterns, lost_tasks)
    for warning in warnings:
        print_line(f"warning: {warning}", err=True)
    if file != STANDARD_STREAM:
        print_line(f"exported {counted_keys(count)} to {file}", err=True)
    if lost_tasks:
        raise click.ClickException(
            f"the export has all keys, but lacks unfinished tasks or schedules ({lost_tasks:,}); `raftkv backup create` "
            "copies those, and --without-tasks accepts their loss"
        )
    return count
