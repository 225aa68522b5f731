"""Keeps a replica's data apart from that of a second cluster with the same settings; see `codec.origin`.

The first defence is the handshake, in which nodes state their origins and refuse each other. If a snapshot from an
unrelated history arrives all the same, the replica sets its own data aside before it installs it.
"""

from msgspec.structs import replace

from raftkv.codec.origin import Origin, claimed_origin, origin_of
from raftkv.kv.rows.encoding import UNIQUE_ID_ROW
from raftkv.kv.rows.store import Rows
from raftkv.raft import Raft
from raftkv.raft.types import EntryId, SnapshotMeta
from raftkv.storage.state.directory import StateDirectory
from raftkv.support.events import EventLogger


def stated_origin(raft: Raft, unique_id: bytes) -> Origin:
    """Return the origin that a node with this core and unique id states in handshakes."""
    if not raft.membership.index:  # the configuration is not from the log yet
        return Origin(unique_id)
    return claimed_origin(unique_id, raft.configuration, raft.incarnation)


class SnapshotGuard:
    """Sets the data directory aside before a snapshot replaces data that it cannot be tied to.

    Args:
        state: the state directory.
        events: the node's logger.
    """

    def __init__(self, state: StateDirectory, events: EventLogger) -> None:
        self._state = state
        self._events = events
        self._held: Origin | None = None
        """The origin of the data that the pending snapshot replaces; None if there is nothing to lose."""
        self._committed = EntryId(0, 0)
        state.before_install = self._before_install

    def snapshot_arrived(self, raft: Raft, unique_id: bytes) -> None:
        """Note what the node holds. Call this before the core sees the snapshot, and resets its log.

        The node's own incarnation is no evidence here, because an operator can add any node to any cluster.
        """
        others = tuple(
            one for one in raft.configuration.members if (one.id, one.incarnation) != (raft.node, raft.incarnation)
        )
        self._held = origin_of(unique_id, replace(raft.configuration, members=others)) if raft.last_index else None
        self._committed = EntryId(raft.committed, raft.log.term_at(raft.committed) or 0)

    def _before_install(self, meta: SnapshotMeta, rows: Rows) -> None:
        """Set the data aside unless the snapshot with `meta` and `rows` continues it. Blocks.

        Raises:
            StorageError: the data could not be kept, so the snapshot must not be installed.
        """
        if self._held is None:
            return
        if not self._held.is_tied_to(origin_of(rows.get(UNIQUE_ID_ROW) or b"", meta.configuration)):
            cause = "nothing shows that it comes from this cluster, and not from another with the same settings"
        elif meta.index >= self._committed.index and meta.term < self._committed.term:
            cause = f"it ends in term {meta.term}, and the node had committed an entry of term {self._committed.term}"
        else:
            return
        path = self._state.set_aside()
        self._held = None  # a retry after a full disk needs no second copy
        reason = (
            f"a snapshot replaces this node's data, but {cause}. The data is kept in {path}, which is a complete data "
            "directory; see 'A second cluster with the same settings' in docs/operations/recovery.md"
        )
        self._events.error("data_set_aside", kept_in=path, reason=reason)
