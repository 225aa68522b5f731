"""`raftkv shard`: add a group, enable sharding, split a group, list the groups, and resume them after a restore."""

import re
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
from msgspec.structs import asdict

from raftkv.admin.cluster import Admin
from raftkv.admin.reporter import Hint
from raftkv.admin.shards.add import Addition
from raftkv.admin.shards.groups import at_group, group_named, require_groups
from raftkv.admin.shards.impact import preview_enable
from raftkv.admin.shards.plan import HAZARDS, Plan, hazards_of
from raftkv.admin.shards.resume import Resumption
from raftkv.admin.shards.split import await_standbys, divide, parent_of, run_split
from raftkv.admin.shards.steps import enable_sharding, state_of, take_step
from raftkv.admin.shards.usage import measure
from raftkv.errors import InvalidRequest, InvalidSettings, Unavailable
from raftkv.kv.shards.state import ranges_of
from raftkv.node.shards.resume import plan_resume
from raftkv.server.config.settings import Address
from raftkv.support.slots import SLOTS
from raftkv_cli.config.node_types import AddressType, NameType
from raftkv_cli.config.server_option import server_option
from raftkv_cli.config.value_types import Seconds, UserPath
from raftkv_cli.output import json_option, print_json, print_paragraph, print_table
from raftkv_cli.shards import details
from raftkv_cli.shards.display import print_groups
from raftkv_cli.shards.option import group_option
from raftkv_cli.shards.previews import print_impact, print_plan

yes_option = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")


@click.group()
def shard() -> None:
    """Spread database 0 over several Raft groups.

    \b
    Example:
      raftkv node --name n4 --join 10.0.0.1:7101 …   (also n5 and n6)
      raftkv shard add n4 n5 n6
    """


def _confirm(question: str, yes: bool) -> None:
    with suppress(click.Abort):
        if yes or click.confirm(question):
            return
    raise click.ClickException("nothing was changed; answer y, or give --yes")


@shard.command()
@server_option
@yes_option
def enable(admin: Admin, yes: bool) -> None:
    """Make the cluster the first group of a sharded cluster.

    Database 0 then follows the rules of Redis Cluster. The command first shows which of the cluster's connections and
    commands that affects. It refuses if a member is embedded in a program, or if a Machine or SyncObj in database 0 has
    no hash tag in its name.
    """
    if state_of(admin).stored is not None:
        print_paragraph("sharding is already enabled")
        return
    print_impact(preview_enable(admin))
    _confirm("Enable sharding?", yes)
    enable_sharding(admin)
    print_paragraph(
        f"sharding is enabled; `{admin.reporter.hint(Hint.SHARD_DISABLE)}` undoes that until the first split"
    )


@shard.command()
@server_option
def disable(admin: Admin) -> None:
    """Undo `enable`, before the first split."""
    if state_of(admin).stored is not None:
        take_step(admin, "DISABLE", until=lambda now: now.stored is None)
    print_paragraph("sharding is disabled")


def _parse_slots(ctx: click.Context, param: click.Parameter, text: str | None) -> range | None:
    if text is None:
        return None
    found = re.fullmatch(r"([0-9]{1,5})-([0-9]{1,5})", text.strip())
    if found is None or not int(found[1]) <= int(found[2]) < SLOTS:
        raise click.BadParameter(f"write FIRST-LAST with slots from 0 to {SLOTS - 1}, such as 8192-16383")
    return range(int(found[1]), int(found[2]) + 1)


def _split_options[Function: Callable[..., Any]](default_slots: str) -> Callable[[Function], Function]:
    """Return the names and the options that `add` and `split` share."""
    names = click.argument("names", metavar="NAME…", nargs=-1, required=True)
    slots = click.option(
        "--slots",
        metavar="FIRST-LAST",
        callback=_parse_slots,
        help=f"The slots to pass on, at either end of the group's range.  [default: {default_slots}]",
    )
    pause = click.option(
        "--pause",
        type=Seconds(0.001, 600),
        default=4.0,
        show_default=True,
        metavar="SECONDS",
        help="Abort the split if it has paused writes for this long.",
    )
    timeout = click.option(
        "--timeout",
        type=Seconds(0, 86_400),
        default=600.0,
        show_default=True,
        metavar="SECONDS",
        help="How long to wait for the standbys to catch up.",
    )
    return lambda function: names(slots(pause(timeout(function))))


