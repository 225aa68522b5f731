"""`raftkv autopilot`: show, pause and resume the leader's automatic actions."""

import time
from datetime import timedelta

import click
from msgspec import Struct

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.choice import group_leader_status
from raftkv.client.direct import Unreachable
from raftkv.codec.status import ClusterStatus, Done, Step
from raftkv.errors import ReplyError, Unavailable
from raftkv_cli.commands import details
from raftkv_cli.commands.member import run_change
from raftkv_cli.config.server_option import server_option
from raftkv_cli.output import json_option, print_json, print_table
from raftkv_cli.shards.option import one_group_option


class Report(Struct, frozen=True):
    """The output of `raftkv autopilot status`.

    `last` is the latest action of any reachable node, `last_by` that node.
    """

    leader: str
    paused: bool
    steps: list[Step]
    last: Done | None
    last_by: str | None


@click.group(epilog=details.AUTOPILOT)
def autopilot() -> None:
    """Show, pause or resume the autopilot.

    The autopilot runs on the leader. It removes members that have been unreachable for a long time, and transfers
    leadership to a better-suited node.
    """


@autopilot.command()
@server_option
@one_group_option
@json_option
def status(admin: Admin, group: str | None, as_json: bool) -> None:
    """Show the autopilot's planned actions and its last action.

    DUE IN is the time until the action is taken if nothing changes. A dash means that the action is blocked, and REASON
    says why. No action is taken while the autopilot is paused.
    """
    report = _report(group_leader_status(admin, group), admin)
    if as_json:
        print_json(report)
        return
    click.echo(f"the autopilot is {'paused' if report.paused else 'on'}; the leader is {report.leader}")
    if report.steps:
        print_table(
            ("action", "node", "due in", "reason"),
            [(step.action, step.node, _time(step.in_ms), step.reason) for step in report.steps],
        )
    if report.last is not None:
        ago = _time(round(time.time() * 1000) - report.last.wall_ms)
        click.echo(
            f"last action, {ago} ago by {report.last_by}: {report.last.action} {report.last.node}; {report.last.reason}"
        )


@autopilot.command()
@server_option
@one_group_option
def pause(admin: Admin, group: str | None) -> None:
    """Pause the autopilot on all nodes until it is resumed."""
    _switch(admin, group, "off")


@autopilot.command()
@server_option
@one_group_option
def resume(admin: Admin, group: str | None) -> None:
    """Resume the autopilot."""
    _switch(admin, group, "on")


def _report(seen: ClusterStatus, admin: Admin) -> Report:
    """Build the report from `seen`, the leader's status, and from the last actions of all reachable nodes."""
    if seen.autopilot is None or seen.leader is None:
        raise Unavailable("the cluster has no leader")
    done = [] if (own := seen.autopilot.last) is None else [(own.wall_ms, seen.leader, own)]
    for name, address in [(node.name, node.client) for node in seen.nodes if node.client is not None]:
        try:
            status_of_node = admin.at(address).status(timeout_s=2.0)
        except Unreachable, ReplyError:
            continue
        if status_of_node.autopilot is not None and status_of_node.autopilot.last is not None:
            done.append((status_of_node.autopilot.last.wall_ms, name, status_of_node.autopilot.last))
    _, last_by, last = max(done, key=lambda one: one[:2], default=(0, None, None))
    return Report(seen.leader, seen.autopilot.paused, seen.autopilot.steps, last, last_by)


def _switch(admin: Admin, group: str | None, to: str) -> None:
    run_change(admin, group_leader_status(admin, group), [("autopilot", to)], quiet=True)
    click.echo("the autopilot is " + ("on" if to == "on" else "paused"))


def _time(ms: int | None) -> str | None:
    """Format a duration as H:MM:SS."""
    return None if ms is None else str(timedelta(seconds=max(0, ms) // 1000))
