"""Detects replicas whose states have diverged. Every health report carries state digests, and the leader compares them.

This module keeps the reports, and `kv.rows.digest.verdict` compares them. `Replica` acts on the verdict:

- A replica that differs from a majority is quarantined, and rebuilds its state from a snapshot.
- A leader in the minority quarantines itself, which makes it step down.
- If no majority agrees, no replica is rebuilt, and an error is logged.
"""

from collections.abc import Sequence

from raftkv.kv.rows.digest import Pair, Verdict, verdict
from raftkv.raft.types import NodeId


class ConsistencyChecker:
    """The latest digests of the other nodes."""

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self._reports: dict[NodeId, tuple[Pair, ...]] = {}
        self._inputs: tuple[dict[NodeId, Sequence[Pair]], Sequence[NodeId]] = {}, ()
        self._verdict: Verdict | None = None

    def heard(self, node: NodeId, digests: tuple[Pair, ...], quarantined: bool) -> None:
        """Record the digests of `node`. A quarantined node is ignored, because its state is being replaced."""
        if quarantined:
            self._reports.pop(node, None)
        else:
            self._reports[node] = digests

    def forget(self, node: NodeId) -> None:
        """Drop the digests of `node`, which is disconnected or about to replace its state."""
        self._reports.pop(node, None)

    def compare(self, own: Sequence[Pair], voters: Sequence[NodeId]) -> Verdict | None:
        """Compare this node's digests with the others'.

        Args:
            own: this node's (index, digest) pairs.
            voters: the nodes of which a majority decides.

        Returns:
            The verdict, or None if no two nodes differ at an index that both reported.
        """
        inputs = {**self._reports, self._node: own}, voters
        if inputs != self._inputs:  # the reports of an idle cluster do not change
            self._inputs, self._verdict = inputs, verdict(*inputs)
        return self._verdict
