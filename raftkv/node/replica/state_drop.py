"""Decides when a follower whose disk is full drops its state, to make room for a smaller snapshot.

Such a follower never reaches the deletes that would free its disk: the writes before them do not fit, and neither does
a snapshot beside its own state. It drops the state once all of this holds:

- It has been blocked for `ReplicaSettings.drop_after_ms`, and has applied nothing. Trimming the log and the history did
  not help.
- A majority of the voters have a newer state. Of several nodes that drop theirs at once, the one that is furthest ahead
  still sees a majority that does not. So the cluster always keeps a majority of copies. A quarantined state is not one
  of them, and may go without that majority.
- The leader's state does not fit beside this node's, but fits into the space that the drop frees.

The node is then quarantined with the reason `DROPPED`, and votes as before. The snapshot needs the space, so the node
discards the entries that a majority has applied, and takes new ones only into space that its log has already.
"""

from typing import Final

from raftkv.codec.peer_messages import Health
from raftkv.node.replica.disk_space import LOG_MARGIN_BYTES, DiskSpace
from raftkv.node.replica.interfaces import DurableLog, ReplicaSettings
from raftkv.raft import Raft
from raftkv.raft.messages import Append
from raftkv.raft.types import Index, NodeId
from raftkv.storage.state.directory import DROPPED as DROPPED
from raftkv.storage.state.directory import StateDirectory
from raftkv.support.events import EventLogger

_ENTRY_OVERHEAD_BYTES: Final = 64
"""At least what the log adds to the payload of an entry."""
_MEASUREMENTS: Final = 6
"""How often in `drop_after_ms` a node that keeps its state measures its files again."""


class StateDrop:
    """Applies these rules for one node, whose core is `raft`."""

    def __init__(
        self,
        raft: Raft,
        log: DurableLog,
        state: StateDirectory,
        space: DiskSpace,
        settings: ReplicaSettings,
        events: EventLogger,
    ) -> None:
        self._raft = raft
        self._log = log
        self._state = state
        self._space = space
        self._settings = settings
        self._events = events
        self._peers: dict[NodeId, Health] = {}
        """The last report of each connected peer that has a state."""
        self._blocked_at: Index | None = None
        """The applied index at which the node is blocked."""
        self._decide_at_ms = 0
        self._warned = False
        self._discarded: Index = 0
        self._copied: Index = state.discardable_index
        """The highest index that a majority of the voters has reported as applied, even if one is down now."""

    def heard(self, peer: NodeId, health: Health) -> None:
        """Record a health report from `peer`."""
        if health.quarantined is None and health.admitted:
            self._peers[peer] = health
            if self._space.is_blocked and not self._is_receiving:
                self._copied = max(self._copied, self._applied_by_majority())
        else:
            self.forget(peer)

    def forget(self, peer: NodeId) -> None:
        """Drop the report of `peer`."""
        self._peers.pop(peer, None)

    def is_due(self, now_ms: int, *, has_snapshot: bool) -> bool:
        """Return whether to drop the state now. Call this after each check of the space.

        With `has_snapshot`, a received snapshot is replacing the state, whose files may be gone already.
        """
        if has_snapshot or not self._space.is_blocked or self._raft.quarantined == DROPPED or not self._is_redundant():
            self._blocked_at = None
            return False
        if self._blocked_at != self._raft.applied_index:
            self._blocked_at = self._raft.applied_index
            self._decide_at_ms = now_ms + self._settings.drop_after_ms
            self._warned = False
        if now_ms < self._decide_at_ms:
            return False
        if self._makes_room():
            return True
        self._decide_at_ms = now_ms + self._settings.drop_after_ms // _MEASUREMENTS
        return False

    @property
    def discardable(self) -> Index:
        """The index up to which a node that has dropped its state may discard its log.

        It stops rising once a snapshot fits, because the log must not begin after that snapshot.
        """
        log = self._raft.log
        return max(min(self._known_committed(), log.persisted, self._copied), log.begin.index)

    def _known_committed(self) -> Index:
        """A restart may lower the commit index below the one on which the drop relied. Its record still has that."""
        return max(self._raft.log.committed, self._state.discardable_index)

    def discard_log(self) -> None:
        """Compact the log up to `discardable`. Call this only once the drop is durable."""
        index = self.discardable
        if index > self._raft.log.begin.index:
            self._raft.commit_to(index)  # only here, so that no entry is ever applied on the word of the drop's record
            self._raft.discard_entries(index)
        if index > self._discarded:  # even at the log's start: an earlier snapshot may have left obsolete segments
            self._discarded = index
            self._log.compact(self._raft.log.begin)

    def takes(self, append: Append) -> bool:
        """Return whether a node that has dropped its state stores the entries of `append`."""
        log = self._raft.log
        if append.commit < log.begin.index:  # this leader has to commit them before it has a usable snapshot
            return True
        size = sum(len(entry.payload) + _ENTRY_OVERHEAD_BYTES for entry in append.entries)
        return log.persisted == log.last and size + LOG_MARGIN_BYTES < self._log.room_bytes

    @property
    def _is_receiving(self) -> bool:
        """Whether the state is dropped, and no snapshot has been refused for lack of space."""
        return self._raft.quarantined == DROPPED and self._state.wanted_bytes <= self._space.free_bytes

    def _applied_by_majority(self) -> Index:
        return self._raft.view.agreed({peer: health.applied for peer, health in self._peers.items()})

    def _majority_is_ahead(self) -> bool:
        return self._applied_by_majority() > self._raft.applied_index

    def _is_redundant(self) -> bool:
        return self._raft.quarantined is not None or self._majority_is_ahead()

    def _makes_room(self) -> bool:
        leader = self._peers.get(self._raft.leader or "")
        if leader is None or not leader.state_bytes:
            return False
        missing = leader.state_bytes + self._settings.snapshot_spare_bytes - self._space.free_bytes
        if missing <= 0:
            return False
        missing -= self._freed_bytes()
        if missing > 0 and not self._warned:
            self._warned = True
            self._events.error("follower_needs_space", missing_bytes=missing)
        return missing <= 0

    def _freed_bytes(self) -> int:
        return self._state.freed_by_drop() + self._log.freed_by_compaction(self.discardable)
