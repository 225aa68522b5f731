"""Checks each configuration that is committed in a cluster whose nodes all have the setting `voters`.

- The voters never grow beyond that number.
- A node that has taken over a member's name is not a voter in the configuration that admits it.
"""

from raftkv.raft.types import Configuration
from raftkv.sim.trace import Trace, Violation


def check_votes(before: Configuration, after: Configuration, kept: int, trace: Trace) -> None:
    """Raise a `Violation` unless `after` may follow `before`. Operators do not change the members in these runs."""
    if len(after.voters) > max(kept, len(before.voters)):
        raise Violation("voters are limited", f"{after.voters} vote, although the cluster keeps {kept} voters")
    earlier = {member.id: member.incarnation for member in before.members if member.incarnation}
    for member in after.members:
        if member.id in after.voters and earlier.get(member.id, member.incarnation) != member.incarnation:
            raise Violation("empty voter waits", f"{member.id} has inherited the vote of its predecessor")
    if {*after.voters} - {*before.voters} and {*before.voters} - {*after.voters}:
        trace.count("all", "vote_moved", *after.voters)
