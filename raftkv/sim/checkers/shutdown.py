"""Checks what a graceful shutdown promises, unless it runs into its timeout.

- A voter does not keep its vote while a learner waits for it. Here only the lack of a leader excuses the timeout.
- Every request that the node accepted from a client that is still connected has been answered.
- The node does not stop as leader while another voter is connected.
"""

from collections import Counter
from collections.abc import Collection

from raftkv.node.shutdown import DRAIN_TIMEOUT_MS, HANDOVER_TIMEOUT_MS
from raftkv.raft import Raft, Role
from raftkv.raft.types import NodeId
from raftkv.sim.coverage.probes import Probes
from raftkv.sim.trace import Violation


class ShutdownChecker:
    """Observes one process of the node `name`."""

    def __init__(self, name: NodeId, probes: Probes) -> None:
        self._name = name
        self._probes = probes
        self._unanswered: Counter[int] = Counter()
        self._started_ms = 0
        self._successors: set[tuple[NodeId, int]] = set()

    def submitted(self, connection: int, count: int) -> None:
        """Record `count` requests on an open connection."""
        if connection in self._unanswered:
            self._unanswered[connection] += count

    def replied(self, connection: int, count: int) -> None:
        """Record `count` replies on a connection."""
        self.submitted(connection, -count)

    def opened(self, connection: int) -> None:
        """Record a new connection."""
        self._unanswered[connection] = 0

    def closed(self, connection: int) -> None:
        """Record the end of a connection, which needs no more replies."""
        del self._unanswered[connection]

    def started(self, raft: Raft, now_ms: int) -> None:
        """Record the start of the shutdown."""
        self._started_ms, self._successors = now_ms, self._probes.successors(self._name)
        self._probes.shuts_down(raft, has_requests=bool(+self._unanswered))

    def finished(self, raft: Raft, connected: Collection[NodeId], now_ms: int, on_sockets: int = 0) -> None:
        """Check the node as it stops. `on_sockets` counts the unanswered requests of its `ClientPort`.

        Raises:
            Violation: it stops too early.
        """
        successors = sorted(name for name, _ in self._successors & self._probes.successors(self._name))
        may_give_up = raft.leader is None and now_ms - self._started_ms >= HANDOVER_TIMEOUT_MS
        if (learners := [name for name in successors if name in connected]) and not may_give_up:
            raise Violation("shutdown hands over", f"{self._name} stops with its vote, although {learners} wait")
        if now_ms - self._started_ms >= DRAIN_TIMEOUT_MS:
            return
        if waiting := (+self._unanswered).total() + on_sockets:
            raise Violation("shutdown drains", f"{self._name} stops with {waiting} requests unanswered")
        if raft.role is Role.LEADER and (voters := sorted(set(connected) & set(raft.view.voting))):
            raise Violation("shutdown transfers", f"{self._name} stops as leader although {voters} are connected")
