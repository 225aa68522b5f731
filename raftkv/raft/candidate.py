"""The pre-candidate and candidate roles: a node first asks whether it could win (PreVote), then requests votes.

A vote counts only once, only in the election for which it was cast, and only if the voter has the incarnation that the
configuration records. The candidate's own vote is a message to itself, sent after its term and vote are durable.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftkv.raft.messages import Message, PreVote, PreVoteResponse, TimeoutNow, Vote, VoteResponse
from raftkv.raft.quorum import Tally
from raftkv.raft.ready import Role
from raftkv.raft.types import Incarnation, Index, NodeId

if TYPE_CHECKING:
    from raftkv.raft.node import Raft


class _Campaign:
    """The base of both campaigning roles: an election timeout and the votes received."""

    has_output = False
    leader: NodeId | None = None
    hears_leader = False

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._votes: dict[NodeId, bool] = {}
        self._incarnations: dict[NodeId, Incarnation] = {}
        self._elapsed = 0
        self._timeout = raft.rng.randrange(raft.config.election_ticks, 2 * raft.config.election_ticks)

    def tick(self) -> None:
        """Advance the election timer. On timeout, start over with a new PreVote round."""
        self._elapsed += 1
        if self._elapsed >= self._timeout + self._delay_ticks:
            if self._raft.may_campaign:
                self._raft.become_pre_candidate()
            else:
                self._raft.become_follower(self._raft.term, None)

    @property
    def _delay_ticks(self) -> int:
        """The time that this round spends on disk writes. A PreVote needs none."""
        return 0

    def count(self, message: PreVoteResponse | VoteResponse) -> Tally:
        """Count the vote if its sender is a recognized voter, and return the state of the election."""
        view = self._raft.view
        if message.sender in view.voting and view.knows(message.sender, message.incarnation):
            self._votes.setdefault(message.sender, message.granted)
            self._incarnations.setdefault(message.sender, message.incarnation)
        else:
            self._raft.dropped["vote that does not count"] += 1
        return view.tally(self._votes)

    def peer_lost(self, peer: NodeId) -> None:
        """Do nothing: a broken connection does not affect a campaign."""

    def ask_for_snapshot(self) -> None:
        """Do nothing: there is no leader to ask."""

    def flush(self) -> None:
        """Do nothing: all messages were queued when the campaign began."""

    def entries_emitted(self, last: Index) -> None:
        """Do nothing: a candidate appends no entries."""

    def check_invariants(self) -> None:
        """Do nothing: a candidate has no invariants of its own."""


class PreCandidate(_Campaign):
    """Asks whether a majority would vote for it in the next term, without changing any state (thesis, section 9.6).

    With `insistent`, the request is repeated every heartbeat interval. This is used when the connection to the leader
    broke, long before any timeout: another node may notice the break later, and ignores PreVotes until it does.
    """

    role = Role.PRE_CANDIDATE

    def __init__(self, raft: Raft, insistent: bool) -> None:
        super().__init__(raft)
        self._insistent = insistent

    def start(self) -> None:
        """Send a PreVote to every voter, including this node.

        Replies to earlier rounds are discarded, whether they have arrived or not, because a majority must be without a
        leader at the same time.
        """
        raft = self._raft
        log = raft.log
        self._votes.clear()
        raft.pre_vote_round += 1
        for voter in sorted(raft.view.voting):
            raft.send(
                PreVote(
                    raft.node,
                    voter,
                    raft.term,
                    raft.incarnation,
                    raft.term + 1,
                    log.last,
                    log.last_term,
                    raft.pre_vote_round,
                )
            )

    def tick(self) -> None:
        """Advance the election timer. If insistent, repeat the PreVote every heartbeat interval until it expires."""
        later = self._elapsed + 1
        if self._insistent and later < self._timeout and later % self._raft.config.heartbeat_ticks == 0:
            self.start()
        super().tick()

    def step(self, message: Message) -> None:
        """Handle a message of the current term."""
        if not isinstance(message, PreVoteResponse):
            if isinstance(message, TimeoutNow) and self._raft.may_campaign:
                self._raft.become_candidate(transfer=True)
            else:
                self._raft.dropped["not for a pre-candidate"] += 1
        elif message.campaign_term != self._raft.term + 1 or message.round != self._raft.pre_vote_round:
            self._raft.dropped["vote of another election"] += 1
        else:
            match self.count(message):
                case Tally.WON:
                    self._raft.become_candidate()
                case Tally.LOST:
                    self._raft.become_follower(self._raft.term, None)
                case Tally.PENDING:
                    pass


class Candidate(_Campaign):
    """Campaigns for leadership in a new term (paper, section 5.2)."""

    role = Role.CANDIDATE

    def __init__(self, raft: Raft, transfer: bool) -> None:
        super().__init__(raft)
        self._transfer = transfer

    @property
    def _delay_ticks(self) -> int:
        return self._raft.election_delay_ticks

    def start(self) -> None:
        """Request votes from the other voters and vote for this node, once the term and vote are durable."""
        raft = self._raft
        for voter in sorted(raft.view.voting):
            if voter == raft.node:
                raft.send_after_persist(VoteResponse(raft.node, raft.node, raft.term, raft.incarnation, True))
            else:
                raft.send_after_persist(
                    Vote(
                        raft.node, voter, raft.term, raft.incarnation, raft.log.last, raft.log.last_term, self._transfer
                    )
                )

    def tick(self) -> None:
        """Advance the election timer.

        A sole voter has none: it waits only for its disk, and a retry would add a write.
        """
        if self._raft.view.voting != {self._raft.node}:
            super().tick()

    def step(self, message: Message) -> None:
        """Handle a message of the current term."""
        if not isinstance(message, VoteResponse):
            self._raft.dropped["not for a candidate"] += 1
            return
        match self.count(message):
            case Tally.WON:
                self._raft.become_leader(self._incarnations)
            case Tally.LOST:
                self._raft.lose_election()
            case Tally.PENDING:
                if not message.granted:
                    self._retry_soon()

    def _retry_soon(self) -> None:
        """Shorten the timeout after a rejection, which most likely means a split vote.

        Two candidates that retry at random times rarely collide again. The retries need not be spread over a whole
        election timeout, because the rejection shows that votes travel fast.
        """
        raft = self._raft
        self._timeout = min(self._timeout, self._elapsed + raft.rng.randint(1, 2 * raft.config.heartbeat_ticks))
