"""How the writes that were collected leave: this node proposes them if it leads, and forwards them to the leader otherwise."""

from __future__ import annotations

from collections.abc import Callable

from raftkv.codec.peer_messages import ForwardWrites, WritesRefused
from raftkv.kv.batch import SessionBatch
from raftkv.kv.replies import Failure
from raftkv.raft.types import NodeId
from raftkv.router.interfaces import RouterSettings
from raftkv.router.writes.proposer import Outcome, Proposer
from raftkv.router.writes.session import WriteSession


class WriteSender:
    """Lets writes leave at the end of a turn, or holds them back for others to join.

    Args:
        settings: the bounds.
        writes: this node's.
        proposals: the leader's batch, also of other nodes' writes.
        send: sends a frame to a node; False when it surely did not leave.
        wake: asks for another turn.
    """

    def __init__(
        self,
        settings: RouterSettings,
        writes: WriteSession,
        proposals: Proposer,
        send: Callable[[NodeId, object], bool],
        wake: Callable[[], None],
    ) -> None:
        self._settings = settings
        self._writes = writes
        self._proposer = proposals
        self._send = send
        self._wake = wake
        self._gathered = 0
        """Turns at which the writes that wait were held back."""
        self.refusals: dict[NodeId, str] = {}
        """Why another node would take no write at present if it led; an empty text says that it would."""

    def flush(self, leader: NodeId | None, now_ms: int, *, leading: bool) -> None:
        """Let leave what may now. `leader` leads as far as known; `leading`: this node does."""
        if self._lingering():
            return
        if leading:
            self._propose(leader, now_ms)
        elif leader is not None and self.refusals.get(leader):
            self._writes.fail_queued(Failure("CLUSTERDOWN", self.refusals[leader]))
        elif leader is not None and not self._writes.paused(now_ms):
            self._forward(leader, now_ms)

    def forwarded(self, node: NodeId, group: SessionBatch, leader: NodeId | None, *, leading: bool) -> None:
        """Have `group`, of another `node`, proposed with the next, or tell why not. The other arguments are those of `flush`."""
        reason = self._proposer.accept(node, group) if leading else "not the leader"
        if reason is not None:
            self._refuse(node, group, reason, leader)

    def unsent(self, leader: NodeId | None, *, leading: bool) -> Failure:
        """What to say of a request whose time is over and that never left this node. The arguments are those of `flush`."""
        seconds = self._settings.timeout_ms / 1000
        if leading:
            return Failure("OVERLOADED", f"the request was not taken up within {seconds:g} s; it did not happen")
        if leader is not None:
            return Failure(
                "CLUSTERDOWN", f"the leader {leader} did not answer within {seconds:g} s; the request did not happen"
            )
        return Failure("CLUSTERDOWN", f"there was no leader for {seconds:g} s; the request did not happen")

    def _lingering(self) -> bool:
        """Whether the writes that wait are held back until the next turn, because others are likely to join them."""
        if (
            not self._writes.take_new_writes_flag()
            or not self._writes.has_concurrent_writers
            or self._gathered + 1 >= self._settings.gather_flushes
        ):
            self._gathered = 0
            return False
        self._gathered += 1
        self._wake()
        return True

    def _propose(self, leader: NodeId | None, now_ms: int) -> None:
        outcome = self._proposer.propose(now_ms)
        if outcome is Outcome.BUSY and self._proposer.unavailable is not None:
            reason = self._proposer.unavailable
            self._writes.fail_queued(Failure("CLUSTERDOWN", reason))
            for node, group in self._proposer.give_back():
                self._refuse(node, group, reason, leader)

    def _refuse(self, node: NodeId, group: SessionBatch, reason: str, leader: NodeId | None) -> None:
        self._send(node, WritesRefused(group.session, group.first, reason[:1000], leader))

    def _forward(self, leader: NodeId, now_ms: int) -> None:
        writes = self._writes
        while writes.waiting and writes.ahead < self._settings.groups_ahead:
            sealed = writes.take(now_ms)
            if sealed is None:
                return
            if not self._send(leader, ForwardWrites(sealed.group)):
                writes.put_back(sealed)
                writes.hold(now_ms)
                return
            writes.transmitted(sealed, now_ms)
