"""Decides how much of a leader's log is retained for peers that receive a snapshot.

Clients keep writing during a transfer. Those entries must stay in the log until the peer has them. Otherwise it would
need another snapshot, and might never catch up.

A peer that dies, or is slower than the clients, must not fill the leader's disk. After a transfer, entries are
therefore retained only until the log has doubled in size, and only while the disk has space.
"""

from raftkv.node.replica.disk_space import DiskSpace
from raftkv.node.replica.snapshot_transfer import SnapshotSender
from raftkv.raft import Raft
from raftkv.raft.types import Index, NodeId


class LogRetention:
    """Tracks the peers that are receiving a snapshot, or are catching up after one."""

    def __init__(self, raft: Raft, sender: SnapshotSender, space: DiskSpace) -> None:
        self._raft = raft
        self._sender = sender
        self._space = space
        self._max_bytes: dict[NodeId, int] = {}
        """For each peer that has received a snapshot, the log size up to which entries are retained for it."""

    def transfer_ended(self, node: NodeId, ok: bool, log_bytes: int) -> None:
        """Record the end of a transfer to `node`, at which time the log has `log_bytes`."""
        if ok:
            self._max_bytes[node] = 2 * log_bytes

    def floor(self, end: Index, log_bytes: int) -> Index:
        """Return the highest index, at most `end`, up to which the log may be compacted. `log_bytes` is its current
        size."""
        progress, short = self._raft.progress(), self._space.disk_is_full
        floor = end if self._sender.floor is None else min(end, self._sender.floor)
        for node, max_bytes in list(self._max_bytes.items()):
            known = progress.get(node)
            if known is None or known.match >= end or log_bytes > max_bytes or short:
                del self._max_bytes[node]
            else:
                floor = min(floor, max(known.match, self._raft.log.begin.index))
        return floor

    def replicated(self, end: Index) -> Index:
        """Return the highest index, at most `end`, that every connected peer of a leader has."""
        progress = self._raft.progress()
        return min([end, *(known.match for node, known in progress.items() if self._space.is_connected(node))])

    def worth_compacting(self, log_bytes: int) -> bool:
        """Return whether compaction could free over a quarter of the applied entries, or the disk is full.

        This avoids repeated, useless flushes while a transfer holds the log back.
        """
        end, begin = self._raft.applied_index, self._raft.log.begin.index
        return self._space.disk_is_full or self.floor(end, log_bytes) - begin > (end - begin) // 4
