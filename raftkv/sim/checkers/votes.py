"""Checks each configuration that is committed in a cluster whose nodes all have the setting `voters`.

- The voters never grow beyond that number.
- No ephemeral node gets the vote of a member with a disk, or an additional vote that leaves the disks no majority.
- A node that has taken over a member's name is not a voter in the configuration that admits it.
"""

from collections.abc import Set

from raftkv.raft.types import Configuration, NodeId
from raftkv.sim.trace import Trace, Violation


def check_votes(before: Configuration, after: Configuration, kept: int, disks: Set[NodeId], trace: Trace) -> None:
    """Raise a `Violation` unless `after` may follow `before`. Operators do not change the members in these runs."""
    if len(after.voters) > max(kept, len(before.voters)):
        raise Violation("voters are limited", f"{after.voters} vote, although the cluster keeps {kept} voters")
    had, has = len(disks & {*before.voters}), len(disks & {*after.voters})
    outvoted = len(after.voters) > len(before.voters) and 0 < 2 * has <= len(after.voters)
    if (ephemeral := {*after.voters} - {*before.voters} - disks) and (has < min(had, kept) or outvoted):
        raise Violation(
            "votes stay on disks", f"{sorted(ephemeral)} got a vote, and {has} of {after.voters} have disks"
        )
    earlier = {member.id: member.incarnation for member in before.members if member.incarnation}
    for member in after.members:
        if member.id in after.voters and earlier.get(member.id, member.incarnation) != member.incarnation:
            raise Violation("empty voter waits", f"{member.id} has inherited the vote of its predecessor")
    if {*after.voters} - {*before.voters} and {*before.voters} - {*after.voters}:
        trace.count("all", "vote_moved", *after.voters)
