"""Keeps a cluster within the nodes that could create it again. This module is pure.

Empty nodes cannot know whether they are new or have lost their disks, and some settings let them create a cluster. That
takes every node in the setting `cluster`. So it is harmless as long as no other node has a disk of the cluster, and
those nodes meet every quorum. A leader refuses a change that would end this, until the settings no longer do so.
docs/internals/consensus.md#why-no-second-cluster-can-form has the argument.
"""

from collections.abc import Collection, Mapping

from raftkv.codec.attendance import AttendanceRecord, MemberKind
from raftkv.codec.peer_messages import Health
from raftkv.errors import Busy, InvalidRequest
from raftkv.raft.changes import Change, begin
from raftkv.raft.membership import View
from raftkv.raft.types import Configuration, NodeId


def left_behind(
    initial_members: Collection[NodeId], configuration: Configuration, disks: Collection[NodeId]
) -> set[NodeId]:
    """Return the members that would outlast a second cluster of `initial_members`. `disks` have a data directory."""
    others = {*configuration.voters, *configuration.learners} - {*configuration.standbys, *initial_members}
    is_majority = len(others) > len(set(configuration.voters).intersection(initial_members))
    return set(disks).difference(initial_members) | (others if is_majority else set())


def members_with_disks(record: AttendanceRecord) -> list[NodeId]:
    """Return the members that are known to have been started with a data directory, or as initial members."""
    return [member.node for member in record.members if member.kind in (MemberKind.JOINED, MemberKind.INITIAL)]


def objection(node: NodeId, members: Collection[str]) -> str:
    """Return why the settings of `node` do not allow these `members`, and what to do. Empty if there are none."""
    if not members:
        return ""
    return (
        f"if {node} lost its data, its settings would create a second cluster without {', '.join(sorted(members))}. "
        f'Give {node} initial_cluster_state = "existing", and no restore_if_empty; do the same on each initial member'
    )


def check_change(
    view: View, change: Change, reports: Mapping[NodeId, Health], *, is_ephemeral: bool, diskless: Collection[NodeId]
) -> None:
    """Raise unless the members' settings allow `change`.

    Args:
        view: the current membership.
        change: the change that the leader is about to propose.
        reports: the health of the connected members. The initial members meet every quorum, so those of a quorum
            include one.
        is_ephemeral: the node that `change` adds has no disk.
        diskless: the members without a disk, whose successors may have one.

    Raises:
        InvalidRequest: the cluster would outgrow the settings of a member.
        Busy: too few members have reported.
    """
    before, after = view.configuration, begin(view.configuration, change)
    added = [
        member.id
        for member in after.members
        if view.member(member.id) is None
        or (member.id in diskless and view.incarnations[member.id] != member.incarnation)
    ]
    if not added and (before.voters, before.standbys) == (after.voters, after.standbys):
        return
    for node, report in sorted(reports.items()):
        if initial_members := report.initial_members:
            left = left_behind(initial_members, after, () if is_ephemeral else added) - left_behind(
                initial_members, before, ()
            )
            if left:
                raise InvalidRequest(objection(node, left))
    if view.agreed(dict.fromkeys(reports, 1)) < 1:
        raise Busy("a majority of the voters must be connected to the leader")
