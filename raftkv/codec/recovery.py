"""The values that `raftkv recover` and the nodes exchange; see docs/internals/consensus.md#recovery."""

from typing import Annotated

from msgspec import Meta, Struct

from raftkv.codec.origin import Origin
from raftkv.raft.types import Incarnation, NodeId

ClusterId = Annotated[bytes, Meta(min_length=16, max_length=16)]
Natural = Annotated[int, Meta(ge=0, lt=1 << 62)]
UnixMs = Annotated[int, Meta(ge=0, lt=1 << 47)]


class Reach(Struct, frozen=True, array_like=True, order=True):
    """The last entry of a log. A greater one belongs to newer data (Raft paper, §5.4.1)."""

    epoch: Natural = 0
    term: Natural = 0
    index: Natural = 0


class Holding(Struct, frozen=True, array_like=True):
    """The data of a node or a backup. `until_ms` is the time of its last write, or 0. `group` is empty unless sharded."""

    cluster_id: bytes
    first_cluster_id: bytes
    unique_id: bytes
    reach: Reach
    until_ms: UnixMs = 0
    group: str = ""

    def is_related_to(self, other: Holding) -> bool:
        """Return whether both are of one cluster, or one group of it, in any epoch."""
        is_other_cluster = Origin(self.unique_id).contradicts(Origin(other.unique_id))
        return self.first_cluster_id == other.first_cluster_id and not is_other_cluster


class Seen(Struct, frozen=True, array_like=True):
    """What an operator saw of a node. A request that names it takes effect only if it is still true.

    An empty node has no `incarnation` here. `held_for` is the id of the recovery for which the node is held.
    """

    incarnation: Incarnation = 0
    reach: Reach = Reach()
    held_for: bytes = b""


class BackupChoice(Struct, frozen=True, array_like=True):
    """A state in a backup location: by default the newest one in the node's own location."""

    location: str = ""
    log: str | None = None
    group: str = ""
    at_ms: UnixMs | None = None
    at_place: tuple[Natural, Natural | None] | None = None

    @property
    def is_newest(self) -> bool:
        """Whether the operator has left the choice of the log and the moment to the command."""
        return self.log is None and self.at_ms is None and self.at_place is None


class Recovery(Struct, frozen=True, array_like=True):
    """One attempt to begin a new epoch.

    Attributes:
        id: the cluster id of that epoch.
        first: the only node that may begin it.
        peers: the peer addresses of the nodes that take part.
        lost: the silent members that the operator has declared lost.
        asked: what the command was asked to restore; empty for `raftkv recover`.
        has_begun: `first` has begun the epoch, and has set the remaining fields from its former configuration.
        absent: the peer addresses of the former members that do not take part.
        awaited: the nodes that must still become members before the recovery is complete.
    """

    id: ClusterId
    epoch: Natural
    begun_ms: UnixMs
    first: NodeId
    peers: dict[NodeId, str]
    lost: tuple[NodeId, ...] = ()
    asked: str = ""
    has_begun: bool = False
    voters: tuple[NodeId, ...] = ()
    standbys: tuple[NodeId, ...] = ()
    absent: dict[NodeId, str] = {}
    awaited: tuple[NodeId, ...] = ()


class Plan(Struct, frozen=True, array_like=True):
    """All that the first node of a recovery needs to begin it without the command.

    Attributes:
        seen: what the operator saw of each node that takes part.
        highest_index: the new epoch's numbers continue above it.
        backup: the new epoch continues the log there, and if `uses_backup`, restores it.
        silent: the peer addresses at which the operator knows that no node answers.
    """

    seen: dict[NodeId, Seen]
    highest_index: Natural
    backup: BackupChoice | None
    uses_backup: bool
    silent: dict[NodeId, str] = {}
