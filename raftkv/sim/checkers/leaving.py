"""Checks what a leader promises to a node that closes (`membership.leaving`).

- It confirms the request only when no configuration that may count needs the node's vote. A node that may return
  keeps its vote if no learner can take it.
- It does not promote the node afterwards.
"""

from raftkv.codec.peer_messages import LeaveRequest, LeaveResponse
from raftkv.raft import Raft, Role
from raftkv.raft.membership import View
from raftkv.raft.types import Incarnation, NodeId, Term
from raftkv.sim.trace import Trace, Violation


class LeavingChecker:
    """Observes one process of a node."""

    def __init__(self, raft: Raft, trace: Trace) -> None:
        self._raft = raft
        self._trace = trace
        self._confirmed: dict[NodeId, tuple[Term, Incarnation]] = {}
        self._may_return: set[tuple[NodeId, Incarnation]] = set()

    def receives(self, node: NodeId, message: object) -> None:
        """Record a message from `node`."""
        if isinstance(message, LeaveRequest) and message.may_return:
            self._may_return.add((node, message.incarnation))

    def peer_connected(self, node: NodeId) -> None:
        """Record a new connection, which ends the promise."""
        self._confirmed.pop(node, None)

    def sends(self, node: NodeId, message: object) -> None:
        """Check a message to `node`."""
        raft = self._raft
        if isinstance(message, LeaveResponse):
            if (node, message.incarnation) in self._may_return and node in raft.configuration.voters:
                return
            self._trace.count(raft.node, "leave_confirmed", node)
            self._confirmed[node] = raft.term, message.incarnation
        if node not in self._confirmed or raft.role is not Role.LEADER:
            return
        term, incarnation = self._confirmed[node]
        for view in (raft.view, View(raft.membership.at(raft.committed))) if term == raft.term else ():
            if node in view.voting and view.incarnations[node] == incarnation and len(view.voting) > 1:
                raise Violation("leaver has no vote", f"{raft.node} has let {node} close, and needs its vote")
