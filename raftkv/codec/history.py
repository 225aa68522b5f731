"""What nodes remember of each other in order to notice an old copy of a data directory: see `raftkv.old_copy`.

These values travel in `Health` and are stored in the file `history`.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, Struct

from raftkv.raft.types import Incarnation, Index, NodeId

MAX_STARTS: Final = 16
Start = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]
"""The number of one start of a node."""
Starts = Annotated[tuple[Start, ...], Meta(min_length=1, max_length=MAX_STARTS)]


class PeerMemory(Struct, frozen=True, array_like=True):
    """The latest start that is known of a member, and a committed index that its durable log has reached."""

    node: Annotated[NodeId, Meta(max_length=63)]
    incarnation: Incarnation
    start: Start
    index: Index


class HistoryReport(Struct, frozen=True, array_like=True):
    """The sender's latest starts, a committed index in its durable log, and what it remembers of the other members. `waiting` is not
    empty while the sender may be an old copy, and says what it waits for."""

    incarnation: Incarnation
    starts: Starts
    index: Index
    peers: Annotated[tuple[PeerMemory, ...], Meta(max_length=1000)]
    waiting: Annotated[str, Meta(max_length=1000)] = ""
