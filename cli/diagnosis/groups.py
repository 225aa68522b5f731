"""Extends `health` and `doctor` to all groups of a sharded cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from raftkv.errors import RaftkvError
from raftkv_cli.diagnosis.checks import Finding
from raftkv_cli.diagnosis.survey import Survey
from raftkv_cli.shards.groups import FoundGroup


def survey_groups(
    groups: list[FoundGroup], servers: str, timeout_s: float, survey: Callable[[str, float], Survey]
) -> dict[str, Survey | str]:
    """Return the survey of each group, or why there is none."""

    def attempt(group: FoundGroup) -> Survey | str:
        try:
            return survey(group.servers(servers), timeout_s)
        except RaftkvError as error:
            return str(error).replace(f"group {group.name} is", "it is")

    with ThreadPoolExecutor() as pool:
        return dict(zip((group.name for group in groups), pool.map(attempt, groups), strict=True))


def shard_findings(groups: list[FoundGroup]) -> Iterator[Finding]:
    """Yield the problems between the groups."""
    views = [group.status.shards for group in groups if group.status is not None and group.status.shards is not None]
    for group in groups:
        if group.status is None:
            advice = "start its nodes; if they are lost, restore its backup and run `raftkv shard resume`"
            yield Finding("error", f"no node of {group.title} answers", advice)
    for view in views:
        if view.suspended:
            yield Finding("error", view.refusal, "start all groups, and run `raftkv shard resume` with a node of each")
        elif view.refusal:
            yield Finding("error", view.refusal, "check that its nodes reach the peer ports of its parent")
        elif view.phase == "cut":
            yield Finding("warning", f"group {view.group} is being split", "follow it with `raftkv shard list`")
    serving = {group.name for group in groups if not group.problem}
    for view in views:
        silent = [other.name for other in view.groups if other.name in serving and other.leader is None]
        if silent and view.group in serving:
            problem = f"group {view.group} does not hear from {', '.join(silent)}"
            yield Finding("warning", problem, "check the network between their peer ports, and their cluster secret")
    for view in views:
        if others := [other.name for other in view.groups if not other.same_users]:
            advice = "compare ACL LIST in these groups, and repeat the missing ACL SETUSER or DELUSER in `raftkv shell`"
            yield Finding("error", f"the users of group {view.group} differ from those of {', '.join(others)}", advice)
            break
