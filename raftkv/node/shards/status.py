"""Builds the slot map that clients and operators see, from the applied state and the other groups' reports."""

from raftkv.codec.status import GroupNode, GroupStatus, ShardStatus, SplitStatus
from raftkv.kv.shards.state import Group, Phase, ShardState
from raftkv.node.shards.gossip import Gossip
from raftkv.node.shards.local_group import LocalGroup


def shard_status(own: LocalGroup, gossip: Gossip, overlap: str, now_ms: int) -> ShardStatus:
    """Return the status. `overlap` is the node's refusal while its state is not yet suspended."""
    state, replica = own.state, own.replica
    stored, refusal = {group.name: group for group in state.groups}, state.refusal or overlap
    serving = replica.leader is not None and not refusal
    groups = [
        GroupStatus(name, slots[0], slots[-1], own.nodes(), replica.leader, replica.term, serving)
        if name == state.group
        else _other_group(stored.get(name, Group(name, ())), slots, gossip, now_ms)
        for name, slots in state.ranges.items()
    ]
    suspended, swept = bool(state.suspended or overlap), replica.machine.swept
    return ShardStatus(
        state.family.hex(), state.group, str(state.phase), groups, refusal, suspended, split_status(state), swept
    )


def _other_group(stored: Group, slots: range, gossip: Gossip, now_ms: int) -> GroupStatus:
    latest, report = gossip.latest(stored.name), gossip.current(stored.name, now_ms)
    kinds, online = latest.memberships if latest else {}, report.online if report else ()
    nodes = [
        GroupNode(one.name, one.peer, one.client, one.name in online, kinds.get(one.name, "voter"))
        for one in gossip.newest(stored, now_ms).members
    ]
    if report is None:
        return GroupStatus(stored.name, slots[0], slots[-1], nodes, term=latest.term if latest else 0)
    serving, same_users = not report.is_suspended, report.users == gossip.users_hash()
    other = [name for name, value in gossip.settings().items() if report.settings.get(name, value) != value]
    return GroupStatus(stored.name, slots[0], slots[-1], nodes, report.leader, report.term, serving, same_users, other)


def split_status(state: ShardState) -> SplitStatus | None:
    """Describe the last split in which the group took part."""
    if state.attempt is None:
        return None
    split = state.attempt.split
    if state.phase in (Phase.CUT, Phase.WAITING):
        outcome = "pending"
    elif state.split_of(split.child) is None:
        outcome = "aborted"
    else:
        outcome = "released" if split.child in state.unopened_children else "opened"
    return SplitStatus(split.child, split.first, split.last, [one.name for one in state.attempt.members], outcome)
