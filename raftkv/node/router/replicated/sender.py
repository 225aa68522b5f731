"""Sends this node's writes: to the proposer if it leads, and otherwise to the leader."""

from collections.abc import Callable

from raftkv.codec.peer_messages import ForwardWrites, WritesRefused
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.kv.batch import SessionBatch
from raftkv.kv.replies import Failure
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.replicated.proposer import Proposer, StopReason
from raftkv.node.router.replicated.session import WriteSession
from raftkv.raft.types import NodeId


class WriteSender:
    """Sends the queued writes at the end of a loop iteration, or lets them linger so that more can join.

    Args:
        settings: the limits.
        writes: this node's write session.
        proposer: builds log entries while this node leads.
        send: sends a message to a peer; returns False if it certainly was not sent.
        wake: asks for another flush.
    """

    def __init__(
        self,
        settings: RouterSettings,
        writes: WriteSession,
        proposer: Proposer,
        send: Callable[[NodeId, object], bool],
        wake: Callable[[], None],
    ) -> None:
        self._settings = settings
        self._writes = writes
        self._proposer = proposer
        self._send = send
        self._wake = wake
        self._lingered = 0
        """The number of flushes for which the queued writes have lingered."""
        self._reports: dict[NodeId, tuple[str, GrowthLimit | None]] = {}
        """For each peer, why it would refuse every write as leader, and its limit on growth."""

    def peer_reported(self, node: NodeId, reason: str, room_bytes: int | None) -> None:
        """Record what `node` would accept as leader. The arguments are as in its `Health`."""
        self._reports[node] = (reason, None) if room_bytes is None else ("", GrowthLimit(room_bytes, reason))

    def forget(self, node: NodeId) -> None:
        """Drop the report of a disconnected peer."""
        self._reports.pop(node, None)

    def has_space(self, node: NodeId) -> bool:
        """Return whether `node` accepts writes, and has not reported that it is short of space."""
        refusal, growth_limit = self._reports.get(node, ("", None))
        return not refusal and (growth_limit is None or not growth_limit.is_short)

    def flush(self, leader: NodeId | None, now_ms: int, *, leading: bool) -> None:
        """Send what may be sent now. `leader` is the known leader, and `leading` says whether that is this node."""
        if self._lingering():
            return
        if leading:
            self._propose(leader, now_ms)
        elif leader is not None:
            refusal, self._writes.growth_limit = self._reports.get(leader, ("", None))
            if refusal:
                self._fail_writes(refusal)
            else:
                self._forward(leader, now_ms)

    def forwarded(self, node: NodeId, session_batch: SessionBatch, leader: NodeId | None, *, leading: bool) -> None:
        """Pass a session batch forwarded by `node` to the proposer, or send a refusal."""
        reason = self._proposer.accept(node, session_batch) if leading else "not the leader"
        if reason is not None:
            self._refuse(node, session_batch, reason, leader)

    def unsent(self, leader: NodeId | None, *, leading: bool) -> Failure:
        """Return the definite error for a request that timed out without leaving this node."""
        seconds = self._settings.timeout_ms / 1000
        if leading:
            return Failure(
                "CLUSTERDOWN", f"the request could not enter the log within {seconds:g} s; it did not happen"
            )
        if leader is not None:
            return Failure(
                "CLUSTERDOWN", f"the leader {leader} did not answer within {seconds:g} s; the request did not happen"
            )
        return Failure("CLUSTERDOWN", f"there was no leader for {seconds:g} s; the request did not happen")

    def _lingering(self) -> bool:
        """Return whether to hold the queued writes for one more flush, because more are likely to arrive."""
        arriving, self._writes.has_new_writes = self._writes.has_new_writes, False
        if (
            not arriving
            or not self._writes.has_concurrent_writers
            or self._lingered + 1 >= self._settings.gather_flushes
        ):
            self._lingered = 0
            return False
        self._lingered += 1
        self._wake()
        return True

    def _propose(self, leader: NodeId | None, now_ms: int) -> None:
        outcome = self._proposer.propose(now_ms)
        if outcome is StopReason.BUSY and self._proposer.unavailable is not None:
            reason = self._proposer.unavailable
            self._fail_writes(reason)
            for node, session_batch in self._proposer.give_back():
                self._refuse(node, session_batch, reason, leader)

    def _fail_writes(self, reason: str) -> None:
        """Fail the queued writes, because the log takes nothing. The reads among them do not need it."""
        self._writes.withdraw_reads()
        self._writes.fail_queued(Failure("CLUSTERDOWN", reason))

    def _refuse(self, node: NodeId, session_batch: SessionBatch, reason: str, leader: NodeId | None) -> None:
        self._send(node, WritesRefused(session_batch.session, session_batch.first, reason[:1000], leader))

    def _forward(self, leader: NodeId, now_ms: int) -> None:
        writes = self._writes
        while writes.waiting and writes.ahead < self._settings.session_batches_ahead:
            pending = writes.take(now_ms)
            if pending is None:
                return
            if not self._send(leader, ForwardWrites(pending.session_batch)):
                writes.put_back(pending)
                writes.hold(now_ms)
                return
            writes.transmitted(pending, now_ms)
