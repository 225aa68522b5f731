"""Whether a node can serve clients, for those who decide by `/readyz` where to send them, and which node to restart next."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftkv.codec.peer_messages import Health
from raftkv.raft.node import Raft
from raftkv.raft.types import Index, NodeId
from raftkv.replica.replica import Replica
from raftkv.server.http import Check

MOST_BEHIND: Final = 1_000
"""So many entries behind, a node answers within moments."""


class Readiness:
    """Looks at a node when it is asked, and remembers what was committed then.

    Args:
        replica: that of the node.
        health_of: what another node tells of itself, if it is connected.
        now_ms: the monotonic clock.
        patience_ms: for how long what is committed may not be applied.
    """

    def __init__(
        self,
        replica: Replica,
        health_of: Callable[[NodeId], Health | None],
        now_ms: Callable[[], int],
        patience_ms: int,
    ) -> None:
        self._replica = replica
        self._health_of = health_of
        self._now_ms = now_ms
        self._patience_ms = patience_ms
        self._goal: tuple[Index, int] | None = None
        """What was committed and not yet applied when this was asked, and when that was."""

    def check(self) -> Check:
        """Whether clients would be served, and why not."""
        raft = self._replica.raft
        problem = ""
        if raft.fenced is not None:
            problem = f"the state is being rebuilt: {raft.fenced}"
        elif raft.leader is None:
            problem = "no leader is known"
        elif not self._replica.ready_to_serve:
            problem = "the state is being replaced"
        elif not _counts(raft):
            problem = "the node does not count yet: `raftkv status` shows its role"
        elif raft.disk_hangs:
            problem = "the disk hangs"
        elif not self._keeps_up(raft.leader):
            return Check(False, f"the node is behind: it has applied entry {self._replica.applied_index}")
        if problem:
            self._goal = None
        return Check(not problem, problem or "ok")

    def _keeps_up(self, leader: NodeId) -> bool:
        """Whether the state is not far behind what is committed, and has what was a while ago."""
        health, applied, now_ms = self._health_of(leader), self._replica.applied_index, self._now_ms()
        committed = max(self._replica.raft.committed, 0 if health is None else health.committed)
        if self._goal is None or applied >= self._goal[0]:
            self._goal = committed, now_ms
        return committed - applied <= MOST_BEHIND and now_ms - self._goal[1] <= self._patience_ms


def _counts(raft: Raft) -> bool:
    """Whether this very node votes or stands by, as far as its log tells. One that joins has not heard what is committed, and one that came
    back without its data is missed as much as before."""
    configuration = raft.configuration
    return raft.view.knows(raft.node, raft.incarnation) and raft.node in (
        *configuration.voters,
        *configuration.standbys,
    )
