"""Checks the read indexes that a leader gets from a witness (`router.replicated.read_index`).

A client would notice a stale index only if it read a key that the newer leader had just written. So each index is
compared with what any node had committed when the leader first sent the request.
"""

from raftkv.codec.peer_messages import TermRequest
from raftkv.node.router.replicated.read_index import ReadIndexes
from raftkv.raft.types import Index, NodeId
from raftkv.sim.trace import Violation


class WitnessChecker:
    """Observes the read `indexes` of one process of the node `name`."""

    def __init__(self, name: NodeId, indexes: ReadIndexes) -> None:
        self._name = name
        self._indexes = indexes
        self._number = 0
        self._committed: Index = 0

    def asks(self, request: TermRequest, committed: Index) -> None:
        """Note a request that is sent while `committed` is the newest entry that any node has committed."""
        if request.id != self._number:
            self._number, self._committed = request.id, committed

    def answered(self) -> None:
        """Check the node after it has handled a witness's reply."""
        for round_ in self._indexes.confirmed:
            if round_.number == self._number and round_.index < self._committed:
                raise Violation(
                    "linearizable reads",
                    f"{self._name} got the read index {round_.index}, but entry {self._committed} was committed",
                )
