"""`raftkv shard`: enable sharding, split a group, list the groups, and resume them after a restore."""

from __future__ import annotations

import re
from contextlib import suppress

import click
from msgspec.structs import asdict

from raftkv import connect
from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.kv.shards.state import ranges_of
from raftkv.shards.resume import plan_resume
from raftkv.slots import SLOTS
from raftkv.text.terminal import printable
from raftkv_cli.config.server_option import server_option, url_of
from raftkv_cli.config.value_types import Seconds
from raftkv_cli.output import json_option, print_json, print_paragraph, print_table
from raftkv_cli.queries import leader_status
from raftkv_cli.shards.groups import group_named, print_groups, require_groups
from raftkv_cli.shards.impact import observed_uses, untagged_machines
from raftkv_cli.shards.option import group_option
from raftkv_cli.shards.resume import Resumption
from raftkv_cli.shards.split import await_standbys, divide, parent_of, print_plan, run_split
from raftkv_cli.shards.steps import at_leader, enable_sharding, state_of, take_step

yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


@click.group()
def shard() -> None:
    """Spread database 0 over several Raft groups.

    \b
    Example:
      raftkv shard enable
      raftkv node --name n4 --join 10.0.0.1:7101 --standby …   (also n5 and n6)
      raftkv shard split n4 n5 n6
    """


def _confirm(question: str, yes: bool) -> None:
    with suppress(click.Abort):
        if yes or click.confirm(question):
            return
    raise click.ClickException("nothing was changed; answer y, or give --yes")


@shard.command()
@server_option
@yes_option
def enable(server: str, yes: bool) -> None:
    """Make the cluster the first group of a sharded cluster.

    Database 0 then follows the rules of Redis Cluster. The command first shows which of the cluster's connections and
    commands that affects. It refuses if a member is embedded in a program, or if a Machine or SyncObj in database 0 has
    no hash tag in its name.
    """
    if state_of(server).stored is not None:
        print_paragraph("sharding is already enabled")
        return
    at_leader(server, "CHECK")
    uses = list(observed_uses(server, leader_status(server)))
    with connect(url_of(server), db=0) as client:
        if machines := untagged_machines(client):
            raise InvalidRequest(
                f"these machines in database 0 would stop working: {printable(b', '.join(machines))}. Each needs a hash "
                "tag in its name, such as {bank}, or another database; SWAPDB 0 1 moves all keys to database 1"
            )
    print_paragraph(
        "Database 0 will need a Redis Cluster client, raftkv's client from 0.4.0 on, or a proxy. Other clients can keep "
        "using databases 1 to 15. Fenced transactions and the writes of tasks will need those databases, or keys with "
        "the hash tag {raftkv}.",
        indent=0,
    )
    print_paragraph("In this cluster:" if uses else "No connection or command that the nodes have seen is affected.")
    for use in uses:
        print_paragraph(f"- {use}")
    _confirm("Enable sharding?", yes)
    enable_sharding(server)
    print_paragraph("sharding is enabled; `raftkv shard disable` undoes that until the first split")


@shard.command()
@server_option
def disable(server: str) -> None:
    """Undo `enable`, before the first split."""
    if state_of(server).stored is not None:
        take_step(server, "DISABLE", until=lambda now: now.stored is None)
    print_paragraph("sharding is disabled")


def _parse_slots(ctx: click.Context, param: click.Parameter, text: str | None) -> range | None:
    if text is None:
        return None
    found = re.fullmatch(r"([0-9]{1,5})-([0-9]{1,5})", text.strip())
    if found is None or not int(found[1]) <= int(found[2]) < SLOTS:
        raise click.BadParameter(f"write FIRST-LAST with slots from 0 to {SLOTS - 1}, such as 8192-16383")
    return range(int(found[1]), int(found[2]) + 1)


@shard.command()
@click.argument("names", metavar="NAME…", nargs=-1, required=True)
@click.option(
    "--slots",
    metavar="FIRST-LAST",
    callback=_parse_slots,
    help="The slots to pass on, at either end of the group's range.  [default: half of them]",
)
@click.option(
    "--pause",
    type=Seconds(0.001, 600),
    default=4.0,
    show_default=True,
    metavar="SECONDS",
    help="Abort the split if it has paused writes for this long.",
)
@click.option(
    "--timeout",
    type=Seconds(0, 86_400),
    default=600.0,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for the standbys to catch up.",
)
@group_option("the one that has the standbys")
@server_option
@yes_option
def split(
    names: tuple[str, ...], slots: range | None, pause: float, timeout: float, group: str | None, server: str, yes: bool
) -> None:
    """Turn standbys into a new group, with part of the slots.

    Start the nodes with --join and --standby first. The command shows its plan, asks, and waits until they have caught
    up. Writes to their group pause for about a second. Both groups then delete the other's keys in the background.

    Groups cannot be merged. Exits with 1 if the split was refused or aborted.
    """
    if len({*names}) < len(names):
        raise InvalidSettings("a node is named twice")
    groups = require_groups(server)
    parent = parent_of(groups if group is None else [group_named(groups, group)], names)
    kept, moved = divide(parent, slots)
    print_plan(parent, names, kept, moved, pause)
    _confirm("Split the group?", yes)
    await_standbys(parent.servers(server), names, timeout, print_paragraph)
    run_split(parent.servers(server), names, moved, pause, print_paragraph)


@shard.command(name="list")
@server_option
@json_option
def list_groups(server: str, as_json: bool) -> None:
    """List the groups and their slots.

    CLIENT is the leader's address. STATE is serving, splitting (writes wait), sweeping (it serves, and deletes the keys
    of another group), waiting (for its slots), suspended (until `raftkv shard resume`), no leader, or unreachable.
    """
    groups = require_groups(server)
    if as_json:
        print_json([{field: value for field, value in asdict(one).items() if field != "status"} for one in groups])
    else:
        print_groups(groups)


@shard.command()
@click.option(
    "--without",
    multiple=True,
    metavar="GROUP",
    help="Leave out a group whose nodes will never run again with their data. Asks first. Repeatable.",
)
@server_option
@yes_option
def resume(without: tuple[str, ...], server: str, yes: bool) -> None:
    """Let groups serve again after a restore or forced recovery.

    Such a group may have forgotten a split, so every group must be running. List one node of each in --server: a group
    that no other remembers cannot be found otherwise, and its slots would have two owners. A group that has served
    keeps its slots. The command can be repeated.
    """
    found = Resumption(server)
    if not any(one.stored for one in found.states.values()):
        raise InvalidRequest("sharding is not enabled here; if the cluster has other groups, add them to --server")
    plan = plan_resume(found.states, without)
    if not (plan.resume or plan.retire):
        print_paragraph("no group is suspended")
        return
    actions = dict.fromkeys(plan.resume, "resumes") | dict.fromkeys(plan.unserved, "is gone")
    ranges = (ranges_of(plan.step.splits) or {}).items()
    rows = [(name, f"{slots[0]}-{slots[-1]}", actions.get(name, "keeps serving")) for name, slots in ranges]
    print_table(("group", "slots", "plan"), [*rows, *((name, None, "stops") for name in plan.retire)])
    for name in plan.unserved:
        print_paragraph(
            f"warning: no group will serve the slots of {name}. To get them back, restore that group, or its parent "
            "from before the split, and run this command again."
        )
    if without:
        _confirm(f"Give up {', '.join(without)}, and all writes that were made there?", yes)
    found.carry_out(plan)
