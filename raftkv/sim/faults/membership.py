"""Membership changes by simulated operators: join, remove, replace, promote, demote, and several at once.

An operator asks any node that believes that it is the leader. Operators are careful: they propose a change only if the
new configuration keeps an intact quorum (`sim.faults.budget`). The machine of a removed node becomes spare, and a later
join reuses it with the same name and an empty directory.
"""

import contextlib
import random
from collections.abc import Callable

from raftkv.errors import Busy, InvalidRequest, Refused
from raftkv.raft import Raft
from raftkv.raft.changes import Change, begin
from raftkv.raft.ready import Role
from raftkv.raft.types import Member
from raftkv.sim.faults import process
from raftkv.sim.faults.base import FaultContext
from raftkv.sim.faults.disk import wipe
from raftkv.sim.node import SimNode

STANDBYS = 0.35
"""The fraction of joining nodes that become standbys."""

TRIES = 8
"""How often an operator tries a change that is not possible at the moment."""

MIN_VOTERS = (1, 3, 3, 4)
"""Each change draws from these the minimum number of voters to keep."""

REPLACE_TRIES = 20
"""The number of tries for a replacement, which must wait for the wiped node to restart."""

IN_ELECTION = 0.7
"""While a learner waits for a vote, the fraction of graceful shutdowns that coincide with the loss of the leader."""


def shutdown(context: FaultContext, rng: random.Random) -> None:
    """Shut a node down gracefully. If it is a voter with a successor, the leader may die or stall at that moment."""
    leaders = _leading(context)
    followers = [node for node in context.nodes if node.serves and not node.stopping and node not in leaders]
    voters = [node for node in followers if context.probes.successors(node.name)]
    if not voters or rng.random() >= IN_ELECTION:
        process.shutdown(context, rng)
        return
    for leader in leaders:
        if rng.random() < 0.5:
            context.fired(leader, "kill")
            leader.kill()
        elif not leader.paused:
            context.fired(leader, "pause")
            leader.pause()
            context.undo(rng, (500, 6_000), leader.resume)
    context.fired(voter := rng.choice(voters), "shutdown")
    voter.shut_down()


def join(context: FaultContext, rng: random.Random) -> None:
    """Start a new node on a spare machine. It joins through one of the members."""
    spare = [machine for machine in context.machines if machine.spare]
    if spare and context.has_formed:
        node = rng.choice(spare)
        node.as_standby = rng.random() < STANDBYS
        context.fired(node, "join", *(["as a standby"] if node.as_standby else []))
        node.replace_disk()
        node.spare = node.lost_data = node.torn = False
        node.start()


def remove(context: FaultContext, rng: random.Random) -> None:
    """Remove one or two members, dead or alive, often including the leader."""

    def change(raft: Raft) -> Change:
        nodes = raft.view.nodes
        names = {raft.node if rng.random() < 0.3 else rng.choice(nodes) for _ in range(rng.choice((1, 1, 2)))}
        return Change(removed=tuple(sorted(names)))

    _ask(context, rng, "remove", change)


def replace(context: FaultContext, rng: random.Random) -> None:
    """Replace a member by its wiped successor. If no member is wiped, wipe one first."""
    if context.has_formed:
        members = context.member_names
        if not any(node.wiped and node.name in members for node in context.nodes):
            wipe(context, rng)
        _ask(context, rng, "replace", successors, REPLACE_TRIES)


def promote(context: FaultContext, rng: random.Random) -> None:
    """Promote a standby to a voter."""
    _ask(context, rng, "promote", lambda raft: Change(voters=_some(rng, raft.configuration.standbys)))


def demote(context: FaultContext, rng: random.Random) -> None:
    """Demote a voter to a standby."""
    _ask(context, rng, "demote", lambda raft: Change(standbys=_some(rng, raft.configuration.voters)))


