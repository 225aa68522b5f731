"""`raftkv member`: list and change the members of a running cluster."""

from __future__ import annotations

import math
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, TypeVar

import click
from msgspec import Struct
from msgspec.structs import astuple

from raftkv.client.direct import Unreachable
from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv.errors import InvalidSettings, ReplyError, Unavailable, Uncertain
from raftkv.server.settings import Address, check_name
from raftkv_cli.commands.member_plan import Plan, make_plan
from raftkv_cli.config.server_option import at_node, server_option
from raftkv_cli.hints import Hint
from raftkv_cli.output import json_option, print_json, print_table
from raftkv_cli.queries import ask, leader_status
from raftkv_cli.shards.option import group_leader_status, group_status, one_group_option

CHANGE_TIMEOUT_S: Final = 30.0
"""How long to wait for a change to complete after the leader has accepted it."""
PAUSE_S: Final = 0.05

Steps = list[tuple[str, str]]
_Function = TypeVar("_Function", bound=Callable[..., Any])


class MemberRow(Struct, frozen=True):
    """A row of `raftkv member list`. `role` is the kind of membership, and `state` the role in `raftkv status`."""

    name: str
    role: str
    client: str | None
    peer: str | None
    lag: int | None
    state: str
    counts: bool


@click.group()
def member() -> None:
    """List and change the members of a running cluster."""


@member.command(name="list")
@server_option
@one_group_option
@json_option
def list_members(server: str, group: str | None, as_json: bool) -> None:
    """List the members.

    ROLE is voter, learner (becomes a voter once it has caught up), standby (never promoted automatically) or leaving.
    LAG is the number of committed entries that the node has not applied; it is unknown for an unreachable node, and for
    a member whose data is lost. STATE is the role that `raftkv status` shows. COUNTS says whether the node counts
    towards a quorum at present.
    """
    status, _ = group_status(server, group)
    rows = [_row(node) for node in status.nodes]
    if as_json:
        print_json(rows)
    else:
        print_table(MemberRow.__struct_fields__, [(*astuple(row)[:-1], "yes" if row.counts else "no") for row in rows])


def _row(node: NodeStatus) -> MemberRow:
    lag = None if node.role == "not_admitted" else node.lag  # that is the lag of a node which only has the same name
    return MemberRow(node.name, node.membership, node.client, node.peer, lag, node.role, node.counts)


yes_option = click.option("--yes", is_flag=True, help="Apply the change without asking for confirmation.")


def changes(function: _Function) -> _Function:
    """Add the options shared by the commands that change the membership."""
    return server_option(one_group_option(yes_option(function)))


@member.command()
@click.argument("nodes", metavar="NAME=HOST:PORT…", nargs=-1, required=True)
@changes
def add(nodes: tuple[str, ...], server: str, group: str | None, yes: bool) -> None:
    """Add nodes, each given as its name and peer address.

    A new node becomes a voter once it has caught up. A node started with --join adds itself.
    """
    _change(server, group, [("add", _new_member(node)) for node in nodes], yes)


@member.command()
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@changes
def remove(names: tuple[str, ...], server: str, group: str | None, yes: bool) -> None:
    """Remove nodes from the cluster.

    A removed node shuts down when it learns of its removal.
    """
    _change(server, group, [("remove", name) for name in names], yes)


@member.command()
@click.argument("name")
@click.argument("by", required=False)
@changes
def replace(name: str, by: str | None, server: str, group: str | None, yes: bool) -> None:
    """Replace the node NAME, whose data is lost.

    Without BY, the replacement is the node that has restarted as NAME with an empty data directory. Until you run this
    command, that node receives the data but its vote does not count. With BY, the caught-up standby BY becomes a voter
    and NAME is removed.

    The command returns once the replacement votes, so it waits for as long as that node is catching up.
    """
    _change(server, group, [("replace", name)] if by is None else [("promote", by), ("remove", name)], yes)


@member.command()
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@changes
def promote(names: tuple[str, ...], server: str, group: str | None, yes: bool) -> None:
    """Promote caught-up standbys to voters."""
    _change(server, group, [("promote", name) for name in names], yes)


