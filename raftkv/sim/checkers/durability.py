"""What the nodes of a simulated cluster have promised one another, compared with what is on their disks.

Only somebody who sees all disks at once can say whether a vote that was counted was given, whether an entry that was acknowledged is
there, and whether a majority holds what is committed. A rule that is broken here has usually done no harm yet; to see the harm, the
next crash would have to fall on the right node at the right moment.

A node that has lost its directory, or that doubts itself, is excused from what it can no longer know. Nothing here changes anything.
"""

from __future__ import annotations

from typing import Protocol

from raftkv.raft.leader import Leader
from raftkv.raft.messages import AppendResponse, HeartbeatResponse, Message, PreVoteResponse, Vote, VoteResponse
from raftkv.raft.node import Raft
from raftkv.raft.progress import PROBE, Progress
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, HardState, Incarnation, Index, NodeId, Term
from raftkv.replica.replica import Replica
from raftkv.sim.quorum import is_quorum
from raftkv.sim.trace import Violation
from raftkv.storage.wal.wal import Wal


class DurableNode(Protocol):
    """A node, as far as its promises are concerned."""

    @property
    def name(self) -> NodeId: ...
    @property
    def replica(self) -> Replica: ...
    @property
    def wal(self) -> Wal: ...
    @property
    def wiped(self) -> bool: ...
    @property
    def torn(self) -> bool: ...


