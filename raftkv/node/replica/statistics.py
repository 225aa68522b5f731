"""`ReplicaStatistics`: what a replica counts and times for monitoring. The time spent applying also schedules flushes."""

from collections import deque
from collections.abc import Callable
from typing import Final

from raftkv.raft.ready import Role, RoleChange
from raftkv.raft.types import Index
from raftkv.support.histogram import Histogram

ROLE_CHANGES_KEPT: Final = 100


class ReplicaStatistics:
    """The counters and timings of one replica, since its start."""

    def __init__(self) -> None:
        self.clock: Callable[[], float] = float
        """Returns seconds. The server sets a real clock; with the default, all durations are 0."""
        self.apply = Histogram()
        self.commit = Histogram()
        self.leading = False
        self.uncommitted: deque[tuple[Index, float]] = deque()
        """The entries that this leader has appended and not yet committed, each with the time of its append."""
        self.role_changes: deque[tuple[int, RoleChange]] = deque(maxlen=ROLE_CHANGES_KEPT)
        """The latest changes, each with its monotonic time in milliseconds."""
        self.leaderless_since_ms: int | None = 0
        """The monotonic time at which the node lost its leader: 0 before the first, and None while it has one."""
        self.elections = 0
        """The terms in which this node was a candidate."""
        self.leader_changes = 0
        """The terms in which this node has known a leader, apart from the term that it found on its disk."""
        self.snapshots_sent = 0
        self.snapshots_failed = 0
        self.snapshots_installed = 0
        self._election_term = 0
        self._leader_term = 0

    def role_changed(self, change: RoleChange, now_ms: int) -> None:
        """Record a change of role, term or known leader."""
        if not self.role_changes and change.role not in (Role.CANDIDATE, Role.LEADER) and change.leader is None:
            self._leader_term = change.term  # a restarted node that finds this term's leader has seen no change
        self.role_changes.append((now_ms, change))
        self.leading = change.role is Role.LEADER
        self.uncommitted.clear()
        if change.leader is not None:
            self.leaderless_since_ms = None
        elif self.leaderless_since_ms is None:
            self.leaderless_since_ms = now_ms
        # A sole voter wins within one Ready, and is never reported as a candidate.
        if change.role in (Role.CANDIDATE, Role.LEADER) and change.term > self._election_term:
            self._election_term = change.term
            self.elections += 1
        if change.leader is not None and change.term > self._leader_term:
            self._leader_term = change.term
            self.leader_changes += 1

    def snapshot_sent(self, ok: bool) -> None:
        """Count the end of a transfer to a peer."""
        self.snapshots_sent += ok
        self.snapshots_failed += not ok
