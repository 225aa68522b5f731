"""States that have gone astray: what a node computed is not what the log says, and nothing but digests can tell.

A state is astray from the entry at which its machine miscalculates, and so is whatever is computed from it. Digests say which those are:
no two states that differ have the same one, so neither crashes, which may take a wrong entry away again, nor snapshots need to be
followed. What a machine gets wrong here is a row that no command reads. So nobody is told anything wrong while it has not been found, and
every other rule holds at that node as everywhere else; nothing is excused.

Only nodes that have miscalculated may be told that they are wrong, and only while somebody has may replicas be said to differ.
"""

from __future__ import annotations

from typing import Final

from raftkv.raft.types import NodeId
from raftkv.sim.coverage.probes import Probes
from raftkv.sim.trace import Violation

STRAY_ROW: Final = b"mastray"
"""What a machine that miscalculates writes besides."""


class DivergenceChecker:
    """What has gone astray in one cluster."""

    def __init__(self, probes: Probes) -> None:
        self._probes = probes
        self._nodes: set[NodeId] = set()
        self._digests: set[bytes] = set()

    def computed(self, node: NodeId, before: bytes, after: bytes, miscalculated: bool) -> None:
        """`node` has applied an entry to the state `before`."""
        if miscalculated:
            self._nodes.add(node)
        if miscalculated or before in self._digests:
            self._digests.add(after)

    def holds(self, digest: bytes) -> bool:
        """Whether the state with this digest is astray."""
        return digest in self._digests

    def check_own(self, node: NodeId) -> None:
        """The state of `node` is astray: it has miscalculated itself, and had it from nobody."""
        if node not in self._nodes:
            raise Violation("equal states", f"{node} has taken over a state that is wrong")

    def replicas_differ(self, node: NodeId) -> None:
        """`node` says that they do."""
        self._probes.replicas_differ()
        if not self._nodes:
            raise Violation("healthy replicas", f"{node} says that replicas differ, and no machine has miscalculated")

    def fenced(self, node: NodeId) -> None:
        """`node` is told, or has found out, that its state is wrong."""
        if node not in self._nodes:
            raise Violation("fencing", f"{node} is to rebuild its state, and its machine has not miscalculated")