def _ignore_options[Function: Callable[..., Any]](function: Function) -> Function:
    for name, harm in reversed(HAZARDS.items()):
        function = click.option(f"--ignore-{name}", name, is_flag=True, help=f"Go on although {harm}.")(function)
    return function


@shard.command(epilog=details.ADD)
@_split_options("those with half of the data")
@_ignore_options
@group_option("the one with the most data")
@server_option
@yes_option
def add(
    names: tuple[str, ...],
    slots: range | None,
    pause: float,
    timeout: float,
    group: str | None,
    admin: Admin,
    yes: bool,
    **ignored: bool,
) -> None:
    """Turn running nodes into a new group, with half of the largest group's data.

    Start the nodes with --join first, through any group. The command shows its plan and asks. It then enables sharding
    if needed, makes the nodes standbys of the group, waits until they have caught up, and splits the group, whose writes
    pause for about a second. Run it again after an interruption, and it continues.

    Groups cannot be merged, so it stops if the split would do harm, unless the matching --ignore option is given. Exits
    with 1 if it has changed nothing, and with 3 if it stopped after a step.
    """
    if len({*names}) < len(names):
        raise InvalidSettings("a node is named twice")
    addition = Addition(admin, names, pause, timeout, {name for name, is_set in ignored.items() if is_set})
    if not addition.finish_earlier_run():
        plan = addition.plan(group, slots)
        if plan.parent.status and plan.parent.status.shards is None:
            print_impact(preview_enable(admin))
        print_plan(plan, pause)
        addition.review(plan)
        _confirm("Add the group?", yes)
        addition.carry_out(plan)


@shard.command()
@_split_options("half of them")
@group_option("the one that has the standbys")
@server_option
@yes_option
def split(
    names: tuple[str, ...],
    slots: range | None,
    pause: float,
    timeout: float,
    group: str | None,
    admin: Admin,
    yes: bool,
) -> None:
    """Turn standbys into a new group, with part of the slots.

    Start the nodes with --join and --standby first. The command shows its plan, asks, and waits until they have caught
    up. Writes to their group pause for about a second. Both groups then delete the other's keys in the background.

    Groups cannot be merged. Exits with 1 if the split was refused or aborted.
    """
    if len({*names}) < len(names):
        raise InvalidSettings("a node is named twice")
    groups = require_groups(admin)
    parent = parent_of(groups if group is None else [group_named(groups, group)], names)
    kept, moved = divide(parent, slots)
    nodes = [node for node in (parent.status.nodes if parent.status else ()) if node.name in names]
    plan = Plan(parent, nodes, kept, moved, measure(admin, parent))
    print_plan(plan, pause)
    for hazard in hazards_of(plan, admin):
        print_paragraph(f"{'warning' if hazard.name else 'note'}: {hazard.text}")
    _confirm("Split the group?", yes)
    await_standbys(at_group(admin, parent), names, timeout)
    run_split(at_group(admin, parent), names, moved, pause)


@shard.command(name="list")
@server_option
@json_option
def list_groups(admin: Admin, as_json: bool) -> None:
    """List the groups and their slots.

    CLIENT is the leader's address. STATE is serving, splitting (writes wait), sweeping (it serves, and deletes the keys
    of another group), waiting (for its slots), suspended (until `raftkv shard resume`), no leader, or unreachable.
    """
    groups = require_groups(admin)
    if as_json:
        print_json([{field: value for field, value in asdict(one).items() if field != "status"} for one in groups])
    else:
        print_groups(groups)