def reshape(context: FaultContext, rng: random.Random) -> None:
    """Change the roles of several members in one change."""

    def change(raft: Raft) -> Change:
        named = {member.id: member for member in _new_incarnations(raft)}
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

    _ask(context, rng, "reshape", change)  # This also replaces wiped members.


def allow_leases(context: FaultContext) -> None:
    """Enable lease reads. Retry every 100 ms, because a proposal may be lost with its leader."""
    for node in _leading(context):
        if not node.replica.raft.configuration.lease_reads:
            propose_if_possible(node, Change(lease_reads=True))
    if not context.ended:
        context.schedule.after(100_000, lambda: allow_leases(context))


def handle_orphans(context: FaultContext) -> None:
    """Restart or retire the non-members that know no reachable member and so cannot learn their status.

    A node without a log restarts and joins through another member. A removed node becomes a spare machine. Without a
    unique id, a node whose fellow members have all been replaced cannot distinguish its cluster from a second one.
    Only the leader can tell it that it was removed, so a follower that accepts its connection is of no use.
    """
    members = context.member_names
    leaders = {node.name for node in _leading(context)} & members
    silent = {
        node.name for node in context.nodes if node.name in context.left_out and node.disk_slowdown != "slow_disk"
    }
    for node in context.nodes if context.budget is not None and members else ():
        if not node.alive or node.name in members | context.left_out:
            continue
        strangers = {other.name for other in context.nodes if other.alive and other.origin().contradicts(node.origin())}
        if node.known_peers & (members - silent - strangers) and leaders.isdisjoint(strangers):
            continue
        context.trace.note(node.name, "knows no member")
        node.spare = node.repair is not None or node.replica.raft.last_index > 0
        node.kill()
        node.start()


def replace_awaited_voters(context: FaultContext) -> None:
    """Replace the wiped members once an old copy waits for one of them, which can never answer it."""
    copies = [node.replica.raft.old_copy for node in context.nodes if node.serves]
    awaited = {voter for copy in copies if copy is not None for voter in copy.silent()}
    for node in _leading(context) if awaited and not context.left_out else ():
        change = successors(node.replica.raft)
        if awaited & {member.id for member in change.joining}:
            propose_if_possible(node, change)


def propose_if_possible(leader: SimNode, change: Change) -> None:
    """Propose `change`, unless `leader` is busy with another one or no longer leads."""

    def propose() -> None:
        with contextlib.suppress(Busy, Refused):
            leader.replica.propose_change(change)

    leader.run(propose)


def _some(rng: random.Random, names: tuple[str, ...]) -> tuple[Member, ...]:
    return (Member(rng.choice(names)),) if names else ()


def _new_incarnations(raft: Raft) -> tuple[Member, ...]:
    """Return the nodes that have a member's name but another incarnation."""
    return tuple(
        Member(name, peer.incarnation)
        for name, peer in sorted(raft.progress().items())
        if peer.incarnation and not raft.view.knows(name, peer.incarnation)
    )


def successors(raft: Raft) -> Change:
    """Return the change that gives each new incarnation the role of the member whose name it has."""
    standbys = raft.configuration.standbys
    successors = _new_incarnations(raft)
    return Change(
        joining=tuple(member for member in successors if member.id not in standbys),
        standbys=tuple(member for member in successors if member.id in standbys),
    )


def _leading(context: FaultContext) -> list[SimNode]:
    return [node for node in context.nodes if node.serves and node.replica.role is Role.LEADER]


def _ask(
    context: FaultContext, rng: random.Random, kind: str, change: Callable[[Raft], Change], tries: int = TRIES
) -> None:
    """Ask a leader to propose `change(raft)`. Retry shortly if there is no leader or it refuses."""
    least = rng.choice(MIN_VOTERS)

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
    """Propose the change at `node`, unless it is unsafe or leaves fewer than `least` voters. Return whether it began.

    A paused node may get here after the fault phase. It must not propose then, because the core has been chosen.
    """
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
