"""`raftkv member`: list and change the members of a running cluster."""

import sys
from collections.abc import Callable, Sequence
from typing import Any

import click
from msgspec import Struct
from msgspec.structs import astuple

from raftkv.admin.cluster import Admin
from raftkv.admin.completion import Steps, await_replacement
from raftkv.admin.member_plan import Plan, make_plan
from raftkv.admin.servers import is_client_port
from raftkv.admin.shards.choice import group_leader_status, group_status
from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv.errors import InvalidSettings, Uncertain
from raftkv_cli.commands import details
from raftkv_cli.config.server_option import server_option
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.output import json_option, print_json, print_table
from raftkv_cli.shards.option import one_group_option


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
def list_members(admin: Admin, group: str | None, as_json: bool) -> None:
    """List the members.

    ROLE is voter, learner (becomes a voter once it has caught up), standby (never promoted automatically) or leaving.
    LAG is the number of committed entries that the node has not applied; it is unknown for an unreachable node, and for
    a member whose data is lost. STATE is the role that `raftkv status` shows. COUNTS says whether its vote counts
    towards a quorum at present.
    """
    status, _ = group_status(admin, group)
    rows = [_row(node) for node in status.nodes]
    if as_json:
        print_json(rows)
    else:
        print_table(MemberRow.__struct_fields__, [(*astuple(row)[:-1], "yes" if row.counts else "no") for row in rows])


def _row(node: NodeStatus) -> MemberRow:
    lag = None if node.role == "not_admitted" else node.lag  # that is the lag of a node which only has the same name
    client = node.client if is_client_port(node.client) else None
    return MemberRow(node.name, node.membership, client, node.peer, lag, node.role, node.counts)


yes_option = click.option("--yes", is_flag=True, help="Apply the change without asking for confirmation.")


def changes[Function: Callable[..., Any]](function: Function) -> Function:
    """Add the options shared by the commands that change the membership."""
    return server_option(one_group_option(yes_option(function)))


@member.command()
@click.argument("nodes", metavar="NAME=HOST:PORT…", nargs=-1, required=True)
@changes
def add(nodes: tuple[str, ...], admin: Admin, group: str | None, yes: bool) -> None:
    """Add nodes, each given as its name and peer address.

    A new node becomes a voter once it has caught up. A node started with --join adds itself.
    """
    _change(admin, group, [("add", _new_member(node)) for node in nodes], yes)


@member.command(epilog=details.MEMBER_REMOVE)
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@changes
def remove(names: tuple[str, ...], admin: Admin, group: str | None, yes: bool) -> None:
    """Remove nodes from the cluster.

    A removed node shuts down when it learns of its removal.
    """
    _change(admin, group, [("remove", name) for name in names], yes)


@member.command()
@click.argument("name")
@click.argument("by", required=False)
@click.option(
    "--timeout",
    type=Seconds(0, 86_400),
    default=30,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for the empty node to start.",
)
@changes
def replace(name: str, by: str | None, timeout: float, admin: Admin, group: str | None, yes: bool) -> None:
    """Replace the node NAME, whose data is lost.

    Without BY, the replacement is the node that has restarted as NAME with an empty data directory. Until you run this
    command, that node receives the data but its vote does not count. With BY, the caught-up standby BY becomes a voter
    and NAME is removed.

    The command returns once the replacement votes, so it waits for as long as that node is catching up.
    """
    before = group_leader_status(admin, group)
    if by is None:
        before = await_replacement(admin.at_members(before).leader_status, before, name, timeout, admin.reporter)
    _confirm_and_change(admin, before, [("replace", name)] if by is None else [("promote", by), ("remove", name)], yes)


@member.command()
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@changes
def promote(names: tuple[str, ...], admin: Admin, group: str | None, yes: bool) -> None:
    """Promote caught-up standbys to voters."""
    _change(admin, group, [("promote", name) for name in names], yes)


@member.command()
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@changes
def demote(names: tuple[str, ...], admin: Admin, group: str | None, yes: bool) -> None:
    """Demote nodes to standbys.

    A standby keeps its data up to date but does not vote.
    """
    _change(admin, group, [("demote", name) for name in names], yes)


@member.command()
@click.argument("switch", type=click.Choice(("on", "off")))
@changes
def leases(switch: str, admin: Admin, group: str | None, yes: bool) -> None:
    """Turn leader leases on or off.

    With leases on, a read that asks for lease consistency needs no round trip between the nodes. In exchange, a crashed
    leader is replaced only after an election timeout instead of immediately.
    """
    _change(admin, group, [("leases", switch)], yes)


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
def plan(admin: Admin, group: str | None, yes: bool, as_json: bool, **steps: tuple[str, ...]) -> None:
    """Preview several membership changes and apply them as one.

    Shows the voters and the number of failures that the cluster survives before, during and after the change, with any
    warnings, then asks for confirmation. Without a terminal, or with --json, the plan is only shown unless --yes is
    given.
    """
    wanted = [(verb, _new_member(name) if verb == "add" else name) for verb, names in steps.items() for name in names]
    if not wanted:
        raise InvalidSettings("nothing to change: give --add, --remove, --replace, --promote or --demote")
    before = group_leader_status(admin, group)
    planned = _plan(admin, before, wanted)
    if as_json:
        print_json(planned)
    else:
        _print(planned)
    if yes or (not as_json and sys.stdin.isatty() and click.confirm("Apply this change?")):
        run_change(admin, before, wanted, quiet=as_json)


def _new_member(text: str) -> str:
    """Validate that `text` is NAME=HOST:PORT, and return it."""
    name, equals, address = text.partition("=")
    if not equals:
        raise InvalidSettings(f"invalid new member {text!r}; write it as NAME=HOST:PORT, with its peer address")
    from raftkv.server.config.settings import Address, check_name  # slow to import

    check_name(name, what="a new member")
    Address.parse(address, what=f"the address of {name}")
    return text


def _plan(admin: Admin, before: ClusterStatus, steps: Steps) -> Plan:
    """Like `make_plan`, but a standby that has left may still be removed."""
    done = [(verb, name) for verb, name in steps if verb == "remove" and admin.has_left(before, name)]
    admin.reporter.note(*(f"the standby {name} is no longer a member" for _, name in done))
    return make_plan(before, [step for step in steps if step not in done])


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


def _change(admin: Admin, group: str | None, steps: Steps, yes: bool) -> None:
    _confirm_and_change(admin, group_leader_status(admin, group), steps, yes)


def _confirm_and_change(admin: Admin, before: ClusterStatus, steps: Steps, yes: bool) -> None:
    planned = _plan(admin, before, steps)
    if not yes and sys.stdin.isatty():
        _print(planned)
        click.confirm("Apply this change?", abort=True)
    run_change(admin, before, steps)


def run_change(admin: Admin, before: ClusterStatus, steps: Steps, *, quiet: bool = False) -> None:
    """Make the change, and print the resulting members. Raises like `Admin.change_members`."""
    try:
        after = admin.at_members(before).change_members(before, steps)
    except KeyboardInterrupt as error:
        raise Uncertain(
            "the command was interrupted; if the change has started, the cluster will complete it"
        ) from error
    if not quiet:
        click.echo(f"done; {_summary(after)}")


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
