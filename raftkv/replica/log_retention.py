"""What of a leader's log stays for nodes that it brings up to date.

A snapshot takes its time, and meanwhile clients write. All of that has to be in the log when the snapshot has arrived, and until its
receiver has it: else that would need another snapshot, during which as much is written again, and never catch up (HAZARDS 34). But a node
that dies then, or is slower than the clients, must not fill the disk of its leader. So the log waits for it until it has become twice as
long as it was when the snapshot had arrived, and only while there is space: the node may have none itself, and never go on.
"""

from __future__ import annotations

from raftkv.raft import Raft
from raftkv.raft.types import Index, NodeId
from raftkv.replica.disk_space import DiskSpace
from raftkv.replica.snapshot_transfer import SnapshotSender


class LogRetention:
    """The nodes that get a snapshot, or have got one and are not at the end of the log yet.

    Args:
        raft: the core.
        sender: knows which snapshots are on their way.
        space: knows whether there is some.
    """

    def __init__(self, raft: Raft, sender: SnapshotSender, space: DiskSpace) -> None:
        self._raft = raft
        self._sender = sender
        self._space = space
        self._most_bytes: dict[NodeId, int] = {}
        """Who has got a snapshot, and how long the log may become because of that."""

    def transfer_ended(self, node: NodeId, ok: bool, log_bytes: int) -> None:
        """A snapshot has arrived at `node` if all went well, and the log takes `log_bytes`."""
        if ok:
            self._most_bytes[node] = 2 * log_bytes

    def floor(self, end: Index, log_bytes: int) -> Index:
        """What of the log, which takes `log_bytes`, has to stay: all that follows this entry. Who has everything up to `end` needs nothing
        of it."""
        progress, short = self._raft.progress(), self._space.out_of_space is not None
        floor = end if self._sender.floor is None else min(end, self._sender.floor)
        for node, most_bytes in list(self._most_bytes.items()):
            known = progress.get(node)
            if known is None or known.match >= end or log_bytes > most_bytes or short:
                del self._most_bytes[node]
            else:
                floor = min(floor, max(known.match, self._raft.log.begin.index))
        return floor

    def lets_cut(self, log_bytes: int) -> bool:
        """Whether a good part of the log may go now. Else it is not worth writing the state to disk for that, again and again while a
        snapshot is sent, as long as there is space."""
        end, begin = self._raft.applied_index, self._raft.log.begin.index
        return self._space.out_of_space is not None or self.floor(end, log_bytes) - begin > (end - begin) // 4