@member.command()
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@changes
def demote(names: tuple[str, ...], server: str, group: str | None, yes: bool) -> None:
    """Demote nodes to standbys.

    A standby keeps its data up to date but does not vote.
    """
    _change(server, group, [("demote", name) for name in names], yes)


@member.command()
@click.argument("switch", type=click.Choice(("on", "off")))
@changes
def leases(switch: str, server: str, group: str | None, yes: bool) -> None:
    """Turn leader leases on or off.

    With leases on, a read that asks for lease consistency needs no round trip between the nodes. In exchange, a crashed
    leader is replaced only after an election timeout instead of immediately.
    """
    _change(server, group, [("leases", switch)], yes)


@member.command()
@click.option(
    "--add",
    multiple=True,
    metavar="NAME=HOST:PORT",
    help="Add a node, which becomes a voter once it has caught up. Repeatable.",
)
@click.option("--remove", multiple=True, metavar="NAME", help="Remove a node. Repeatable.")
@click.option(
    "--replace",
    multiple=True,
    metavar="NAME",
    help="Replace a node with the one that restarted under its name without data. Repeatable.",
)
@click.option("--promote", multiple=True, metavar="NAME", help="Promote a standby to a voter. Repeatable.")
@click.option("--demote", multiple=True, metavar="NAME", help="Demote a node to a standby. Repeatable.")
@changes
@json_option
def plan(server: str, group: str | None, yes: bool, as_json: bool, **steps: tuple[str, ...]) -> None:
    """Preview several membership changes and apply them as one.

    Shows the voters and the number of failures that the cluster survives before, during and after the change, with any
    warnings, then asks for confirmation. Without a terminal, or with --json, the plan is only shown unless --yes is
    given.
    """
    wanted = [(verb, _new_member(name) if verb == "add" else name) for verb, names in steps.items() for name in names]
    if not wanted:
        raise InvalidSettings("nothing to change: give --add, --remove, --replace, --promote or --demote")
    before = group_leader_status(server, group)
    planned = make_plan(before, wanted)
    if as_json:
        print_json(planned)
    else:
        _print(planned)
    if yes or (not as_json and sys.stdin.isatty() and click.confirm("Apply this change?")):
        apply_change(before, wanted, server=server, quiet=as_json)


def _new_member(text: str) -> str:
    """Validate that `text` is NAME=HOST:PORT, and return it."""
    name, equals, address = text.partition("=")
    if not equals:
        raise InvalidSettings(f"invalid new member {text!r}; write it as NAME=HOST:PORT, with its peer address")
    check_name(name, what="a new member")
    Address.parse(address, what=f"the address of {name}")
    return text


def _print(planned: Plan) -> None:
    rows = [
        (
            phase.phase,
            " ".join(phase.voters),
            " ".join(phase.others) or None,
            phase.may_fail,
            max(phase.may_still_fail, 0),
        )
        for phase in planned.phases
    ]
    print_table(("phase", "voters", "non-voters", "failures tolerated", "given nodes now down"), rows)
    for warning in planned.warnings:
        click.echo(f"note: {warning}")


def _change(server: str, group: str | None, steps: Steps, yes: bool) -> None:
    before = group_leader_status(server, group)
    planned = make_plan(before, steps)
    if not yes and sys.stdin.isatty():
        _print(planned)
        click.confirm("Apply this change?", abort=True)
    apply_change(before, steps, server=server)


def apply_change(before: ClusterStatus, steps: Steps, *, server: str = "", quiet: bool = False) -> None:
    """Ask the leader to make the change, and wait until it is complete. `server` supplies TLS and credentials.

    The replacement of a voter is complete once the new node votes.

    Raises:
        ReplyError: The leader rejected the change, which had no effect.
        Uncertain: It is unknown whether the change started, or it did not complete in time.
    """
    leader = at_node(server, before.node(before.leader or "").client or "")
    words = [word for step in steps for word in step]
    try:
        begun = ask(leader, "RAFTKV.CHANGE", str(before.configuration), *words)
        if not isinstance(begun, int):
            raise ReplyError(f"the leader's reply is not a log index: {begun!r}")
        after = _await(server, before, begun, steps)
        if replaced := [name for verb, name in steps if verb == "replace" and name in before.voters]:
            after = _await_votes(server, after, replaced)
    except Unreachable as error:
        raise Uncertain(f"the leader did not answer: {error}") from error
    except KeyboardInterrupt as error:
        raise Uncertain(
            "the command was interrupted; if the change has started, the cluster will complete it"
        ) from error
    if not quiet:
        click.echo(f"done; {_summary(after)}")


