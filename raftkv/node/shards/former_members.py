"""Remembers the members that a restore or forced recovery has taken from another group.

Such a group begins again with one member. Its other nodes start empty, and their setting `join` may still name the group
from which a split took them. That group can refer them (`server.startup.referral`) only if it still knows them. So it keeps them in
its record of their group, with the incarnation `FORMER`, until they have joined again. Nothing else uses these members.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftkv.kv.shards.state import Group, GroupMember

FORMER: Final = -1


def present_members(group: Group) -> tuple[GroupMember, ...]:
    """Return the members of `group` without the former ones."""
    return tuple(one for one in group.members if one.incarnation != FORMER)


def with_former_members(record: Group, earlier: Iterable[Group]) -> Group:
    """Add to `record` the members that the `earlier` records show to be missing since a restore."""
    members = [*record.members]
    for old in sorted((one for one in earlier if one.name == record.name), key=lambda one: one.recency, reverse=True):
        for one in old.members:
            is_listed = any(one.name == other.name or one.peer == other.peer for other in members)
            if (old.epoch < record.epoch or one.incarnation == FORMER) and not is_listed:
                members.append(GroupMember(one.name, FORMER, one.peer))
    return replace(record, members=tuple(members))


def all_with_former_members(records: Sequence[Group], earlier: Sequence[Group]) -> tuple[Group, ...]:
    """Like `with_former_members` for all groups, of which the youngest must be first.

    Backups of different moments may list a node in two groups, which would refer it to each other. It belongs to the
    younger one, because nodes pass to new groups.
    """
    taken = {(one.name, one.peer) for record in records for one in present_members(record)}
    groups = []
    for record in (with_former_members(one, earlier) for one in records):
        members = tuple(one for one in record.members if one.incarnation != FORMER or (one.name, one.peer) not in taken)
        taken |= {(one.name, one.peer) for one in members}
        groups.append(replace(record, members=members))
    return tuple(groups)