@shard.command(epilog=details.RESUME)
@click.option(
    "--without",
    multiple=True,
    metavar="GROUP",
    help="Leave out a group whose nodes will never run again with their data. Asks first. Repeatable.",
)
@server_option
@yes_option
def resume(without: tuple[str, ...], admin: Admin, yes: bool) -> None:
    """Reconnect the groups after a restore, a forced recovery or a change of addresses.

    A restored group may have forgotten a split, so every group must be running. List one node of each in --server: a group
    that no other remembers cannot be found otherwise, and its slots would have two owners. A group that has served
    keeps its slots. The command can be repeated.
    """
    found = Resumption(admin)
    if not any(one.stored for one in found.states.values()):
        raise InvalidRequest("sharding is not enabled here; if the cluster has other groups, add them to --server")
    plan = plan_resume(found.states, without)
    if not (plan.resume or plan.retire):
        if not found.introduce(plan):
            print_paragraph("no group is suspended")
        return
    actions = dict.fromkeys(plan.resume, "resumes") | dict.fromkeys(plan.unserved, "is gone")
    ranges = (ranges_of(plan.step.splits) or {}).items()
    rows = [(name, f"{slots[0]}-{slots[-1]}", actions.get(name, "keeps serving")) for name, slots in ranges]
    print_table(("group", "slots", "plan"), [*rows, *((name, None, "stops") for name in plan.retire)])
    for name in plan.unserved:
        command = admin.reporter.hint(
            Hint.SHARD_RECREATE, name, "--data-dir", "DIR", "--name", "NAME", "--peer", "HOST:PORT"
        )
        print_paragraph(
            f"warning: no group will serve the slots of {name}. To get them back, restore that group, or its parent "
            f"from before the split, and run this command again. `{command}` serves them empty."
        )
    if without:
        _confirm(f"Give up {', '.join(without)}, and all writes that were made there?", yes)
    found.carry_out(plan)
    found.introduce(plan)


@shard.command()
@click.argument("group")
@click.option("--data-dir", required=True, type=UserPath(file_okay=False), help="A new or empty directory.")
@click.option("--name", required=True, type=NameType(), help="The name of the group's first node.")
@click.option("--peer", required=True, type=AddressType(), help="The address at which other nodes will reach it.")
@server_option
@yes_option
def recreate(group: str, data_dir: Path, name: str, peer: Address, admin: Admin, yes: bool) -> None:
    """Replace a group that is lost, with all its backups, by an empty one.

    Like `raftkv backup restore`, this fills the data directory of one node. The group keeps its name and its slots, and
    gets the users and scripts of another group. Start the node, and run `raftkv shard resume`. If the lost group's
    nodes return with their data after that, they serve nothing.
    """
    # Imported here so that the other commands start without loading RocksDB.
    from raftkv.admin.shards.recreate import recreate_group
    from raftkv.backup.full.unpack import Target

    if peer.host in ("0.0.0.0", "::"):  # noqa: S104 - compared, not bound
        raise InvalidSettings(f"--peer is {peer}, which no other machine can dial; give the node's advertised address")
    groups = require_groups(admin)
    lost = group_named(groups, group)
    if lost.leader is not None or any(node.is_trusted for node in (lost.status.nodes if lost.status else ())):
        raise InvalidRequest(f"{lost.title} still has a running node; without a quorum, see `raftkv recover --help`")
    if (survivor := next((one for one in groups if one.leader is not None), None)) is None:
        raise Unavailable("no other group has a leader; start or restore one first")
    _confirm(f"Give up all keys of {lost.title}?", yes)
    recreate_group(lost.name, survivor, admin, Target(data_dir=data_dir, name=name, peer_address=str(peer)))
    print_paragraph(
        f"{name} is the only voter of the empty {lost.title}. Start it, and run `{admin.reporter.hint(Hint.SHARD_RESUME)}` with a "
        "node of each group. Then start its other nodes with empty directories, and restart the programs "
        "that use raftkv's client.",
        indent=0,
    )
