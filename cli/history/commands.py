"""`raftkv history`, `raftkv history purge` and `raftkv rewind`."""

import os
import sys
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import cast

import click

from raftkv.admin.cluster import Admin
from raftkv.admin.effects import note_change
from raftkv.admin.history.fetch import Spool
from raftkv.admin.history.groups import fetch_plans, list_writes
from raftkv.admin.history.plan import carry_out
from raftkv.admin.history.preparation import (
    check_cluster,
    check_fsspec,
    could_go_back,
    fetch_and_save,
    incomplete_error,
    resume_command,
)
from raftkv.admin.history.purge import purge_history
from raftkv.admin.history.saved import SavedPlan, open_plan
from raftkv.backup.history.protocol import (
    ListWrites,
    Moment,
    Place,
    PlanRewind,
    PlanUndo,
    Selection,
)
from raftkv.backup.history.selection import Matcher, literal_pattern, select_keys
from raftkv.errors import RaftkvError
from raftkv_cli.config.server_option import server_option
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.hints import shell_word
from raftkv_cli.history import details
from raftkv_cli.history.listing import print_writes
from raftkv_cli.history.next_steps import print_next_steps, repeat_commands
from raftkv_cli.history.options import MomentType, moment_from, position_option, selection_options
from raftkv_cli.history.report import Report
from raftkv_cli.output import json_option, print_json, print_line
from raftkv_cli.shards.option import group_option


@click.group(invoke_without_command=True, epilog=details.HISTORY)
@click.option("--since", type=MomentType(), default="10m", show_default=True, help="List the writes after this time.")
@selection_options
@click.option("--values", is_flag=True, help="Also show the arguments of commands on keys, which hold their values.")
@group_option("all")
@server_option
@json_option
def history(
    since: Moment,
    patterns: tuple[str, ...],
    db: int | None,
    values: bool,
    group: str | None,
    admin: Admin,
    as_json: bool,
) -> None:
    """List recent writes, newest last: position, time, database, command and keys.

    MOMENT is a time (14:32:05, 2026-03-01 14:32 +01:00), an age (10m) or a position (1042.3). A time without a zone
    is local. The commands of a transaction or script share a position. With --json, each write is one line.
    Each group of a sharded cluster has its own list and its own positions.
    """
    if click.get_current_context().invoked_subcommand:
        if _given_options():
            raise click.UsageError("purge deletes all history; write its options after it")
        return
    request = ListWrites(since, select_keys(admin.servers, map(os.fsencode, patterns), db), values)
    list_writes(admin, group, request, partial(print_writes, as_json=as_json))


def _given_options() -> bool:
    context = click.get_current_context()
    return any(context.get_parameter_source(name) is click.ParameterSource.COMMANDLINE for name in context.params)


@history.command(epilog=details.PURGE)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@server_option
@json_option
def purge(yes: bool, admin: Admin, as_json: bool) -> None:
    """Delete the history of every node, and the deleted data in it.

    It also drops the changes that are kept for watches, the replies that are kept for retries, and the past calls of
    machines. No earlier state can be rebuilt afterwards. Backups are not affected, and a continuous backup holds every
    value that was written. The exit code is 1 if a node was not purged, or past values are left. Instances that the
    setting voters has replaced are only named, because their disks cannot be reached.
    """
    status = admin.status()
    if not yes:
        click.confirm(f"Delete the history of all nodes of {status.cluster}?", abort=True, err=True)
    result = purge_history(admin, status)
    if as_json:
        print_json(result)
    else:
        print_line(f"purged the history of {', '.join(result.purged) or 'no node'}")
        for name, problem in result.failed.items():
            print_line(f"{name} was not purged: {problem}", err=True)
        for what in result.left:
            print_line(f"not erased: {what}", err=True)
    if result.replaced:
        print_line(
            f"warning: the disks of the stopped learners {', '.join(result.replaced)} were not reached, and may still "
            "hold the deleted data; delete those disks, or purge again if such a node returns",
            err=True,
        )
    if status.report is not None and status.report.backup_log is not None:
        print_line(
            "warning: the continuous backup still holds the deleted data, until retention has deleted all full backups "
            "from before now",
            err=True,
        )
    sys.exit(1 if result.failed or result.left else 0)


