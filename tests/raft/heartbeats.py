"""Heartbeat rounds of a leader, and the appends that follow them."""

from raftkv.raft.messages import (
    Append,
    Heartbeat,
    HeartbeatResponse,
    Message,
)
from raftkv.raft.node import Raft
from tests.raft.bare import HEARTBEAT, hears, ticks


def appends(messages: list[Message], to: str) -> list[Append]:
    """The appends among `messages` that go to one peer."""
    return [message for message in messages if isinstance(message, Append) and message.to == to]


def round_of(messages: list[Message]) -> int:
    """The number of the newest round among `messages`."""
    return max(message.round for message in messages if isinstance(message, Heartbeat))


def answered_heartbeat(raft: Raft, peer: str) -> list[Message]:
    """The leader sends a heartbeat, and `peer` answers it: what the leader sends then."""
    number = round_of(ticks(raft, HEARTBEAT))
    return hears(raft, HeartbeatResponse(peer, "n1", raft.term, {"n2": 102, "n3": 103}[peer], number))
