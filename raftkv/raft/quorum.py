"""Quorum arithmetic for simple and joint configurations, as pure functions.

A joint configuration needs a majority of *each* half (thesis, section 4.3); a majority of their union is not enough. An
empty half imposes no condition.
"""

import enum
from collections.abc import Mapping, Sequence

from raftkv.raft.types import NodeId


class Tally(enum.Enum):
    """The state of an election."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


UNBOUNDED = (1 << 63) - 1
"""The result of `agreed` for an empty set of voters."""


def majority(count: int) -> int:
    """Return the size of a majority of `count` voters."""
    return count // 2 + 1


def agreed(voters: Sequence[NodeId], reached: Mapping[NodeId, int]) -> int:
    """Return the largest number that a majority of `voters` has reached. Voters missing from `reached` count as 0.

    The numbers are match indexes (paper, section 5.3) or heartbeat rounds (thesis, section 6.4).
    """
    if not voters:
        return UNBOUNDED
    numbers = sorted([reached.get(voter, 0) for voter in voters])
    return numbers[(len(numbers) - 1) // 2]  # a majority has reached at least this number


def agreed_jointly(voters: Sequence[NodeId], outgoing: Sequence[NodeId], reached: Mapping[NodeId, int]) -> int:
    """Return the largest number that a majority of each half has reached."""
    if not outgoing:
        return agreed(voters, reached)
    return min(agreed(voters, reached), agreed(outgoing, reached))


def tally(voters: Sequence[NodeId], votes: Mapping[NodeId, bool]) -> Tally:
    """Return the state of an election among `voters`, given the `votes` so far."""
    if not voters:
        return Tally.WON
    granted = sum(1 for voter in voters if votes.get(voter) is True)
    refused = sum(1 for voter in voters if votes.get(voter) is False)
    if granted >= majority(len(voters)):
        return Tally.WON
    if len(voters) - refused < majority(len(voters)):
        return Tally.LOST
    return Tally.PENDING


def tally_jointly(voters: Sequence[NodeId], outgoing: Sequence[NodeId], votes: Mapping[NodeId, bool]) -> Tally:
    """Return the state of an election that must be won in both halves."""
    halves = (tally(voters, votes), tally(outgoing, votes))
    if Tally.LOST in halves:
        return Tally.LOST
    return Tally.PENDING if Tally.PENDING in halves else Tally.WON


def tally_unanimous(voters: Sequence[NodeId], votes: Mapping[NodeId, bool]) -> Tally:
    """Return the state of an election that needs every voter, as a cluster's first election does."""
    if any(votes.get(voter) is False for voter in voters):
        return Tally.LOST
    return Tally.WON if all(votes.get(voter) for voter in voters) else Tally.PENDING
