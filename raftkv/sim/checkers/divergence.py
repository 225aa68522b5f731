"""Tracks the states that have diverged through the `diverge` fault, and checks how the cluster reacts to them.

A state is diverged from the miscalculated entry on, and so is every state computed from it. The checker identifies
these states by digest, so it need not follow snapshots, or crashes that undo the wrong entry. The injected error is a
row that no command reads. Clients therefore get correct replies in the meantime, and all other checks stay in force on
that node.

Only a node that has miscalculated may be quarantined, and replicas may be reported to differ only after a node has
miscalculated.
"""

from typing import Final

from raftkv.raft.types import NodeId
from raftkv.sim.coverage.probes import Probes
from raftkv.sim.trace import Violation

DIVERGED_ROW: Final = b"mfaulty"
"""The extra row that a miscalculating state machine writes."""


class DivergenceChecker:
    """The diverged nodes and states of one cluster."""

    def __init__(self, probes: Probes) -> None:
        self._probes = probes
        self._nodes: set[NodeId] = set()
        self._digests: set[bytes] = set()

    def computed(self, node: NodeId, before: bytes, after: bytes, miscalculated: bool) -> None:
        """Record that `node` has applied an entry, which changed its digest from `before` to `after`."""
        if miscalculated:
            self._nodes.add(node)
        if miscalculated or before in self._digests:
            self._digests.add(after)

    def has_diverged(self, digest: bytes) -> bool:
        """Return whether the state with this digest has diverged."""
        return digest in self._digests

    def check_origin(self, node: NodeId) -> None:
        """Check that `node`, whose state has diverged, miscalculated itself and did not get that state from a peer."""
        if node not in self._nodes:
            raise Violation("equal states", f"{node} has received a diverged state from a peer")

    def replicas_differ(self, node: NodeId) -> None:
        """Check the report of `node` that replicas differ."""
        self._probes.replicas_differ()
        if not self._nodes:
            raise Violation("healthy replicas", f"{node} says that replicas differ, but no machine has miscalculated")

    def quarantined(self, node: NodeId) -> None:
        """Check that `node`, which is being quarantined, has miscalculated."""
        if node not in self._nodes:
            raise Violation("quarantine", f"{node} is quarantined, but its machine has not miscalculated")
