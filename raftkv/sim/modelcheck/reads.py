"""Checks the read indexes that a leader gives a peer without heartbeats (`Raft.read_index_for`).

Neither the request nor the answer changes a core, so reads need no events. Every node is taken to send a request in
every state, and every request ever sent reaches every leader in every later state. That includes all delays and
duplicates. An answer must cover every entry that any node had committed when the request was sent.

A set of requests is an integer with one bit per request.
"""

from collections.abc import Sequence
from typing import NamedTuple

from raftkv.raft.ready import Role
from raftkv.raft.types import Index, NodeId, TermConfirmation
from raftkv.sim.modelcheck.freeze import thaw
from raftkv.sim.modelcheck.tables import NODES, Tables
from raftkv.sim.trace import Violation


class _Request(NamedTuple):
    """A request for a read index, sent after entry `committed` was committed."""

    sender: NodeId
    confirmation: TermConfirmation
    committed: Index


class FollowerReads:
    """The read index requests of one exploration. Node states and histories are given by their numbers in `tables`."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables
        self._bits: dict[_Request, int] = {}
        self._sent: dict[tuple[int, Index], int] = {}
        self._checked: dict[int, int] = {}
        """For each state of a leader, the requests that it has been given."""
        self.answered = 0
        """How many of those got a read index."""

    def sent_by(self, nodes: Sequence[int], history: int) -> int:
        """Return the requests that the nodes send in this state."""
        committed = len(self._tables.histories[history].committed)
        requests = 0
        for name, node in zip(NODES, nodes, strict=True):
            if (node, committed) not in self._sent:
                self._sent[node, committed] = self._requests_of(name, node, committed)
            requests |= self._sent[node, committed]
        return requests

    def _requests_of(self, name: NodeId, node: int, committed: Index) -> int:
        """Return one request for each committed entry, so that a state with more commits has a superset."""
        facts = self._tables.facts[node]
        if facts.confirmation is None or facts.role is Role.LEADER:
            return 0
        requests = (_Request(name, facts.confirmation, index) for index in range(1, committed + 1))
        return sum(self._bits.setdefault(request, 1 << len(self._bits)) for request in requests)

    def check(self, nodes: Sequence[int], requests: int) -> None:
        """Give `requests` to each leader among `nodes`.

        Raises:
            Violation: A leader answers with a stale index.
        """
        for node in nodes:
            if self._tables.facts[node].role is Role.LEADER:
                checked = self._checked.get(node, 0)
                if requests & ~checked:
                    self._check_leader(node, requests & ~checked)
                    self._checked[node] = checked | requests

    def _check_leader(self, node: int, requests: int) -> None:
        leader = thaw(self._tables.nodes[node].core)
        for (sender, confirmation, committed), bit in self._bits.items():
            index = leader.read_index_for(sender, confirmation) if requests & bit else None
            if index is None:
                continue
            self.answered += 1
            if index < committed:
                raise Violation(
                    "linearizable reads",
                    f"{leader.node} leads term {leader.term} and gives {sender} the read index {index}, "
                    f"but {sender} asked in term {confirmation.term} after entry {committed} was committed",
                )
