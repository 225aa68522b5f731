"""Compares the votes, acknowledgements and commits of the nodes with what is on their disks.

The checker sees all disks at once, so it can verify that a counted vote was granted, that an acknowledged entry is
stored, and that a majority holds every committed entry. It catches bugs before they do harm, which would otherwise need
a crash of the right node at the right moment.

A node that was wiped, or whose log tail is uncertain, is exempt from checks of the data that it may have lost. The
checker only observes.
"""

from typing import Protocol

from raftkv.node.replica.replica import Replica
from raftkv.raft.leader import Leader
from raftkv.raft.messages import AppendResponse, HeartbeatResponse, Message, PreVoteResponse, Vote, VoteResponse
from raftkv.raft.node import Raft
from raftkv.raft.progress import PROBE, Progress
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, HardState, Incarnation, Index, NodeId, Term
from raftkv.sim.quorum import is_quorum
from raftkv.sim.trace import Violation
from raftkv.storage.wal.wal import Wal


class DurableNode(Protocol):
    """The part of a node that this checker reads."""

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
    """Checks the durability rules of one cluster."""

    def __init__(self) -> None:
        self._nodes: dict[NodeId, DurableNode] = {}
        self._departed: set[NodeId] = set()
        self._votes: dict[tuple[NodeId, Incarnation, Term], NodeId] = {}
        self._acknowledged: dict[tuple[NodeId, Incarnation], tuple[Term, Index]] = {}
        self._leading: dict[NodeId, tuple[Term, Index, dict[NodeId, Index], Configuration]] = {}
        """For each leader, as of its previous event: term, commit index, match indexes and configuration."""

    def started(self, node: DurableNode) -> None:
        """Check that a restarted node still has the entries that it acknowledged."""
        self._nodes[node.name] = node
        self._departed.discard(node.name)
        self._leading.pop(node.name, None)
        self._check_kept(node)

    def left(self, node: DurableNode) -> None:
        """Treat `node` as wiped, because its disk now belongs to another group. Its replies may still arrive."""
        self._nodes.pop(node.name, None)
        self._departed.add(node.name)

    def restored(self, node: DurableNode) -> None:
        """Forget the acknowledgements of `node`, whose directory was replaced by an old copy."""
        self._acknowledged = {key: value for key, value in self._acknowledged.items() if key[0] != node.name}

    def sends(self, node: DurableNode, message: Message) -> None:
        """Check and record a message that `node` sends."""
        name, uncertain = node.name, node.replica.raft.uncertain_through is not None
        if isinstance(message, Vote) or (isinstance(message, VoteResponse | PreVoteResponse) and message.granted):
            if uncertain:
                raise Violation("uncertain tail", f"{name} has an uncertain log tail, but sends {message}")
            if isinstance(message, VoteResponse):
                self._votes[name, message.incarnation, message.term] = message.to
        elif isinstance(message, AppendResponse | HeartbeatResponse):
            if uncertain and message.counts:
                raise Violation("uncertain tail", f"{name} has an uncertain log tail, but claims to count: {message}")
            if isinstance(message, AppendResponse):
                self._acknowledges(node, message)

    def _acknowledges(self, node: DurableNode, message: AppendResponse) -> None:
        leader = self._nodes.get(message.to)
        raft = None if leader is None else leader.replica.raft
        late = (
            node.wal.hard_state.term > message.term
        )  # A newer leader may have replaced the acknowledged entries in the same WAL write.
        if raft is not None and raft.role is Role.LEADER and raft.term == message.term and not late:
            held, expected = node.wal.term_at(message.match), raft.log.term_at(message.match)
            if held is not None and expected is not None and held != expected:
                raise Violation(
                    "verified", f"{node.name} acknowledges {message.match}@{held}, {message.to} has {expected} there"
                )
        key = (node.name, message.incarnation)
        term, match = self._acknowledged.get(key, (0, 0))
        if message.term > term or (message.term == term and message.match > match):
            self._acknowledged[key] = (message.term, message.match)

    def after_event(self, node: DurableNode) -> None:
        """Check `node` after it has handled an event."""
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
            return  # The common case: nothing relevant has changed.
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
        """Check that `peer` really holds the entry at the leader's match index."""
        held, expected = peer.wal.term_at(match), raft.log.term_at(match)
        lost = peer.wal.last_index < match or (held is not None and expected is not None and held != expected)
        if lost and not (peer.wiped or peer.torn):
            raise Violation("match", f"{raft.node} believes that {peer.name} holds {match}@{expected}; there is {held}")

    def _check_kept(self, node: DurableNode) -> None:
        """Check that no entry is lost within the term in which it was acknowledged."""
        raft = node.replica.raft
        term, match = self._acknowledged.get((node.name, raft.incarnation), (0, 0))
        if (
            node.wal.last_index < match
            and max(node.wal.hard_state.term, node.wal.begin.term) == term
            and raft.uncertain_through is None
        ):
            raise Violation(
                "kept", f"{node.name} acknowledged {match} in term {term}, and its log ends at {node.wal.last_index}"
            )

    def _check_elected(self, node: DurableNode) -> None:
        """Check that a new leader has the votes of a quorum of the configuration before its first entry.

        Its own vote counts only if it is on disk. In a cluster that has not formed, it needs all votes.
        """
        raft = node.replica.raft
        first = raft.last_index
        while raft.log.term_at(first - 1) == raft.term:
            first -= 1
        before = raft.membership.at(max(first - 1, raft.log.begin.index))
        known = {member.id: member.incarnation for member in before.members}
        voted = {
            voter
            for (voter, incarnation, term), to in self._votes.items()
            if (term, to) == (raft.term, node.name) and known.get(voter, 0) in (0, incarnation)
        }
        if node.wal.hard_state == HardState(raft.term, node.name):
            voted.add(node.name)
        formed = all(known[voter] for voter in (*before.voters, *before.outgoing))
        if not (is_quorum(voted, before) if formed else voted.issuperset(before.voters)):
            raise Violation(
                "elected", f"{node.name} leads term {raft.term} by the votes of {sorted(voted)}, and {before} decides"
            )

    def _check_committed(self, node: DurableNode, raft: Raft, before: Configuration) -> None:
        """Check that a newly committed entry is of the leader's term and on a majority of disks (paper, section 5.4.2).

        The quorum may be that of the configuration `before` this event, or of the current one.
        """
        index = raft.committed
        term = raft.log.term_at(index)
        if term != raft.term:
            raise Violation(
                "own term", f"{node.name} leads term {raft.term} and commits {index}@{term} by counting replicas"
            )
        deciding = (before, raft.configuration)
        voting = {voter for configuration in deciding for voter in (*configuration.voters, *configuration.outgoing)}
        known = [self._nodes[voter] for voter in sorted(voting) if voter in self._nodes]
        if voting & self._departed or any(other.wiped or other.torn for other in known):
            return
        holders = [other.name for other in known if self._holds(other.wal, index, term)]
        if not any(is_quorum(holders, configuration) for configuration in deciding):
            raise Violation("majority", f"{node.name} commits {index}@{term}, which only {holders} have on their disks")

    @staticmethod
    def _holds(wal: Wal, index: Index, term: Term) -> bool:
        return wal.begin.index >= index or wal.term_at(index) == term


def _check_progress(name: NodeId, peer: NodeId, before: Index, progress: Progress) -> None:
    """Check that the match index never decreases and that an acknowledgement ends probing.

    The match index may decrease for a peer that reports an uncertain log tail.
    """
    if progress.counts and 0 < progress.match < before:
        raise Violation("match grows", f"{name} believed that {peer} holds {before}, and now {progress.match}")
    if progress.match > before and progress.state is PROBE:
        raise Violation("pipelining", f"{name} knows that {peer} holds {progress.match}, but keeps probing")
