"""Makes a PUBLISH wait until this node has applied the writes that were acknowledged before it, by any node.

The message then carries this node's applied index, and the other nodes wait for that (pubsub/held.py). The barrier is
an empty read, so it shares the read index requests of other reads. One covers all requests that its connection has
sent so far, so a pipeline waits once. Requests that a write covers (ordering.py) need no read.

Invariant: the barrier only delays a message. Messages need no majority, so one is published even if its read fails,
there is no leader for `LEADERLESS_MS`, or its client disconnects.
"""

from collections.abc import Callable
from typing import Final

from raftkv.kv.commands.generic import Exists
from raftkv.kv.replies import Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.consistency import Freshness, Level
from raftkv.node.router.interfaces import ReplicaInterface, RouterSettings
from raftkv.node.router.replicated.read_index import UNREACHED
from raftkv.node.router.replicated.read_run import ReadRun
from raftkv.node.router.replicated.requests import ReplicatedRequests
from raftkv.node.router.replicated.targets import InternalReader
from raftkv.raft.ready import Role

LEADERLESS_MS: Final = 1_000
"""How long messages wait for an election."""


class _Read(InternalReader):
    """The `Client` of one barrier, which covers the requests of `connection` before the ticket `until`."""

    def __init__(self, connection: Connection, freshness: Freshness) -> None:
        super().__init__(freshness)
        self.connection = connection
        self.until = connection.next_arrival_ticket

    def end(self) -> None:
        """Let the covered requests proceed."""
        if not self.closed:
            self.closed = True
            self.connection.mark_dirty()

    def reads_answered(self, ticket: int, replies: list[Reply]) -> None:
        self.end()


class PublishBarrier:
    """The barriers of one node's connections.

    Args:
        replica: knows the leader and the applied index.
        requests: takes the reads.
        has_audience: whether any node has a subscriber.
        settings: has the request timeout.
    """

    def __init__(
        self,
        replica: ReplicaInterface,
        requests: ReplicatedRequests,
        has_audience: Callable[[], bool],
        settings: RouterSettings,
    ) -> None:
        self._replica = replica
        self._requests = requests
        self._has_audience = has_audience
        self._settings = settings
        self._latest: dict[Connection, _Read] = {}
        self._leaderless_since_ms: int | None = None
        self._gave_up = False

    def passes(self, connection: Connection, deadline_ms: int) -> bool:
        """Return whether the connection's next request may publish. If not, it is marked dirty once it may."""
        read = self._latest.get(connection)
        if read is None or connection.next_ticket >= read.until:
            if not self._is_needed():
                return True
            freshness = Freshness(Level.LEASE, index=self._requests.acknowledged_early)
            read = self._latest[connection] = _Read(connection, freshness)
            if (
                connection.order.covers(connection.next_ticket, 1)
                and connection.written_index <= self._replica.applied_index
            ):
                read.until, read.closed = connection.order.covered_until, True
                return True
            run = ReadRun(read, 0, [Exists(())], deadline_ms, freshness)
            self._requests.reads.add(run, self._settings.started_ms(deadline_ms))
        return read.closed

    def _is_needed(self) -> bool:
        replica = self._replica
        if replica.role is Role.LEADER and replica.log_is_applied:  # its log has every acknowledged write
            return False
        if (self._gave_up and replica.leader is None) or not self._has_audience():
            return False
        return self._requests.acknowledged_early > replica.applied_index or bool(replica.lacking(UNREACHED))

    def release(self, connection: Connection) -> bool:
        """Let all requests of a connection pass. Return whether one was waiting."""
        read = self._latest.get(connection)
        if read is None or connection.next_ticket >= read.until or not connection.backlog:
            return False
        read.until = connection.next_arrival_ticket
        read.end()
        return True

    def forget(self, connection: Connection) -> None:
        """Forget a closed connection."""
        if (read := self._latest.pop(connection, None)) is not None:
            read.closed = True

    def lead_ended(self) -> None:
        """Stop waiting for writes under RAFTKV.ACK leader, which may be lost."""
        for read in self._latest.values():
            if read.freshness.index > self._replica.applied_index:
                read.end()

    def tick(self, now_ms: int) -> None:
        """End all barriers once there has been no leader for `LEADERLESS_MS`."""
        if self._replica.leader is not None:
            self._leaderless_since_ms, self._gave_up = None, False
        elif self._leaderless_since_ms is None:
            self._leaderless_since_ms = now_ms
        elif not self._gave_up and now_ms - self._leaderless_since_ms >= LEADERLESS_MS:
            self._gave_up = True
            for read in self._latest.values():
                read.end()
