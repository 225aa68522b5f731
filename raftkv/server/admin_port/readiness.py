"""The readiness check behind `/readyz`, which load balancers and rolling restarts use."""

from collections.abc import Callable
from typing import Final

from raftkv.codec.peer_messages import Health
from raftkv.node.membership.join import has_place
from raftkv.node.replica.replica import Replica
from raftkv.raft.types import Index, NodeId
from raftkv.server.admin_port.http import Check

MAX_LAG: Final = 1_000
"""A node that lags by at most this many entries still answers promptly."""


class Readiness:
    """Checks whether a node can serve clients. Between checks, it remembers the commit index to detect stalled
    applying.

    Args:
        replica: the node's replica.
        health_of: returns the current health report of a peer, or None.
        now_ms: the monotonic clock.
        max_apply_delay_ms: how long a committed entry may stay unapplied.
        is_full: whether a lack of disk space keeps the node from catching up.
    """

    def __init__(
        self,
        replica: Replica,
        health_of: Callable[[NodeId], Health | None],
        now_ms: Callable[[], int],
        max_apply_delay_ms: int,
        is_full: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_full = is_full
        self._replica = replica
        self._health_of = health_of
        self._now_ms = now_ms
        self._max_apply_delay_ms = max_apply_delay_ms
        self._goal: tuple[Index, int] | None = None
        """The commit index that the node had yet to apply at an earlier check, and the time of that check."""
        self._caught_up = False
        """Whether the node has caught up since it started or last had a problem."""
        self._catch_up_index: Index | None = None

    def check(self) -> Check:
        """Return whether the node can serve clients, and if not, why."""
        raft = self._replica.raft
        problem = ""
        if raft.quarantined is not None:
            problem = f"the state is being rebuilt: {raft.quarantined}"
        elif raft.leader is None:
            problem = "no leader is known"
        elif not self._replica.ready_to_serve:
            problem = self._unless_full("the state is being replaced")
        elif not raft.view.knows(raft.node, raft.incarnation):
            problem = f"the node has lost its data and does not count: run `raftkv member replace {raft.node}`"
        elif not has_place(raft, self._replica.waits_for_vote):
            problem = "the node is not a voter or standby yet: `raftkv status` shows its role"
        elif raft.disk_hangs:
            problem = self._unless_full("the disk hangs")
        elif not (self._has_caught_up(raft.leader) and self._keeps_up(raft.leader)):
            lag = f"the node is lagging: it has applied entry {self._replica.applied_index}"
            return Check(False, self._unless_full(lag))
        if problem:
            self._goal, self._caught_up, self._catch_up_index = None, False, None
        return Check(not problem, problem or "ok")

    def _unless_full(self, symptom: str) -> str:
        """Return `symptom`, or the lack of space that causes it."""
        if self._is_full():
            return "the disk is full, so the node cannot catch up: free some space, or delete data"
        return symptom

    def _has_caught_up(self, leader: NodeId) -> bool:
        """Return whether the node has applied all that the leader had committed when the node first heard from it.

        A small lag proves nothing here: a few entries can be very large, or be available only as a snapshot. Until the
        leader reports, the node does not know its lag at all.
        """
        if not self._caught_up and (health := self._health_of(leader)) is not None:
            if self._catch_up_index is None:
                self._catch_up_index = health.committed
            self._caught_up = self._replica.applied_index >= self._catch_up_index
        return self._caught_up

    def _keeps_up(self, leader: NodeId) -> bool:
        """Return whether the applied index is close to the commit index and has reached the earlier goal in time."""
        health, applied, now_ms = self._health_of(leader), self._replica.applied_index, self._now_ms()
        committed = max(self._replica.raft.committed, 0 if health is None else health.committed)
        if self._goal is None or applied >= self._goal[0]:
            self._goal = committed, now_ms
        return committed - applied <= MAX_LAG and now_ms - self._goal[1] <= self._max_apply_delay_ms
