"""The rules for a node whose data directory may be an old copy.

Such a node may have forgotten any number of votes and acknowledgements, which Raft's proofs assume it never does. Each of them went to a
voter, whose term and log still reflect it. So the node polls the voters, and until a leader has caught it up:

- It votes, for itself too, only when every voter has answered, only for a log as new as all of theirs, and only in a term above the terms
  that they first reported. When all nodes were copied, they still elect a leader as soon as all of them run.
- It follows a leader and stores entries, but its acknowledgements do not count: it may have helped to depose that leader.

The poll is a PreVote for term 0, which every release refuses with its own term, even while it hears a leader. Format version 1 adds no
log position to the refusal; the position of such a voter is taken from the PreVotes that it sends while there is no leader.

How a copy is noticed, and how the mark survives a restart, is the job of `raftkv.old_copy`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from raftkv.raft.messages import Append, LogReport, PreVote, PreVoteResponse
from raftkv.raft.types import Index, NodeId, Term

if TYPE_CHECKING:
    from raftkv.raft.node import Raft

POLL_TERM: Final = 0
"""The `campaign_term` of a PreVote that is a poll. No election has this term."""


class Restored:
    """What a node has learned from the voters since it was marked as a possible old copy."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._ticks = 0
        self._answered_at: dict[NodeId, int] = {}
        self._logs: dict[NodeId, LogReport] = {}
        self._term_floor: Term = raft.term
        """No forgotten vote is of a later term, once every voter has answered."""
        self._target: tuple[Term | None, Index] = (None, 0)
        """The term of the leader, and the index up to which it may rely on this node."""

    def tick(self) -> None:
        """Poll the voters once per heartbeat interval."""
        raft = self._raft
        if self._ticks % raft.config.heartbeat_ticks == 0:
            for voter in sorted(self._voters()):
                raft.send(PreVote(raft.node, voter, raft.term, raft.incarnation, POLL_TERM, raft.log.last, raft.log.last_term))
        self._ticks += 1

    def observe(self, message: PreVote | PreVoteResponse) -> None:
        """Record the term and the log of the sender. A node that lost its directory cannot answer for its predecessor."""
        sender = message.sender
        if sender == self._raft.node or not self._raft.view.knows(sender, message.incarnation):
            return
        if sender not in self._answered_at:
            self._term_floor = max(self._term_floor, message.term)
        self._answered_at[sender] = self._ticks
        if isinstance(message, PreVote):
            known = self._logs.get(sender)
            self._logs[sender] = LogReport(message.last_term, message.last_index, () if known is None else known.voters)
        elif message.log is not None:
            self._logs[sender] = message.log

    def _voters(self) -> set[NodeId]:
        """The other voters, including those that only a newer log knows: members may have been added since the copy was made."""
        raft = self._raft
        logs = tuple(self._logs.values())  # an embedding program's thread may ask what the node waits for
        newer = (log for log in logs if (log.last_term, log.last_index) > (raft.log.last_term, raft.log.last))
        return set(raft.view.voting).union(*(log.voters for log in newer)) - {raft.node}

    # Voting.

    def unanswered(self) -> list[NodeId]:
        """The voters whose log position is not known yet."""
        return sorted(self._voters() - self._logs.keys())

    def newer_than(self, last_index: Index, last_term: Term) -> list[NodeId]:
        """The voters that have reported a log newer than one that ends with this entry."""
        logs = {voter: self._logs[voter] for voter in self._voters() & self._logs.keys()}
        return sorted(voter for voter, log in logs.items() if (log.last_term, log.last_index) > (last_term, last_index))

    def is_new_term(self, term: Term) -> bool:
        """Whether this node cannot have voted in `term` before it was restored."""
        return term > self._term_floor

    def allows_vote(self, term: Term, last_index: Index, last_term: Term) -> bool:
        """Whether a candidate of `term` whose log ends with this entry may have this node's vote."""
        return not self.unanswered() and not self.newer_than(last_index, last_term) and self.is_new_term(term)

    # Catching up.

    @property
    def has_target(self) -> bool:
        """Whether the leader of the current term has sent an append."""
        return self._target[0] == self._raft.term

    def saw_append(self, message: Append) -> None:
        """The first append of a leader bounds what it may have counted: it starts at or after the match index that the leader holds."""
        if not self.has_target:
            self._target = (message.term, max(message.prev_index, message.commit))

    def has_leaders_log(self) -> bool:
        """Whether the durable log reaches the target, and an entry of the leader's term, before which lies all that earlier terms
        committed."""
        log, (term, index) = self._raft.log, self._target
        return self.has_target and log.persisted >= index and log.term_at(log.persisted) == term

    def silent(self) -> list[NodeId]:
        """The other voters that have not reported their term."""
        return sorted(self._raft.view.voting - {self._raft.node} - self._answered_at.keys())

    def is_term_current(self) -> bool:
        """Whether no forgotten vote can have elected the leader of a later term. This node adopts the term of every answer, so answers from
        all voters prove it. So do answers from a quorum of the others, once an election that was under way has timed out."""
        raft = self._raft
        return not self.silent() or raft.view.agreed(self._answered_at) >= 2 * raft.config.election_ticks
