"""The command lines that carry out, finish or undo a rewind. They name a position, never an age or a local time."""

import os
from typing import Final

from msgspec.structs import replace

from raftkv.admin.reporter import Hint, Reporter
from raftkv.backup.history.protocol import Found, KeyChange, Place, PlanRewind, PlanUndo, Selection
from raftkv.backup.history.selection import literal_pattern
from raftkv_cli.history.report import Report
from raftkv_cli.output import print_line

_MAX_KEY_BYTES: Final = 16 << 10


def repeat_commands(reporter: Reporter, request: PlanRewind, moments: list[Found]) -> list[str]:
    """Return the commands that carry out `request` at the `moments` that it has found, one for each group."""
    return [f"{_command(reporter, request, found)} --yes" for found in moments]


def print_next_steps(
    reporter: Reporter, report: Report, request: PlanRewind | None, commands: list[str], *, is_partial: bool
) -> None:
    """Print what the user can do after `report`. `commands` carry out its plan. An old file has no `request`.

    The report of an interrupted or resumed rewind `is_partial`: it may lack keys that were changed.
    """
    if request is not None and len(report.moments) == 1:
        _print_replacements(reporter, report, request)
    if not report.has_changes:
        return
    if report.applied:
        _print_reversal(reporter, report.moments, [] if is_partial else report.changed_keys())
        return
    if report.found.replace:
        print_line("--replace also deletes what is written to these keys until they are back")
    print_line("nothing was changed; to repeat with --yes for the same point in time, run:")
    for command in commands:
        print_line(f"  {command}")


def _print_replacements(reporter: Reporter, report: Report, request: PlanRewind) -> None:
    examples = [change for change in report.replaceable if _is_argument(change.key)]
    if examples:
        print_line("to see what --replace would do to one key, run for example:", err=True)
    for change in examples:
        selection = Selection((literal_pattern(change.key),), change.database)
        print_line(
            f"  {_command(reporter, replace(request, selection=selection, replace=True), report.found)}", err=True
        )


def _is_argument(key: bytes) -> bool:
    return b"\0" not in key and len(key) <= _MAX_KEY_BYTES


def _print_reversal(reporter: Reporter, moments: list[Found], changes: list[KeyChange]) -> None:
    """Name each changed key, because the rewind's own selection also covers keys that only others have written."""
    for found in moments:
        group = f" --group {found.group}" if found.group else ""
        print_line(f"to undo this, rewind the same keys with --to {found.present} --delete-new{group}")
    if not changes or not all(_is_argument(change.key) for change in changes):
        print_line("select them with --key and --db: every selected key loses its later writes", err=True)
        return
    patterns: dict[int, list[bytes]] = {}
    for change in changes:
        patterns.setdefault(change.database, []).append(literal_pattern(change.key))
    print_line("those keys then lose their later writes; to see the plan, run:", err=True)
    for found in moments:
        before = Place(found.present)
        for database, keys in patterns.items():
            reversal = PlanRewind(before, Selection(tuple(keys), database), delete_new=True)
            print_line(f"  {_command(reporter, reversal, replace(found, place=before))}", err=True)


def _command(reporter: Reporter, request: PlanRewind, found: Found) -> str:
    words = ["--undo", str(request.moment)] if isinstance(request, PlanUndo) else ["--to", str(found.place)]
    for pattern in map(os.fsdecode, request.selection.patterns):
        words += [f"--key={pattern}"] if pattern.startswith("-") else ["--key", pattern]
    if request.selection.database is not None:
        words += ["--db", str(request.selection.database)]
    if request.delete_new:
        words.append("--delete-new")
    if request.replace:
        words.append("--replace")
    return reporter.hint(Hint.REWIND, *words, group=found.group or None)
