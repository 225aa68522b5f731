"""The records that nodes keep of each other to detect an old copy of a data directory. See `raftkv.node.repair.old_copy`.

These values are sent in `Health` messages and stored in the `history` file.
"""

from typing import Annotated, Final

from msgspec import Meta, Struct

from raftkv.raft.types import Incarnation, Index, NodeId

MAX_STARTS: Final = 16
Start = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]
"""The number that identifies one start of a node."""
Starts = Annotated[tuple[Start, ...], Meta(min_length=1, max_length=MAX_STARTS)]


class PeerMemory(Struct, frozen=True, array_like=True):
    """A member's latest known start, and a committed index that its durable log has reached."""

    node: Annotated[NodeId, Meta(max_length=63)]
    incarnation: Incarnation
    start: Start
    index: Index


class HistoryReport(Struct, frozen=True, array_like=True):
    """A node's report of its own history and that of its peers.

    Attributes:
        starts: the sender's most recent starts.
        index: a committed index in the sender's durable log.
        peers: what the sender remembers about the other members.
        waiting: what the sender is waiting for while it may be an old copy; otherwise empty.
    """

    incarnation: Incarnation
    starts: Starts
    index: Index
    peers: Annotated[tuple[PeerMemory, ...], Meta(max_length=1000)]
    waiting: Annotated[str, Meta(max_length=1000)] = ""
