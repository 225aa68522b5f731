"""Remembers the peers whose data comes from a separately created cluster, for the log and the status."""

import time
from typing import Final

from raftkv.raft.types import NodeId
from raftkv.support.events import EventLogger

RECENT_SECONDS: Final = 5.0
"""A node without a leader dials far more often than this."""
LOG_AGAIN_SECONDS: Final = 300.0
"""A peer is logged again after it has stayed away for this long."""
MAX_PEERS: Final = 128


class UnrelatedPeers:
    """The last refusal of each such peer."""

    def __init__(self, events: EventLogger) -> None:
        self._events = events
        self._refusals: dict[NodeId, tuple[float, str]] = {}

    def note(self, node: NodeId, reason: str) -> None:
        """Record that this node and `node` have refused each other."""
        now_s, earlier = time.monotonic(), self._refusals.pop(node, None)
        if earlier is None or now_s - earlier[0] > LOG_AGAIN_SECONDS:
            self._events.error("other_founding", peer=node, reason=reason)
        self._refusals[node] = now_s, reason
        if len(self._refusals) > MAX_PEERS:
            del self._refusals[next(iter(self._refusals))]

    def recent(self) -> dict[NodeId, str]:
        """Return the reason for each peer that is still being refused."""
        since_s = time.monotonic() - RECENT_SECONDS
        return {node: reason for node, (at_s, reason) in sorted(self._refusals.items()) if at_s > since_s}
