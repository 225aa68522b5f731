"""Tracks the match index of every member: the last entry that it has on disk, with all earlier ones.

WAIT and the write acknowledgement levels need this on every node. The leader knows it from acknowledgements. Other
nodes use the applied index in health reports, since a node applies only durable entries. A node with a waiting client
asks the leader instead of waiting for reports: see `MatchIndexExchange`.
"""

from collections.abc import Callable, Iterable, Sequence

from raftkv.codec.peer_messages import MatchIndexRequest, MatchIndexResponse
from raftkv.raft import Raft, Role
from raftkv.raft.types import Index, NodeId


class MatchIndexes:
    """The match indexes of the other members, as known to this node."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._applied: dict[NodeId, Index] = {}
        self._reported: dict[NodeId, Index] = {}
        self._incarnations = raft.view.incarnations

    def heard(self, node: NodeId, applied: Index, last: Index) -> None:
        """Record the applied index and the last log index from a health report of `node`."""
        if last < self._reported.get(node, 0):  # the node has lost entries
            del self._reported[node]
        self._applied[node] = applied

    def reported(self, indexes: Iterable[tuple[NodeId, Index]]) -> None:
        """Record match indexes that a leader has reported. They cover committed entries only."""
        for node, index in indexes:
            self._reported[node] = max(index, self._reported.get(node, 0))

    def drop_former_members(self) -> list[NodeId]:
        """Drop the nodes that were removed, or replaced by another node of the same name, and return their names."""
        before, self._incarnations = self._incarnations, self._raft.view.incarnations
        now = self._incarnations
        gone = [
            node
            for node in self._applied | self._reported
            if node not in now or before.get(node, 0) not in (0, now[node])
        ]
        for node in gone:
            self._applied.pop(node, None)
            self._reported.pop(node, None)
        return gone

    def all(self) -> dict[NodeId, Index]:
        """Return the match index of each other node for which it is known."""
        known = self._applied | {
            node: index for node, index in self._reported.items() if index > self._applied.get(node, 0)
        }
        known |= _acknowledged(self._raft)
        return {peer: index for peer, index in sorted(known.items()) if peer != self._raft.node}

    def lacking(self, index: Index) -> Sequence[NodeId]:
        """Return the other voters and standbys that are not known to have entry `index`."""
        configuration, indexes = self._raft.configuration, self.all()
        members = sorted({*configuration.voters, *configuration.standbys} - {self._raft.node})
        return [node for node in members if indexes.get(node, -1) < index]


def _acknowledged(raft: Raft) -> dict[NodeId, Index]:
    """Return the match indexes that followers have acknowledged. Empty unless this node leads."""
    return {peer: view.match for peer, view in raft.progress().items() if view.counts}


class _Request:
    """A follower's request to learn which nodes have entry `index`.

    `reported` is how many had it at the last response. The request expires at tick `until`.
    """

    __slots__ = ("index", "reported", "until")

    def __init__(self, index: Index, until: int) -> None:
        self.index = index
        self.reported = -1
        self.until = until


class MatchIndexExchange:
    """Sends match indexes from the leader to a follower whose clients wait for them.

    The follower names the newest entry that its clients wait for. The leader responds at once, and again whenever
    another node has that entry, for one heartbeat interval. After that, health reports carry the information, so a lost
    request or response only causes a delay. Responses are capped at the commit index, because a later leader may
    overwrite uncommitted entries.

    Args:
        raft: this node's core.
        indexes: what this node knows.
        send: sends a peer message, and returns False if it was definitely not sent.
        heartbeat_ticks: the heartbeat interval.
    """

    def __init__(
        self, raft: Raft, indexes: MatchIndexes, send: Callable[[NodeId, object], bool], heartbeat_ticks: int
    ) -> None:
        self._raft = raft
        self._indexes = indexes
        self._send = send
        self._heartbeat_ticks = heartbeat_ticks
        self._requested: Index = 0
        self.requests: dict[NodeId, _Request] = {}
        """The open request of each follower."""

    def received(self, sender: NodeId, value: MatchIndexRequest | MatchIndexResponse) -> None:
        """Handle a request or a response."""
        if isinstance(value, MatchIndexResponse):
            self._indexes.reported(value.copies)
        elif self._raft.role is Role.LEADER:
            self.requests[sender] = _Request(value.index, self._raft.ticks + self._heartbeat_ticks)

    def exchange(self, awaited: Index) -> None:
        """Send the requests and responses that are due. `awaited` is the newest entry that local clients wait for, or
        0."""
        raft = self._raft
        if raft.role is Role.LEADER:
            if self.requests:
                self._answer()
        else:
            self.requests.clear()
            if (
                awaited > self._requested
                and raft.leader is not None
                and self._send(raft.leader, MatchIndexRequest(awaited))
            ):
                self._requested = awaited

    def _answer(self) -> None:
        raft = self._raft
        indexes = {raft.node: raft.persisted_index, **_acknowledged(raft)}
        for node, request in list(self.requests.items()):
            have = sum([index >= request.index for index in indexes.values()])
            if have > request.reported:
                request.reported = have
                self._send(
                    node,
                    MatchIndexResponse(tuple([(peer, min(index, raft.committed)) for peer, index in indexes.items()])),
                )
            if have == len(indexes) or raft.ticks >= request.until:
                del self.requests[node]