@click.command(epilog=details.REWIND)
@position_option("--undo", "Reverse the write at POSITION, and leave alone what has been written since.")
@click.option("--to", type=MomentType(), help="Go back to this point: a time, an age or a position.")
@position_option("--before", "Go back to just before the write at POSITION.")
@selection_options
@click.option("--delete-new", is_flag=True, help="Also delete the selected keys and elements that did not exist then.")
@click.option(
    "--replace", is_flag=True, help="Replace each key atomically as a whole, and lose all later writes to it."
)
@click.option(
    "--resume",
    type=UserPath(exists=True, dir_okay=False),
    help="Complete an interrupted rewind from the file that it named, and delete the file.",
)
@click.option(
    "--other-cluster",
    is_flag=True,
    help="With --resume, accept the plan of another cluster, as after `backup restore --new-cluster`.",
)
@click.option("--yes", is_flag=True, help="Make the changes. Without it, they are only shown.")
@group_option("all; a position needs one")
@server_option
@json_option
def rewind(
    undo: Place | None,
    to: Moment | None,
    before: Place | None,
    patterns: tuple[str, ...],
    db: int | None,
    delete_new: bool,
    replace: bool,
    resume: Path | None,
    other_cluster: bool,
    yes: bool,
    group: str | None,
    admin: Admin,
    as_json: bool,
) -> None:
    """Undo one write, or put keys and files back as they were at a recent point in time.

    See `raftkv history` for times and positions. Keys and elements that were added later stay, and so do those that
    change during the rewind. The exit code is 4 if anything selected is not back. The old values are written as any
    client writes, so a rewind can be undone. Complete an interrupted one with --resume. Leases, locks, the registry,
    tasks, users and the journals of machines do not go back.
    """
    moment, selection = moment_from(to, before), select_keys(admin.servers, map(os.fsencode, patterns), db)
    if resume is not None:
        if moment or undo or patterns or db is not None or delete_new or replace or group:
            raise click.UsageError("the file of --resume already has the time and the keys; give only --yes")
        source: Path | PlanRewind = resume
    elif other_cluster:
        raise click.UsageError("--other-cluster needs --resume FILE")
    elif undo and not moment:
        if delete_new:
            raise click.UsageError("--undo leaves later writes alone; use --delete-new with --before POSITION")
        source = PlanUndo(undo, selection, content=yes, replace=replace)
    elif moment and not undo:
        source = PlanRewind(moment, selection, delete_new, content=yes, replace=replace)
    else:
        raise click.UsageError("give one of --undo POSITION, --to MOMENT and --before POSITION, such as --undo 1042.3")
    _rewind(source, admin, group, yes=yes, other_cluster=other_cluster, as_json=as_json)


def _rewind(
    source: Path | PlanRewind, admin: Admin, group: str | None, *, yes: bool, other_cluster: bool, as_json: bool
) -> None:
    """Show or carry out a saved plan, or the plan for a request."""
    with ExitStack() as stack:
        plan: Spool
        if isinstance(source, Path):
            plan = saved = stack.enter_context(open_plan(source, writable=yes))
            request = saved.provenance.request if saved.provenance else None
            if yes:
                check_fsspec(saved)
                check_cluster(saved, admin, other_cluster)
        else:
            request = source
            if yes:
                plan = fetch_and_save(stack, admin, group, source)
            else:
                plan = stack.enter_context(fetch_plans(admin, group, source))
            if source.replace:  # after the fetch, so that it does not delay the moment that an age names
                _warn_of_unescaped_keys(admin, group, source)
        report = stack.enter_context(closing(Report(plan, applied=yes, as_json=as_json)))
        failure = _carry_out(plan, admin, report, resumed=isinstance(source, Path))
        report.print(request.moment if isinstance(request, PlanUndo) else None)
    if isinstance(plan, SavedPlan):
        commands = [resume_command(admin.reporter, plan.path, other_cluster=other_cluster)]
    else:
        commands = repeat_commands(admin.reporter, cast("PlanRewind", source), report.moments)
    if not as_json:
        print_next_steps(
            admin.reporter, report, request, commands, is_partial=failure is not None or isinstance(source, Path)
        )
    if failure:
        raise incomplete_error(failure, commands) from failure
    sys.exit(4 if yes and not report.is_complete else 0)


def _warn_of_unescaped_keys(admin: Admin, group: str | None, request: PlanRewind) -> None:
    """Warn of a pattern such as ``cart[7]``, which selects ``cart7``, if a key of its own name could go back."""
    matcher = Matcher(Selection(request.selection.patterns))
    for name in request.selection.patterns:
        if not matcher.covers(0, name) and could_go_back(admin, group, request, name):
            escaped = shell_word(os.fsdecode(literal_pattern(name)))
            print_line(
                f"warning: {os.fsdecode(name)} is a key, but as a pattern it selects only other keys; "
                f"write --key {escaped} for that key",
                err=True,
            )


def _carry_out(plan: Spool, admin: Admin, report: Report, *, resumed: bool) -> BaseException | None:
    """Return what stopped the rewind. If nothing did, its file is deleted."""
    try:
        carry_out(plan, admin, report, resumed=resumed)
    except (RaftkvError, KeyboardInterrupt) as error:
        if not report.applied:
            raise
        return error
    if report.applied:
        note_change()
    if report.saved:
        report.saved.path.unlink(missing_ok=True)
    return None
