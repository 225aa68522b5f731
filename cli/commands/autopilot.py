"""`raftkv autopilot`: what the leader does by itself, and whether it may."""

from __future__ import annotations

import time
from datetime import timedelta

import click
from msgspec import Struct

from raftkv.errors import Unavailable
from raftkv_cli.commands.member import carry_out, leaders_view
from raftkv_cli.commands.status import ClusterStatus, Done, Step, cluster_status
from raftkv_cli.config.server_option import server_option
from raftkv_cli.devcluster.connection import ErrorReply, Unreachable
from raftkv_cli.output import json_option, print_json, print_table


class Report(Struct, frozen=True):
    """What is shown. `last` is the newest that any node that answers did by itself, and `last_by` which one that is."""

    leader: str
    paused: bool
    steps: list[Step]
    last: Done | None
    last_by: str | None


@click.group()
def autopilot() -> None:
    """Show what the leader does by itself, and let it pause.

    It removes members that have been silent for long, and hands the leadership to a node that is better for it.
    """


@autopilot.command()
@server_option
@json_option
def status(server: str, as_json: bool) -> None:
    """Show what the leader is going to do and why, and what was done last.

    IN is the time until then if nothing changes; a dash says that something stands against it. While the autopilot is paused nothing of it
    is done.
    """
    report = _report(leaders_view(server))
    if as_json:
        print_json(report)
        return
    click.echo(f"the autopilot is {'paused' if report.paused else 'on'}; {report.leader} leads")
    if report.steps:
        print_table(
            ("next", "node", "in", "why"),
            [(step.action, step.node, _time(step.in_ms), step.reason) for step in report.steps],
        )
    if report.last is not None:
        ago = _time(round(time.time() * 1000) - report.last.wall_ms)
        click.echo(
            f"last, {ago} ago, by {report.last_by}: {report.last.action} {report.last.node}; {report.last.reason}"
        )


@autopilot.command()
@server_option
def pause(server: str) -> None:
    """Let no leader do anything by itself, until it is resumed."""
    _switch(server, "off")


@autopilot.command()
@server_option
def resume(server: str) -> None:
    """Let leaders act by themselves again."""
    _switch(server, "on")


def _report(seen: ClusterStatus) -> Report:
    """What the leader, whose view is `seen`, and the other nodes tell."""
    if seen.autopilot is None or seen.leader is None:
        raise Unavailable("the leader is of a version that does nothing by itself")
    done = []
    for name, address in [(node.name, node.client) for node in seen.nodes if node.client is not None]:
        try:
            told = cluster_status(address, timeout_s=2.0)
        except (Unreachable, ErrorReply):
            continue
        if told.autopilot is not None and told.autopilot.last is not None:
            done.append((told.autopilot.last.wall_ms, name, told.autopilot.last))
    _, last_by, last = max(done, key=lambda one: one[:2], default=(0, None, None))
    return Report(seen.leader, seen.autopilot.paused, seen.autopilot.steps, last, last_by)


def _switch(server: str, to: str) -> None:
    carry_out(leaders_view(server), [("autopilot", to)], quiet=True)
    click.echo("the autopilot is " + ("on" if to == "on" else "paused"))


def _time(ms: int | None) -> str | None:
    """A duration as people read it, to the second."""
    return None if ms is None else str(timedelta(seconds=max(0, ms) // 1000))
