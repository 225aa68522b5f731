"""Lets every node know that the leader is in a long dry run, so that the writes that wait for it do not time out.

A dry run has time limits of its own, and the leader's reports end with it.
"""

from collections.abc import Callable
from typing import Final

from raftkv.codec.peer_messages import PeerMessage, ScriptRunning
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.node.router.scripts.dry_runs import DryRuns
from raftkv.raft.types import NodeId

REPORT_AFTER_MS: Final = 250
REPORT_LASTS_MS: Final = 1_000

_NO_INDEX: Final = 1 << 62
"""An index that no member has, so that `lacking` lists all other members."""


class ScriptProgress:
    """Both ends of the reports."""

    def __init__(
        self, replica: ReplicaInterface, dry_runs: DryRuns, send: Callable[[NodeId, PeerMessage], object]
    ) -> None:
        self._replica = replica
        self._dry_runs = dry_runs
        self._send = send
        self._running_until_ms = 0

    def is_running(self, now_ms: int) -> bool:
        """Return whether the leader is known to be in a long dry run."""
        return now_ms < self._running_until_ms

    def tick(self, now_ms: int) -> None:
        """Report this node's dry run, if it is long."""
        if self._dry_runs.running and now_ms - self._dry_runs.started_ms >= REPORT_AFTER_MS:
            self.received(self._replica.node, now_ms)
            for node in self._replica.lacking(_NO_INDEX):
                self._send(node, ScriptRunning())

    def received(self, node: NodeId, now_ms: int) -> None:
        """Handle a report from `node`."""
        if node == self._replica.leader:
            self._running_until_ms = now_ms + REPORT_LASTS_MS