def _await(server: str, before: ClusterStatus, begun: int, steps: Steps) -> ClusterStatus:
    """Wait for the change that began at log index `begun` to complete, and return the resulting status.

    Raises:
        Unavailable: A new leader overwrote that entry, so the change had no effect.
        Uncertain: The change did not complete in time, or a concurrent change affected the same members.
    """
    addresses = _addresses(server, before)
    deadline = time.monotonic() + CHANGE_TIMEOUT_S
    while time.monotonic() < deadline:
        try:
            status = leader_status(addresses)
        except (Unavailable, Unreachable, ReplyError):
            pass  # a new leader may be elected soon
        else:
            committed = status.node(status.leader or "").committed or 0
            if not status.changing and max(status.configuration, committed) >= begun:
                if status.configuration < begun:
                    raise Unavailable("the change was not applied: a new leader was elected that had not received it")
                if all(_is_reflected(status, verb, what) for verb, what in steps):
                    return status
                raise Uncertain("the membership is not as requested: another change followed or replaced this one")
        time.sleep(PAUSE_S)
    raise Uncertain(
        f"the change started at log index {begun} and is not complete after {CHANGE_TIMEOUT_S:g} s; the cluster will "
        "continue with it"
    )


def _await_votes(server: str, status: ClusterStatus, names: list[str]) -> ClusterStatus:
    """Wait until the leader has promoted the learners `names`, and return the resulting status.

    Catching up takes time in proportion to the data, so the timeout runs only while they cannot do so.

    Raises:
        Uncertain: One of them was unreachable, out of disk space or no longer a member for too long.
    """
    addresses, who = _addresses(server, status), ", ".join(names)
    deadline = notice = time.monotonic() + CHANGE_TIMEOUT_S
    while status.changing or not {*names} <= {*status.counting_voters}:
        if time.monotonic() > deadline:
            raise Uncertain(
                f"{who} was admitted, but does not vote and has not been catching up for {CHANGE_TIMEOUT_S:g} s; see "
                f"`{Hint.MEMBER_LIST.line()}`, and do not stop another node yet"
            )
        if time.monotonic() > notice:
            click.echo(f"waiting for {who} to catch up; Ctrl-C ends the wait, not the replacement", err=True)
            notice = math.inf
        time.sleep(PAUSE_S)
        with suppress(Unavailable, Unreachable, ReplyError):  # a new leader may be elected soon
            status = leader_status(addresses)
            if any(node.name in names and _is_catching_up(node) for node in status.nodes):
                deadline = time.monotonic() + CHANGE_TIMEOUT_S
    return status


def _is_catching_up(node: NodeStatus) -> bool:
    return node.membership == "learner" and node.role != "unreachable" and not node.disk_full


def _addresses(server: str, status: ClusterStatus) -> str:
    return at_node(server, ",".join(node.client for node in status.nodes if node.client is not None))


def _is_reflected(status: ClusterStatus, verb: str, what: str) -> bool:
    """Return whether `status` reflects the step. Steps that the status does not show count as reflected."""
    roles = {node.name: node.membership for node in status.nodes}
    match verb:
        case "add":
            return what.partition("=")[0] in roles
        case "remove":
            return what not in roles
        case "promote" | "demote":
            return roles.get(what) == ("voter" if verb == "promote" else "standby")
        case _:
            return True


def _summary(status: ClusterStatus) -> str:
    """Return a one-line summary of the voters, learners and standbys."""
    names: dict[str, Sequence[str]] = {
        role: [node.name for node in status.nodes if node.membership == role]
        for role in ("voter", "learner", "standby")
    }
    text = f"voters: {', '.join(names['voter'])}"
    if names["learner"]:
        text += f"; learners (voters once caught up): {', '.join(names['learner'])}"
    if names["standby"]:
        text += f"; standbys: {', '.join(names['standby'])}"
    idle = [name for name in status.voters if name not in status.counting_voters]
    return text + (f"; voters that do not count at present: {', '.join(idle)}" if idle else "")
