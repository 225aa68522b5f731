"""What operators do to the membership in a storm: nodes join, are removed, replaced, promoted and demoted, several at once too.

They ask whoever believes that it leads, and as careful ones do: a change is proposed only if the cluster can go on with it, whatever else
the storm may do (`sim.faults.budget`). Most of the machines are in use at first, and a machine whose node was removed takes the next one that
joins, with another directory and under the same name.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable

from raftkv.errors import Busy, InvalidRequest, Refused
from raftkv.raft import Raft
from raftkv.raft.changes import Change, begin
from raftkv.raft.ready import Role
from raftkv.raft.types import Member
from raftkv.sim.faults.base import FaultContext
from raftkv.sim.faults.disk import wipe
from raftkv.sim.node import SimNode

STANDBYS = 0.35
"""The share of nodes that join without wanting a vote."""

TRIES = 8
"""How often an operator asks for a change that is not possible at the time."""

LEAST_VOTERS = (1, 3, 3, 4)
"""How many voters an operator wants to keep: one of these."""

PATIENCE = 20
"""The same for one who waits for a node to come back."""


def join(context: FaultContext, rng: random.Random) -> None:
    """A new node joins the cluster, by way of one of its members."""
    spare = [machine for machine in context.machines if machine.spare]
    if spare and context.has_formed:
        node = rng.choice(spare)
        node.as_standby = rng.random() < STANDBYS
        context.fired(node, "join", *(["as a standby"] if node.as_standby else []))
        node.replace_disk()
        node.spare = node.lost_data = node.torn = False
        node.start()


def remove(context: FaultContext, rng: random.Random) -> None:
    """One or two members are removed, dead or alive, often the leader."""

    def change(raft: Raft) -> Change:
        nodes = raft.view.nodes
        names = {raft.node if rng.random() < 0.3 else rng.choice(nodes) for _ in range(rng.choice((1, 1, 2)))}
        return Change(removed=tuple(sorted(names)))

    _ask(context, rng, "remove", change)


def replace(context: FaultContext, rng: random.Random) -> None:
    """A node that has come back without its data takes the place of the one that it was; if there is none, one loses its data first."""
    if context.has_formed:
        members = context.member_names
        if not any(node.wiped and node.name in members for node in context.nodes):
            wipe(context, rng)
        _ask(context, rng, "replace", _successors, PATIENCE)


def promote(context: FaultContext, rng: random.Random) -> None:
    """A standby is to vote."""
    _ask(context, rng, "promote", lambda raft: Change(voters=_some(rng, raft.configuration.standbys)))


def demote(context: FaultContext, rng: random.Random) -> None:
    """A voter becomes a standby."""
    _ask(context, rng, "demote", lambda raft: Change(standbys=_some(rng, raft.configuration.voters)))


def reshape(context: FaultContext, rng: random.Random) -> None:
    """Several members change what they are, all at once."""

    def change(raft: Raft) -> Change:
        named = {member.id: member for member in _strangers(raft)}
        roles: dict[str, list[Member]] = {"voters": [], "joining": [], "standbys": [], "removed": []}
        for name in raft.view.nodes:
            if rng.random() < 0.5:
                roles[rng.choice(("voters", "joining", "joining", "standbys", "removed"))].append(
                    named.get(name, Member(name))
                )
        return Change(
            voters=tuple(roles["voters"]),
            joining=tuple(roles["joining"]),
            standbys=tuple(roles["standbys"]),
            removed=tuple(member.id for member in roles["removed"]),
        )

    _ask(context, rng, "reshape", change)  # which replaces, too


def allow_leases(context: FaultContext) -> None:
    """Have leaders read by leases: again and again, until all nodes know of it."""
    for node in _leading(context):
        if not node.replica.raft.configuration.lease_reads:
            node.run(lambda node=node: _allow_leases(node))  # type: ignore[misc]
    if not context.ended:
        context.schedule.after(100_000, lambda: allow_leases(context))


def _allow_leases(node: SimNode) -> None:
    with contextlib.suppress(Busy, Refused):
        node.replica.propose_change(Change(lease_reads=True))


def handle_orphans(context: FaultContext) -> None:
    """Nodes that know no member that answers cannot find out what has become of them. One that has never had a log is started again, to
    join by way of another member; one that was removed is thrown away."""
    members = context.member_names
    silent = {
        node.name for node in context.nodes if node.name in context.left_out and node.disk_slowdown != "slow_disk"
    }
    for node in context.nodes if context.budget is not None and members else ():
        if not node.alive or node.name in members | context.left_out or node.known_peers & (members - silent):
            continue
        context.trace.note(node.name, "knows nobody")
        node.spare = node.repair is not None or node.replica.raft.last_index > 0
        node.kill()
        node.start()


def _some(rng: random.Random, names: tuple[str, ...]) -> tuple[Member, ...]:
    return (Member(rng.choice(names)),) if names else ()


def _strangers(raft: Raft) -> tuple[Member, ...]:
    """Nodes that have come under the names of members, with other directories."""
    return tuple(
        Member(name, peer.incarnation)
        for name, peer in sorted(raft.progress().items())
        if peer.incarnation and not raft.view.knows(name, peer.incarnation)
    )


def _successors(raft: Raft) -> Change:
    """Each of them takes the place of the one that had its name, with a vote or without."""
    standbys = raft.configuration.standbys
    strangers = _strangers(raft)
    return Change(
        joining=tuple(member for member in strangers if member.id not in standbys),
        standbys=tuple(member for member in strangers if member.id in standbys),
    )


def _leading(context: FaultContext) -> list[SimNode]:
    return [node for node in context.nodes if node.serves and node.replica.role is Role.LEADER]


def _ask(
    context: FaultContext, rng: random.Random, kind: str, change: Callable[[Raft], Change], tries: int = TRIES
) -> None:
    """Have a leader begin the change that `change` makes of what it knows. When there is none, or it cannot, ask again soon."""
    least = rng.choice(LEAST_VOTERS)

    def again(left: int) -> None:
        if left:
            context.undo(rng, (20, 300), lambda: ask(left))

    def ask(left: int) -> None:
        leading = _leading(context)
        if leading:
            node = rng.choice(leading)
            node.run(lambda: None if _propose(context, node, kind, change, least) else again(left - 1))
        else:
            again(left - 1)

    ask(tries)


def _propose(context: FaultContext, node: SimNode, kind: str, change: Callable[[Raft], Change], least: int) -> bool:
    """Propose it at `node`, unless a careful operator would not, or wants to keep at least so many voters. Whether it has begun. A node
    that was paused may only come to it when the storm is over, and who must do without the others has been chosen."""
    raft, members = node.replica.raft, context.budget
    if members is None or context.ended or raft.role is not Role.LEADER:
        return False
    wanted = change(raft)
    try:
        configuration = begin(raft.configuration, wanted)
        shrinks = len(configuration.voters) < min(least, len(raft.configuration.voters))
        if wanted == Change() or shrinks or not members.is_sound(configuration):
            return False
        node.replica.propose_change(wanted)
    except (Busy, InvalidRequest, Refused) as error:
        context.trace.note(node.name, f"refuses to {kind}", error)
        context.probes.refuses_change(raft)
        return False
    context.fired(node, kind, wanted.described())
    if kind == "reshape" and any(member.incarnation for member in (*wanted.joining, *wanted.standbys)):
        context.trace.faults["replace"] += 1
    if wanted.removed:
        names = [one.name for one in context.nodes]
        cut = any(context.network.is_cut(one, other) for one in names for other in names)
        context.probes.removes(cut and not all(one.alive for one in context.nodes))
    return True
