"""Decides when a follower whose disk is full drops its state, to make room for a smaller snapshot.

Such a follower never reaches the deletes that would free its disk: the writes before them do not fit, and neither does
a snapshot beside its own state. It drops the state once all of this holds:

- It has been blocked for `STALL_MS`, and has applied nothing. Trimming the log and the history did not help.
- A majority of the voters have a newer state. Of several nodes that drop theirs at once, the one that is furthest ahead
  still sees a majority that does not. So the cluster always keeps a majority of copies.
- The leader's state does not fit beside this node's, and is likely to fit in its place.

The node is then quarantined with the reason `DROPPED`. It votes as before. Unlike other quarantined nodes, it takes no
entries until the snapshot is installed, and discards those that a majority has applied: the snapshot needs the space.
"""

from __future__ import annotations

from typing import Final

from raftkv.codec.peer_messages import Health
from raftkv.raft import Raft
from raftkv.raft.types import Index, NodeId
from raftkv.replica.disk_space import DiskSpace
from raftkv.replica.interfaces import DurableLog
from raftkv.storage.state.directory import SPARE_BYTES

STALL_MS: Final = 3_000

DROPPED: Final = "the disk was full, so the node dropped its state to make room for a snapshot"
"""It is stored with the quarantine, and recognized after a restart."""


class StateDrop:
    """Applies these rules for one node, whose core is `raft`."""

    def __init__(self, raft: Raft, log: DurableLog, space: DiskSpace) -> None:
        self._raft = raft
        self._log = log
        self._space = space
        self._peers: dict[NodeId, Health] = {}
        """The last report of each connected peer that has a state."""
        self._blocked: tuple[Index, int] | None = None
        """The applied index at which the node is blocked, and since when."""
        self._copied: Index = 0
        """The highest index that a majority of the voters has reported as applied, even if one is down now."""

    def heard(self, peer: NodeId, health: Health) -> None:
        """Record a health report from `peer`."""
        if health.quarantined is None and health.admitted:
            self._peers[peer] = health
            if self._space.is_blocked or self._raft.quarantined == DROPPED:
                self._copied = max(self._copied, self._applied_by_majority())
        else:
            self.forget(peer)

    def forget(self, peer: NodeId) -> None:
        """Drop the report of `peer`."""
        self._peers.pop(peer, None)

    def is_due(self, now_ms: int) -> bool:
        """Return whether to drop the state now. Call this after each check of the space."""
        applied = self._raft.applied_index
        if not self._space.is_blocked or self._raft.quarantined == DROPPED or not self._majority_is_ahead():
            self._blocked = None
            return False
        if self._blocked is None or self._blocked[0] != applied:
            self._blocked = applied, now_ms
        return now_ms - self._blocked[1] >= STALL_MS and self._makes_room()

    @property
    def discardable(self) -> Index:
        """The index up to which a node that has dropped its state may discard its log."""
        log = self._raft.log
        return min(log.committed, log.persisted, self._copied)

    def _applied_by_majority(self) -> Index:
        return self._raft.view.agreed({peer: health.applied for peer, health in self._peers.items()})

    def _majority_is_ahead(self) -> bool:
        return self._applied_by_majority() > self._raft.applied_index

    def _makes_room(self) -> bool:
        leader, space = self._peers.get(self._raft.leader or ""), self._space
        if leader is None or not leader.state_bytes:
            return False
        return 0 < leader.state_bytes + SPARE_BYTES - space.free_bytes <= space.store_bytes + self._log.size_bytes
