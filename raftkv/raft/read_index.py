"""Linearizable reads that bypass the log: ReadIndex rounds and leader leases.

A *round* is a numbered broadcast of heartbeats. Replies from a quorum to round r prove that this node was the leader
when r began, so no other leader had committed anything by then (thesis, section 6.4). Every read requested before r
began is therefore linearizable once the commit index at the start of r is applied, and all such reads share the round.
Round numbers only grow within a term and each term has its own tracker, so a reply is never credited to the wrong
round.

A follower's read index request carries its term and incarnation. The leader of term T answers with its commit index,
without heartbeats, if the request is of term T, the two nodes are a quorum of its newest configuration, and it has
committed an entry of T. That index covers every write acknowledged before the read began:

1. Both nodes were in term T after the read began, so neither had voted in a later term by then.
2. Had later leaders been elected by then, the one with the lowest term would hold all that T commits. It would have
   used this leader's newest configuration or the one before, whose quorums all contain one of the two nodes.
3. So only terms up to T had committed anything, and the commit index covers those.

Step 1 needs the follower's memory: a wiped node has another incarnation, and a restored or uncertain one sends no term.
It holds only for reads older than the request, however late that arrives, so no other read shares the index. The leader
uses the same rule for reads of its own: after they have arrived, it asks a follower, the *witness*, for its term.

A *lease* starts at the beginning of a round. If a quorum then promised not to vote for an election timeout, no other
leader can exist until the lease ends. The leader counts a node's reply as a promise only if the node has the
configuration entry that enables leases. A lease is safe only while clock drift stays within the configured bound.
Starting a leadership transfer revokes it for the rest of the term.
"""

from collections import deque

from raftkv.raft.types import Index


class Round:
    """One heartbeat round: the commit index at its start, and the reads that it serves."""

    __slots__ = ("contexts", "index", "number")

    def __init__(self, number: int, index: Index, contexts: list[int]) -> None:
        self.number = number
        self.index = index
        self.contexts = contexts


class ReadIndexTracker:
    """The pending reads, heartbeat rounds and lease of one leader in one term."""

    def __init__(self) -> None:
        self.newest = 0
        """The number of the newest round."""
        self._lease_until = -1
        self._lease_revoked = False
        self.waiting: list[int] = []
        """The reads that wait for a round to begin."""
        self._rounds: deque[Round] = deque()
        self._began: deque[tuple[int, int]] = deque()
        """The number and start tick of each round that may still renew the lease."""

    @property
    def serving(self) -> bool:
        """Whether an unconfirmed round has reads attached to it."""
        return any(round_.contexts for round_ in self._rounds)

    def ask(self, context: int) -> None:
        """Queue a read for the next round."""
        self.waiting.append(context)

    def begin(self, tick: int, committed: Index, may_serve: bool, leases: bool) -> int:
        """Begin a round and return its number.

        Args:
            may_serve: Whether the leader has committed an entry in its term. If so, the round takes all waiting reads.
            leases: Whether the round may renew the lease.
        """
        self.newest += 1
        if leases:
            self._began.append((self.newest, tick))
        contexts: list[int] = []
        if may_serve:
            contexts, self.waiting = self.waiting, contexts
        self._rounds.append(Round(self.newest, committed, contexts))
        return self.newest

    def confirmed(self, number: int) -> list[Round]:
        """Remove and return the rounds up to `number`, to which a quorum has replied."""
        done: list[Round] = []
        while self._rounds and self._rounds[0].number <= number:
            done.append(self._rounds.popleft())
        return done

    def promised(self, number: int, lease_ticks: int) -> None:
        """Renew the lease: a quorum replied to round `number` and promised not to vote for more than `lease_ticks`."""
        while self._began and self._began[0][0] <= number:
            self._lease_until = self._began.popleft()[1] + lease_ticks

    def clear_lease(self) -> None:
        """Drop the lease and pending renewals, because lease reads are being disabled."""
        self._began.clear()
        self._lease_until = -1

    def has_lease(self, tick: int) -> bool:
        """Return whether the lease is valid at `tick`."""
        return not self._lease_revoked and tick < self._lease_until

    def revoke_lease(self) -> None:
        """Revoke the lease for the rest of the term: in a leadership transfer, nodes vote despite their promise."""
        self._lease_revoked = True
