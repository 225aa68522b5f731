"""Graceful shutdown: turn new requests away, answer those in flight, and transfer leadership.

It may also give up its vote or its place (`membership.leaving`). The node keeps running meanwhile. The
runtime closes the sockets and the storage afterwards.
"""

import contextlib
from collections.abc import Callable
from typing import Final

from raftkv.errors import InvalidRequest, Refused
from raftkv.node.driver import Driver
from raftkv.node.interfaces import NodeRuntime
from raftkv.node.replica.replica import Replica
from raftkv.node.router.frontend.stopping import FINISH_MS
from raftkv.node.router.router import Router
from raftkv.raft import Role

POLL_MS: Final = 5
"""Interval at which the runtime calls `GracefulShutdown.poll`."""
DRAIN_TIMEOUT_MS: Final = 5_000
"""The longest wait for queued requests and for the leadership transfer. Those that remain are then refused."""
COMMIT_TIMEOUT_MS: Final = 3_000
"""The further wait for writes that are in the log, which cannot be refused. A stalled cluster does not get it."""
TRANSFER_AFTER_MS: Final = FINISH_MS + 1_000
"""A leader starts the transfer after this long even if requests remain, because they may never finish."""
TRANSFER_RETRY_MS: Final = 1_000
HANDOVER_TIMEOUT_MS: Final = 20_000
"""A voter stops this long after the shutdown began, even if its successor has not got its vote."""


class GracefulShutdown:
    """The graceful shutdown of one node. It begins with the first `poll`. `leave` is `Leaving.poll`."""

    def __init__(
        self,
        driver: Driver,
        runtime: NodeRuntime,
        replica: Replica,
        router: Router,
        leave: Callable[[int], bool] = lambda now_ms: True,
    ) -> None:
        self._leave = leave
        self._driver = driver
        self._runtime = runtime
        self._replica = replica
        self._router = router
        self._started_ms: int | None = None
        self._next_transfer_ms = 0
        self._transfer_timeout_ms = DRAIN_TIMEOUT_MS
        self._refused = self._has_drain_expired = False
        self.finished = False
        """Whether the node may stop: it has drained, or the timeout has expired."""

    def poll(self) -> None:
        """Advance the shutdown. Call this every `POLL_MS` until `finished` is true."""
        now_ms = self._runtime.monotonic_ms()
        if self._started_ms is None:
            self._started_ms = self._next_transfer_ms = now_ms
        elapsed_ms = now_ms - self._started_ms
        self._runtime.submit_requests()
        drained = self._router.drain(elapsed_ms)
        # When the leader changes, some Sentinel clients drop their connections and resend the writes in flight.
        is_transfer_due = drained or elapsed_ms > TRANSFER_AFTER_MS
        if is_transfer_due:
            self._router.front_end.stop_serving()
        self._driver.wake()
        if elapsed_ms >= DRAIN_TIMEOUT_MS and not self._end_drain(now_ms, elapsed_ms, drained=drained):
            return
        may_leave = drained or self._has_drain_expired
        if may_leave and not self._leave(now_ms):
            if elapsed_ms < HANDOVER_TIMEOUT_MS:  # a leader then still needs time for the transfer
                self._transfer_timeout_ms = max(DRAIN_TIMEOUT_MS, elapsed_ms + TRANSFER_RETRY_MS)
            else:
                reason = "the node keeps its vote, although a learner waits; keep its disk until the cluster serves"
                self._replica.events.warning("handover_incomplete", reason=reason)
                self._finish(drained=drained)
        elif not self._can_transfer() or elapsed_ms >= self._transfer_timeout_ms:
            if may_leave:
                self._finish(drained=drained)
        elif is_transfer_due and now_ms >= self._next_transfer_ms:
            self._next_transfer_ms = now_ms + TRANSFER_RETRY_MS
            with contextlib.suppress(Refused, InvalidRequest):
                self._replica.transfer_leadership(None)

    def _end_drain(self, now_ms: int, elapsed_ms: int, *, drained: bool) -> bool:
        """Refuse what still waits. Return whether the writes in the log have been answered, or will not be soon."""
        self._router.refuse_waiting()
        if not self._refused:  # the next loop iteration delivers the errors
            self._refused = True
            return False
        is_moving = self._router.requests.writes.answered_after(now_ms - COMMIT_TIMEOUT_MS)
        self._has_drain_expired |= drained or not is_moving or elapsed_ms >= DRAIN_TIMEOUT_MS + COMMIT_TIMEOUT_MS
        return self._has_drain_expired

    def _finish(self, *, drained: bool) -> None:
        self.finished = True
        if not drained or self._can_transfer():
            in_flight, role = self._router.counts().held, str(self._replica.role)
            self._replica.events.warning("drain_incomplete", in_flight=in_flight, role=role)

    def _can_transfer(self) -> bool:
        """Return whether this node leads and another voter is connected."""
        raft = self._replica.raft
        return raft.role is Role.LEADER and any(map(self._runtime.is_connected, raft.view.voting))