class DurabilityChecker:
    """The promises of one cluster."""

    def __init__(self) -> None:
        self._nodes: dict[NodeId, DurableNode] = {}
        self._votes: dict[tuple[NodeId, Incarnation, Term], NodeId] = {}
        self._acknowledged: dict[tuple[NodeId, Incarnation], tuple[Term, Index]] = {}
        self._leading: dict[NodeId, tuple[Term, Index, dict[NodeId, Index], Configuration]] = {}
        """Of each leader: its term, what it had committed when it was seen last, how far it believed each peer to be, and who decided."""

    def started(self, node: DurableNode) -> None:
        """A process of `node` has opened its directory: what an earlier one acknowledged must be there."""
        self._nodes[node.name] = node
        self._leading.pop(node.name, None)
        self._check_kept(node)

    def restored(self, node: DurableNode) -> None:
        """An old copy of the directory of `node` has been put back: it cannot keep what it acknowledged."""
        self._acknowledged = {key: value for key, value in self._acknowledged.items() if key[0] != node.name}

    def sends(self, node: DurableNode, message: Message) -> None:
        """`message` leaves `node` now."""
        name, doubts = node.name, node.replica.raft.suspect is not None
        if isinstance(message, Vote) or (isinstance(message, VoteResponse | PreVoteResponse) and message.granted):
            if doubts:
                raise Violation("doubt", f"{name} may have forgotten what it acknowledged, and says {message}")
            if isinstance(message, VoteResponse):
                self._votes[name, message.incarnation, message.term] = message.to
        elif isinstance(message, AppendResponse | HeartbeatResponse):
            if doubts and message.counts:
                raise Violation(
                    "doubt", f"{name} may have forgotten what it acknowledged, and says that it counts: {message}"
                )
            if isinstance(message, AppendResponse):
                self._acknowledges(node, message)

    def _acknowledges(self, node: DurableNode, message: AppendResponse) -> None:
        leader = self._nodes.get(message.to)
        raft = None if leader is None else leader.replica.raft
        late = (
            node.wal.hard_state.term > message.term
        )  # what it held then may have been replaced by a newer leader, in the same write
        if raft is not None and raft.role is Role.LEADER and raft.term == message.term and not late:
            held, meant = node.wal.term_at(message.match), raft.log.term_at(message.match)
            if held is not None and meant is not None and held != meant:
                raise Violation(
                    "verified", f"{node.name} acknowledges {message.match}@{held}, {message.to} has {meant} there"
                )
        key = (node.name, message.incarnation)
        term, match = self._acknowledged.get(key, (0, 0))
        if message.term > term or (message.term == term and message.match > match):
            self._acknowledged[key] = (message.term, message.match)

    def after_event(self, node: DurableNode) -> None:
        """An event of `node` is over."""
        self._check_kept(node)
        raft = node.replica.raft
        role = raft._role
        if not isinstance(role, Leader):
            self._leading.pop(node.name, None)
            return
        peers = role.peers
        now = (
            raft.term,
            raft.committed,
            {peer: progress.match for peer, progress in peers.items()},
            raft.configuration,
        )
        known = self._leading.get(node.name)
        if known == now:
            return  # as after most events: what is compared here is the same as it was
        if known is None or known[0] != raft.term:
            self._check_elected(node)
        else:
            if raft.committed > known[1]:
                self._check_committed(node, raft, known[3])
            for peer, progress in peers.items():
                before = known[2].get(peer, 0)
                _check_progress(node.name, peer, before, progress)
                if progress.match > before and progress.counts and peer in self._nodes:
                    self._check_match(raft, self._nodes[peer], progress.match)
        self._leading[node.name] = now

    @staticmethod
    def _check_match(raft: Raft, peer: DurableNode, match: Index) -> None:
        """What a leader believes of a peer's log is so."""
        held, meant = peer.wal.term_at(match), raft.log.term_at(match)
        lost = peer.wal.last_index < match or (held is not None and meant is not None and held != meant)
        if lost and not (peer.wiped or peer.torn):
            raise Violation("match", f"{raft.node} believes that {peer.name} holds {match}@{meant}; there is {held}")

    def _check_kept(self, node: DurableNode) -> None:
        """In the term in which it was acknowledged nothing can take an entry away."""
        raft = node.replica.raft
        term, match = self._acknowledged.get((node.name, raft.incarnation), (0, 0))
        if (
            node.wal.last_index < match
            and max(node.wal.hard_state.term, node.wal.begin.term) == term
            and raft.suspect is None
        ):
            raise Violation(
                "kept", f"{node.name} acknowledged {match} in term {term}, and its log ends at {node.wal.last_index}"
            )

    def _check_elected(self, node: DurableNode) -> None:
        """Who begins to lead has the votes of those who decided before its first entry, its own among them and on its disk if it is one of
        them; of a cluster that has not formed, everybody's."""
        raft = node.replica.raft
        first = raft.last_index
        while raft.log.term_at(first - 1) == raft.term:
            first -= 1
        before = raft.membership.at(max(first - 1, raft.log.begin.index))
        known = {member.id: member.incarnation for member in before.members}
        givers = {
            voter
            for (voter, incarnation, term), to in self._votes.items()
            if (term, to) == (raft.term, node.name) and known.get(voter, 0) in (0, incarnation)
        }
        if node.wal.hard_state == HardState(raft.term, node.name):
            givers.add(node.name)
        formed = all(known[voter] for voter in (*before.voters, *before.outgoing))
        if not (is_quorum(givers, before) if formed else givers.issuperset(before.voters)):
            raise Violation(
                "elected", f"{node.name} leads term {raft.term} by the votes of {sorted(givers)}, and {before} decides"
            )

    def _check_committed(self, node: DurableNode, raft: Raft, before: Configuration) -> None:
        """A leader commits what a majority has on its disks, by an entry of its own term (paper, section 5.4.2). Who decided was the
        configuration `before` this event, or one that came with it."""
        index = raft.committed
        term = raft.log.term_at(index)
        if term != raft.term:
            raise Violation(
                "own term", f"{node.name} leads term {raft.term} and commits {index}@{term} by counting copies"
            )
        deciding = (before, raft.configuration)
        voting = {voter for configuration in deciding for voter in (*configuration.voters, *configuration.outgoing)}
        known = [self._nodes[voter] for voter in sorted(voting) if voter in self._nodes]
        if any(other.wiped or other.torn for other in known):
            return
        holders = [other.name for other in known if self._holds(other.wal, index, term)]
        if not any(is_quorum(holders, configuration) for configuration in deciding):
            raise Violation("majority", f"{node.name} commits {index}@{term}, which only {holders} have on their disks")

    @staticmethod
    def _holds(wal: Wal, index: Index, term: Term) -> bool:
        return wal.begin.index >= index or wal.term_at(index) == term


def _check_progress(name: NodeId, peer: NodeId, before: Index, progress: Progress) -> None:
    """What a leader knows of a peer does not go back, but for one that may have lost the end of its log and says so, and an
    acknowledgement ends the probing."""
    if progress.counts and 0 < progress.match < before:
        raise Violation("match grows", f"{name} believed that {peer} holds {before}, and now {progress.match}")
    if progress.match > before and progress.state is PROBE:
        raise Violation("pipelining", f"{name} knows that {peer} holds {progress.match}, and goes on probing")
