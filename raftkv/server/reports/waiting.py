"""Explains what a node without a leader is waiting for, in the status, in `/readyz` and in the log."""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple

from raftkv.codec.meeting import holding
from raftkv.codec.status import NodeStatus
from raftkv.node.membership.join import Holder
from raftkv.raft.node import Raft
from raftkv.raft.quorum import majority
from raftkv.raft.types import NodeId
from raftkv.server.config.settings import Address
from raftkv.support.events import EventLogger
from raftkv.support.polling import wait_for_event

LOG_DELAY_SECONDS: Final = 1.0
"""Nodes that are started together connect within this time, and log nothing."""

CUT_OFF_MS: Final = 5_000
"""The least time without a leader after which a node counts as cut off."""
_CUT_OFF_ELECTION_TIMEOUTS: Final = 5

_RECOVER: Final = (
    "Start every member that still has its data. If that elects no leader, `raftkv recover` begins again from the "
    "newest data"
)
_SAVE: Final = (
    "Start every member that still has its data. If there is none, the data is only in memory, where `raftkv recover` "
    "cannot use it: save what you need before you stop those nodes"
)
_WITHOUT_VOTE: Final = {
    "not_admitted": "has lost its data",
    "restored": "may be an old copy",
    "repairing": "is repairing its log",
    "unreachable": "is connected but does not report",
}


class Outage(NamedTuple):
    """Why no leader can be elected, and what to do. Both are empty if no cause is known."""

    cause: str = ""
    remedy: str = ""

    def __str__(self) -> str:
        return ". ".join(filter(None, self))


def outage_of(
    raft: Raft,
    nodes: Sequence[NodeStatus],
    connected: Collection[NodeId],
    refusals: Mapping[NodeId, str],
    holders: Mapping[NodeId, Holder],
) -> Outage:
    """Return why `raft`, which has no leader, cannot get one.

    Args:
        raft: the node's core.
        nodes: the status of its members.
        connected: the peers that it is connected to.
        refusals: why it has no connection to members that run.
        holders: the nodes that are known to have data, including itself.
    """
    view = raft.view
    voters = [node for node in nodes if node.name in view.voting]
    counting = [node.name for node in voters if node.is_trusted]
    is_empty_beside_data = not raft.last_index and bool(holders)
    if view.formed and view.agreed(dict.fromkeys(counting, 1)) >= 1 and not is_empty_beside_data:
        return Outage()
    missing = [node for node in voters if node.name != raft.node and node.name not in connected]
    refused = [
        f"{node.name} runs, but cannot connect: {refusals[node.name]}" for node in missing if node.name in refusals
    ]
    without_vote = [node for node in voters if not node.is_trusted and node not in missing]
    if not without_vote and not is_empty_beside_data:
        waiting = waiting_for(raft, connected.__contains__) or _waiting_for_any(missing)
        return Outage(waiting, refused[0] if refused else "")
    causes = [f"{node.name} {_WITHOUT_VOTE.get(node.role, 'may lack acknowledged entries')}" for node in without_vote]
    if causes:
        causes = [f"{', '.join(causes)}, so {len(counting)} of {len(voters)} voters count"]
    else:
        causes = [f"{raft.node} holds no data, and waits for a leader of the cluster that exists"]
    if missing:
        causes.append(_waiting_for_any(missing))
    remedies = refused[:1]
    if holders and (is_empty_beside_data or any(node.role == "not_admitted" for node in without_vote)):
        causes.append(", ".join(_copy_of(name, holder) for name, holder in sorted(holders.items())))
        remedies.append(_remedy_for(holders.values()))
    return Outage("; ".join(causes), ". ".join(remedies))


def _remedy_for(holders: Collection[Holder]) -> str:
    if all(holder.reader for holder in holders):
        return f"{_SAVE}. Empty initial members then create a new cluster"
    if all(holder.ephemeral for holder in holders):
        return f"{_SAVE}. Then restart the empty initial members, so that they create a new cluster"
    return _RECOVER


def _waiting_for_any(missing: Sequence[NodeStatus]) -> str:
    return "waiting for " + ", ".join(f"{node.name} at {node.peer}" for node in missing) if missing else ""


def _copy_of(name: NodeId, holder: Holder) -> str:
    return holding(name, holder.entries) + ("" if holder.lost_ms is None or holder.reader else " but has disconnected")


def waiting_for(raft: Raft, is_connected: Callable[[NodeId], object]) -> str:
    """Return which members must connect before `raft` can have a leader. Empty if none is missing, or it has one."""
    view = raft.view
    missing = [
        member
        for member in view.configuration.members
        if member.id in view.voting and member.id != raft.node and not is_connected(member.id)
    ]
    if raft.leader is not None or not missing:
        return ""
    names = ", ".join(f"{member.id} at {member.peer_address}" for member in missing)
    if not view.formed:
        return f"waiting for {names}: a new cluster forms only once all its initial members are up together"
    voters = len(view.voting)
    if voters - len(missing) >= majority(voters):
        return ""
    return f"waiting for {names}: an election needs {majority(voters)} of the {voters} voters"


def cut_off(raft: Raft, is_heard: Callable[[NodeId], object], leaderless_ms: int, election_timeout_ms: int) -> str:
    """Return why the other nodes may have committed any number of writes without `raft`; empty if they cannot have.

    They need a majority among the voters that it does not hear from, connected or not. That spares a cluster of two,
    and a long election.
    """
    if leaderless_ms < max(CUT_OFF_MS, _CUT_OFF_ELECTION_TIMEOUTS * election_timeout_ms):
        return ""
    configuration = raft.view.configuration
    for voters in configuration.voters, configuration.outgoing:
        missing = [voter for voter in voters if voter != raft.node and not is_heard(voter)]
        if len(missing) >= majority(len(voters)):
            return f"{raft.node} has had no leader for {leaderless_ms // 1000} s and cannot reach {', '.join(missing)}"
    return ""


def advice_on_moving(moved: Mapping[NodeId, Address], syntax: str = "--join {}") -> str:
    """Return what to do if the setting `cluster` has the addresses `moved` for members that do not answer."""
    listed = ", ".join(f"{name} at {address}" for name, address in moved.items())
    return (
        f"The setting cluster has other addresses ({listed}), but is used only to form a cluster. If the members have "
        f"moved, start each once with --join and the new address of another, here {syntax.format(moved[min(moved)])}"
    )


async def log_while_leaderless(raft: Raft, reason: Callable[[], str], stop: asyncio.Event, events: EventLogger) -> None:
    """Log each change of `reason` once the node has had no leader for a moment. Return when `stop` is set."""
    logged, had_leader = "", False
    while True:
        await wait_for_event(stop, LOG_DELAY_SECONDS)
        if stop.is_set():
            return
        if had_leader:
            logged = ""
        elif (waiting := reason()) and waiting != logged:
            logged = waiting
            events.warning("waiting_for_members", reason=waiting)
        had_leader = raft.leader is not None
