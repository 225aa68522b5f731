"""Who has which entries on disk, as one node knows it: a leader from every acknowledgement, any other node from what the others tell at
heartbeats. Nobody applies what he does not have on disk, so what a node has applied it has.

A node whose clients wait for that does not wait for heartbeats: see `MatchIndexExchange`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from raftkv.codec.peer_messages import MatchIndexRequest, MatchIndexResponse
from raftkv.raft import Raft, Role
from raftkv.raft.types import Index, NodeId


class MatchIndexes:
    """What the other members have, as far as the node of `raft` knows."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._applied: dict[NodeId, Index] = {}
        self._told: dict[NodeId, Index] = {}
        self._incarnations = raft.view.incarnations

    def heard(self, node: NodeId, applied: Index, last: Index) -> None:
        """`node` has applied everything up to `applied`, and its log ends with `last`."""
        if last < self._told.get(node, 0):  # it has lost what it had
            del self._told[node]
        self._applied[node] = applied

    def told(self, copies: Iterable[tuple[NodeId, Index]]) -> None:
        """A leader knows of committed entries that these nodes have them."""
        for node, index in copies:
            self._told[node] = max(index, self._told.get(node, 0))

    def drop_former_members(self) -> list[NodeId]:
        """Forget those who are no members any more, or have been replaced by others of their names, and tell who that was."""
        before, self._incarnations = self._incarnations, self._raft.view.incarnations
        now = self._incarnations
        gone = [
            node for node in self._applied | self._told if node not in now or before.get(node, 0) not in (0, now[node])
        ]
        for node in gone:
            self._applied.pop(node, None)
            self._told.pop(node, None)
        return gone

    def all(self) -> dict[NodeId, Index]:
        """The newest entry that each has, together with all before it."""
        known = self._applied | {
            node: index for node, index in self._told.items() if index > self._applied.get(node, 0)
        }
        known |= _acknowledged(self._raft)
        return {peer: index for peer, index in sorted(known.items()) if peer != self._raft.node}

    def lacking(self, index: Index) -> Sequence[NodeId]:
        """The voters and standbys that are not known to have the entry `index`."""
        configuration, copies = self._raft.configuration, self.all()
        requests = sorted({*configuration.voters, *configuration.standbys} - {self._raft.node})
        return [node for node in requests if copies.get(node, -1) < index]


def _acknowledged(raft: Raft) -> dict[NodeId, Index]:
    """What the other nodes have on disk, as they told this one who leads."""
    return {peer: view.match for peer, view in raft.progress().items() if view.counts}


class _Question:
    """A node wants to know who has the entry `index`. It was told when `told` nodes had it, and hears of others until the tick `until`."""

    __slots__ = ("index", "told", "until")

    def __init__(self, index: Index, until: int) -> None:
        self.index = index
        self.told = -1
        self.until = until


class MatchIndexExchange:
    """Tells a node whose clients wait for copies who has what, as soon as the leader knows.

    The node names the newest entry that they wait for. The leader answers at once, and again whenever one more has that entry, for one
    heartbeat: from then on heartbeats tell. So nothing depends on whether a question or an answer arrives. Of what is not committed the
    leader tells nothing: another one may put other entries there.

    Args:
        raft: the core of this node.
        copies: what it knows.
        send: sends a frame to a node; False when it surely was not sent.
        heartbeat_ticks: the time between heartbeats.
    """

    def __init__(
        self, raft: Raft, copies: MatchIndexes, send: Callable[[NodeId, object], bool], heartbeat_ticks: int
    ) -> None:
        self._raft = raft
        self._copies = copies
        self._send = send
        self._heartbeat_ticks = heartbeat_ticks
        self._asked: Index = 0
        self.requests: dict[NodeId, _Question] = {}
        """Which other nodes wait to be told, and what they want to know."""

    def received(self, sender: NodeId, value: MatchIndexRequest | MatchIndexResponse) -> None:
        """Another node asks, or answers."""
        if isinstance(value, MatchIndexResponse):
            self._copies.told(value.copies)
        elif self._raft.role is Role.LEADER:
            self.requests[sender] = _Question(value.index, self._raft.ticks + self._heartbeat_ticks)

    def exchange(self, awaited: Index) -> None:
        """Ask and tell what there is to ask and tell now. `awaited`: the newest entry for whose copies clients of this node wait, or 0."""
        raft = self._raft
        if raft.role is Role.LEADER:
            if self.requests:
                self._answer()
        else:
            self.requests.clear()
            if (
                awaited > self._asked
                and raft.leader is not None
                and self._send(raft.leader, MatchIndexRequest(awaited))
            ):
                self._asked = awaited

    def _answer(self) -> None:
        raft = self._raft
        copies = {raft.node: raft.persisted_index, **_acknowledged(raft)}
        for node, question in list(self.requests.items()):
            have = sum([index >= question.index for index in copies.values()])
            if have > question.told:
                question.told = have
                self._send(
                    node,
                    MatchIndexResponse(tuple([(peer, min(index, raft.committed)) for peer, index in copies.items()])),
                )
            if have == len(copies) or raft.ticks >= question.until:
                del self.requests[node]
