"""The record of when each member was last heard. See `raftkv.node.membership.attendance`.

It is sent in `AttendanceReport` messages and stored in the `history` file.
"""

import enum
from typing import Annotated, Final

from msgspec import Meta, Struct

from raftkv.raft.types import Incarnation, NodeId

MAX_RECORDED_MEMBERS: Final = 1000
_Milliseconds = Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]


class MemberKind(enum.IntEnum):
    """How a node was started. If two reports about one incarnation differ, the greater value holds."""

    UNKNOWN = 0
    """It has not reported."""
    JOINED = 1
    """It has a data directory, and the setting `join` or `voters`."""
    EPHEMERAL = 2
    """It has no data directory, and the setting `join` or `voters`."""
    READER = 3
    """It is a read-only `SyncObj`."""
    INITIAL = 4
    """It or a predecessor was an initial member, or lacked `join`. Without its data, it might create another cluster."""

    @property
    def is_temporary(self) -> bool:
        """Whether the node holds a vote only while it runs."""
        return self in (MemberKind.EPHEMERAL, MemberKind.READER)


class LastContact(Struct, frozen=True, array_like=True):
    """When any node last heard a member, on the clock of its `AttendanceRecord`."""

    node: Annotated[NodeId, Meta(max_length=255)]
    incarnation: Incarnation
    heard_ms: _Milliseconds
    kind: MemberKind = MemberKind.UNKNOWN


class AttendanceRecord(Struct, frozen=True, array_like=True):
    """What one node knows. `clock_ms` is the total time for which leaders have missed some member."""

    clock_ms: _Milliseconds = 0
    members: Annotated[tuple[LastContact, ...], Meta(max_length=MAX_RECORDED_MEMBERS)] = ()
