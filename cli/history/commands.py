"""`raftkv history`, `raftkv history purge` and `raftkv rewind`."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack, closing, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Final, cast

import click
import msgspec

from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable, Uncertain
from raftkv.history.nodes import fixed_request
from raftkv.history.protocol import (
    COMMAND,
    FileChange,
    Found,
    ListWrites,
    Moment,
    Place,
    PlanRewind,
    PlanUndo,
    Selection,
)
from raftkv.history.selection import Matcher, literal_pattern, select_keys
from raftkv_cli.config.server_option import at_node, server_option
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.hints import connection_options, shell_word
from raftkv_cli.history.fetch import Spool
from raftkv_cli.history.groups import fetch_plans, list_writes
from raftkv_cli.history.identity import identify
from raftkv_cli.history.next_steps import print_next_steps, repeat_commands, resume_command
from raftkv_cli.history.options import MomentType, moment_from, position_option, selection_options
from raftkv_cli.history.plan import carry_out
from raftkv_cli.history.report import Report
from raftkv_cli.history.saved import PlanFiles, Provenance, SavedPlan, open_plan, supersede
from raftkv_cli.output import json_option, print_json, print_line
from raftkv_cli.polling import WaitTimeout, wait_until
from raftkv_cli.progress import interrupt_on_sigterm
from raftkv_cli.queries import ask, cluster_status
from raftkv_cli.shards.groups import find_groups
from raftkv_cli.shards.option import group_option

PURGE_TIMEOUT_S: Final = 600.0


@click.group(invoke_without_command=True)
@click.option("--since", type=MomentType(), default="10m", show_default=True, help="List the writes after this moment.")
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
    server: str,
    as_json: bool,
) -> None:
    """List recent writes, newest last: position, time, database, command and keys.

    A moment is a time (14:32:05, 2026-03-01 14:32 +01:00), an age (10m) or a position (1042.3). A time without a zone
    is local. The commands of a transaction or script share a position. With --json, each write is one line.
    Each group of a sharded cluster has its own list and its own positions.
    """
    if click.get_current_context().invoked_subcommand:
        if _given_options():
            raise click.UsageError("purge deletes all history; write its options after it")
        return
    list_writes(server, group, ListWrites(since, select_keys(server, map(os.fsencode, patterns), db), values), as_json)


def _given_options() -> bool:
    context = click.get_current_context()
    return any(context.get_parameter_source(name) is click.ParameterSource.COMMANDLINE for name in context.params)


@history.command()
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@server_option
@json_option
def purge(yes: bool, server: str, as_json: bool) -> None:
    """Delete the history of every node, and the deleted data in it.

    No earlier moment can be rebuilt afterwards. Backups are not affected. The exit code is 1 if a node was not purged.
    """
    status = cluster_status(server)
    if not yes:
        click.confirm(f"Delete the history of all nodes of {status.cluster}?", abort=True, err=True)
    nodes, problems = {node.name: node for node in status.nodes}, {}
    if groups := find_groups(server, status):
        nodes = {f"{group.name}/{node.name}": node for group in groups if group.status for node in group.status.nodes}
        problems = {group.name: group.problem for group in groups if group.status is None}
    for name, node in nodes.items():
        try:
            if node.client is None:
                raise InvalidRequest("it is unreachable")
            _purge(at_node(server, node.client))
        except (RaftkvError, WaitTimeout) as error:
            problems[name] = str(error)
    purged = [name for name in nodes if name not in problems]
    if as_json:
        print_json({"purged": purged, "failed": problems})
    else:
        print_line(f"purged the history of {', '.join(purged) or 'no node'}")
        for name, problem in problems.items():
            print_line(f"{name} was not purged: {problem}", err=True)
    sys.exit(1 if problems else 0)


def _purge(node: str) -> None:
    ask(node, COMMAND.decode(), "PURGE")

    def is_done() -> bool:
        report = msgspec.json.decode(cast("bytes", ask(node, "RAFTKV.STATUS")), type=ClusterStatus).report
        if report is None or report.history is None or report.history.purging:
            return False
        if report.history.purged_index == 0:
            raise Unavailable(f"{report.history.purge_problem or 'it has restarted meanwhile'}; purge again")
        return True

    wait_until("the purge to end", is_done, PURGE_TIMEOUT_S)


@click.command()
@position_option("--undo", "Reverse the write at POSITION, and leave alone what has been written since.")
@click.option("--to", type=MomentType(), help="Go back to this moment: a time, an age or a position.")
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
    server: str,
    as_json: bool,
) -> None:
    """Undo one write, or put keys and files back as they were at a recent moment.

    See `raftkv history` for moments and positions. Keys and elements that were added later stay, and so do those that
    change during the rewind. The exit code is 4 if anything selected is not back. The old values are written as any
    client writes, so a rewind can be undone. Complete an interrupted one with --resume. Leases, locks, the registry,
    tasks, users and the journals of machines do not go back.
    """
    moment, selection = moment_from(to, before), select_keys(server, map(os.fsencode, patterns), db)
    if resume is not None:
        if moment or undo or patterns or db is not None or delete_new or replace or group:
            raise click.UsageError("the file of --resume already has the moment and the keys; give only --yes")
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
    _rewind(source, server, group, yes=yes, other_cluster=other_cluster, as_json=as_json)


def _rewind(
    source: Path | PlanRewind, server: str, group: str | None, *, yes: bool, other_cluster: bool, as_json: bool
) -> None:
    """Show or carry out a saved plan, or the plan for a request."""
    with ExitStack() as stack:
        plan: Spool
        if isinstance(source, Path):
            plan = saved = stack.enter_context(open_plan(source, writable=yes))
            request = saved.provenance.request if saved.provenance else None
            if yes:
                _check_fsspec(saved)
                _check_cluster(saved, server, other_cluster)
        else:
            request = source
            if yes:
                plan = _fetch_and_save(stack, server, group, source)
            else:
                plan = stack.enter_context(fetch_plans(server, group, source))
            if source.replace:  # after the fetch, so that it does not delay the moment that an age names
                _warn_of_unescaped_keys(server, group, source)
        report = stack.enter_context(closing(Report(plan, applied=yes, as_json=as_json)))
        failure = _carry_out(plan, server, report, resumed=isinstance(source, Path))
        report.print(request.moment if isinstance(request, PlanUndo) else None)
    if isinstance(plan, SavedPlan):
        commands = [resume_command(plan.path, other_cluster=other_cluster)]
    else:
        commands = repeat_commands(cast("PlanRewind", source), report.moments)
    if not as_json:
        print_next_steps(report, request, commands, is_partial=failure is not None or isinstance(source, Path))
    if failure:
        raise _incomplete(failure, commands) from failure
    sys.exit(4 if yes and not report.is_complete else 0)


def _incomplete(failure: BaseException, commands: list[str]) -> Uncertain:
    reason = str(failure) or "it was interrupted"
    quoted = " and ".join(f"`{command}`" for command in commands)
    return Uncertain(f"the rewind is incomplete ({reason}); finish it with {quoted}")


def _check_fsspec(plan: Spool) -> None:
    if find_spec("fsspec") is None and any(isinstance(item, FileChange) for item in plan):
        raise InvalidRequest("putting back files needs fsspec: install raftkv[fs], or select other keys with --key")


def _warn_of_unescaped_keys(server: str, group: str | None, request: PlanRewind) -> None:
    """Warn of a pattern such as ``cart[7]``, which selects ``cart7``, if a key of its own name could go back."""
    matcher = Matcher(Selection(request.selection.patterns))
    for name in request.selection.patterns:
        if not matcher.covers(0, name) and _could_go_back(server, group, request, name):
            escaped = shell_word(os.fsdecode(literal_pattern(name)))
            print_line(
                f"warning: {os.fsdecode(name)} is a key, but as a pattern it selects only other keys; "
                f"write --key {escaped} for that key",
                err=True,
            )


def _could_go_back(server: str, group: str | None, request: PlanRewind, key: bytes) -> bool:
    with suppress(RaftkvError):  # an undo fails if its write has not changed the key
        selection = Selection((literal_pattern(key),), request.selection.database)
        preview = msgspec.structs.replace(request, selection=selection, content=False)
        with fetch_plans(server, group, preview) as plan:
            return not all(isinstance(item, Found) for item in plan)
    return False


def _check_cluster(plan: SavedPlan, server: str, other_cluster: bool) -> None:
    """Refuse the plan of another cluster unless `other_cluster`, and warn if its marks may not fit the data."""
    if plan.provenance is None:
        print_line("warning: this plan is from an earlier release, so its cluster cannot be checked", err=True)
        return
    planned = plan.provenance.cluster
    try:
        found = identify(server)
    except RaftkvError as error:
        raise _incomplete(error, [resume_command(plan.path, other_cluster=other_cluster)]) from error
    is_same = found.is_same_cluster(planned)
    if not (is_same or other_cluster):
        raise InvalidRequest(
            f"nothing was changed: the plan belongs to another cluster, which was reached with "
            f"{plan.provenance.connection}. If this one was restored from its backup, add --other-cluster"
        )
    if not is_same or found.is_restored_since(planned):
        print_line(
            "warning: finished steps are not repeated, so a restored cluster lacks those made after its backup",
            err=True,
        )


def _fetch_and_save(stack: ExitStack, server: str, group: str | None, request: PlanRewind) -> Spool:
    """Return the plan in a file for --resume, which replaces those of earlier runs; or unsaved if that fails."""
    request_now = fixed_request(request)
    find_groups(server)  # fails at once if no node answers, where `identify` would wait
    files = PlanFiles(stack, server, group, Provenance(request, identify(server), connection_options()))
    try:
        plan = stack.enter_context(fetch_plans(server, group, request_now()))
    except Unavailable as error:  # an earlier run may have pushed the moment out of every history
        if files.earlier:
            command = resume_command(files.earlier[0].path)
            raise Unavailable(f"{error}. Finish the interrupted run with: {command}") from error
        raise
    _check_fsspec(plan)
    if saved := files.save(plan):
        print_line(f"if this is interrupted, finish it with: {resume_command(saved.path)}", err=True)
    else:
        print_line(f"warning: this rewind cannot be resumed, because its plan was not saved: {files.problem}", err=True)
    for earlier in files.earlier:
        if supersede(earlier, plan):
            command = resume_command(earlier.path)
            print_line(f"this run does not complete an earlier one; finish that with: {command}", err=True)
        else:
            earlier.path.unlink(missing_ok=True)
    return saved or plan


def _carry_out(plan: Spool, server: str, report: Report, *, resumed: bool) -> BaseException | None:
    """Return what stopped the rewind. If nothing did, its file is deleted."""
    saved = plan if report.applied and isinstance(plan, SavedPlan) else None
    if saved:
        report.begin = saved.begin
        report.was_begun = saved.was_begun
        report.finish = saved.finish
    try:
        with interrupt_on_sigterm():
            carry_out(plan, server, report, resumed=resumed)
    except (RaftkvError, KeyboardInterrupt) as error:
        if not report.applied:
            raise
        return error
    if saved:
        saved.path.unlink(missing_ok=True)
    return None
