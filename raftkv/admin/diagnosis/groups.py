"""Extends `health` and `doctor` to all groups of a sharded cluster."""

import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from raftkv.admin.cluster import Admin
from raftkv.admin.diagnosis.checks import Finding, backup_problem
from raftkv.admin.diagnosis.survey import Survey, in_threads
from raftkv.admin.reporter import Hint, Reporter
from raftkv.admin.shards.groups import FoundGroup, at_group, find_groups
from raftkv.codec.status import ClusterStatus, ShardStatus
from raftkv.errors import RaftkvError

_SETTLE_S: Final = 2.0


def survey_groups(
    groups: list[FoundGroup], admin: Admin, timeout_s: float, survey: Callable[[Admin, float], Survey]
) -> dict[str, Survey | str]:
    """Return the survey of each group, or why there is none."""

    def attempt(group: FoundGroup) -> Survey | str:
        try:
            return survey(at_group(admin, group), timeout_s)
        except RaftkvError as error:
            return str(error).replace(f"group {group.name} is", "it is")

    with in_threads(attempt, groups) as surveys:
        return dict(zip((group.name for group in groups), surveys, strict=True))


def shard_findings(groups: list[FoundGroup], reporter: Reporter) -> Iterator[Finding]:
    """Yield the problems between the groups."""
    views = [group.status.shards for group in groups if group.status is not None and group.status.shards is not None]
    for group in groups:
        if group.status is None:
            advice = (
                f"start its nodes. If they have moved, run `{reporter.hint(Hint.SHARD_RESUME)}` with a node of "
                "each group. If they are lost, first restore its backup, or see `raftkv shard recreate --help`"
            )
            yield Finding("error", f"no node of {group.title} answers", advice)
    for view in views:
        if view.suspended:
            yield Finding(
                "error",
                view.refusal,
                f"start all groups, and run `{reporter.hint(Hint.SHARD_RESUME)}` with a node of each",
            )
        elif view.refusal:
            yield Finding("error", view.refusal, "check that its nodes reach the peer ports of its parent")
        elif view.phase == "cut":
            yield Finding(
                "warning", f"group {view.group} is being split", f"follow it with `{reporter.hint(Hint.SHARD_LIST)}`"
            )
    yield from cluster_errors(groups, reporter)
    yield from _without_continuous_backup(groups)


def library_findings(groups: list[FoundGroup], admin: Admin, timeout_s: float) -> Iterator[Finding]:
    """Yield a warning if the groups have different libraries. Equal libraries have equal dumps."""
    dumps = {}
    for group in groups if len(groups) > 1 else ():
        if not group.problem:
            with suppress(RaftkvError):  # the group has no functions yet, or the user may not read them
                dumps[group.name] = at_group(admin, group).ask("FUNCTION", "DUMP", timeout_s=timeout_s)
    first = next(iter(dumps), "")
    if others := ", ".join(name for name, dump in dumps.items() if dump != dumps[first]):
        shell = admin.reporter.hint(Hint.SHELL)
        advice = f"compare FUNCTION LIST in these groups, and repeat FUNCTION LOAD REPLACE or DELETE in `{shell}`"
        yield Finding("warning", f"the function libraries of group {first} differ from those of {others}", advice)


def cluster_errors(groups: list[FoundGroup], reporter: Reporter) -> Iterator[Finding]:
    """Yield what is wrong with the cluster as a whole, although each of these groups serves."""
    serving = {group.name: group.status for group in groups if not group.problem and group.status is not None}
    views = [status.shards for status in serving.values() if status.shards is not None]
    for view in views:
        if silent := [other.name for other in view.groups if other.name in serving and other.leader is None]:
            advice = (
                "check the network between their peer ports, and that they have one cluster secret and CA; if their "
                f"addresses have changed, run `{reporter.hint(Hint.SHARD_RESUME)}` with a node of each group"
            )
            yield Finding("error", f"group {view.group} does not hear from {', '.join(silent)}", advice)
    yield from _disagreements(views, reporter)
    lacks = {name: _lack_of_backups(status) for name, status in serving.items()}
    if any(lack == "" for lack in lacks.values()):
        for group in groups:
            if lack := lacks.get(group.name):
                advice = "give its nodes the other groups' backup settings, and look for backup_failed in their logs"
                yield Finding("error", f"{group.title} has no fresh backup, unlike other groups: {lack}", advice)


def _without_continuous_backup(groups: list[FoundGroup]) -> Iterator[Finding]:
    reports = {group.name: group.status.report for group in groups if group.status and group.status.report}
    if any(report.backup_log for report in reports.values()):
        for name, report in reports.items():
            if report.backup_interval_ms and report.backup_log is None:
                problem = f"group {name} has no continuous backup, unlike other groups"
                yield Finding("warning", problem, "set --backup-log-ms on all its nodes")


def _disagreements(views: list[ShardStatus], reporter: Reporter) -> Iterator[Finding]:
    for view in views:
        if others := [other.name for other in view.groups if not other.same_users]:
            shell = reporter.hint(Hint.SHELL)
            advice = f"compare ACL LIST in these groups, and repeat the missing ACL SETUSER or DELUSER in `{shell}`"
            yield Finding("error", f"the users of group {view.group} differ from those of {', '.join(others)}", advice)
            break
    pairs = {name: (view.group, one.name) for view in views[::-1] for one in view.groups for name in one.other_settings}
    for name, pair in pairs.items():
        yield Finding("error", f"{name} differs between the groups {' and '.join(pair)}", "use one value in all groups")


def _lack_of_backups(status: ClusterStatus) -> str | None:
    """Return why a group has no fresh scheduled backup; empty if it has one or is making its first; None if unknown."""
    if (report := status.report) is None or report.name != status.leader:
        return None
    if not report.backup_interval_ms:
        return f"its leader {report.name} has no backup_to"
    return backup_problem([report], time.time())


def settled(groups: list[FoundGroup], admin: Admin, timeout_s: float) -> list[FoundGroup]:
    """Return `groups`, or a later view if they show errors. A new leader needs a moment to hear from the others."""
    deadline = time.monotonic() + _SETTLE_S
    while any(cluster_errors(groups, admin.reporter)) and time.monotonic() < deadline:
        time.sleep(_SETTLE_S / 4)
        with suppress(RaftkvError):
            groups = find_groups(admin, timeout_s=timeout_s) or groups
    return groups
