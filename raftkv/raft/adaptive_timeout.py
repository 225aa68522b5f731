"""The adaptive election timeout: how long a follower waits for a silent leader, learned from its past silences.

The timeout lies between `Config.min_election_ticks` and `Config.election_ticks`. When it expires, the follower acts as
if its connection to the leader had broken: it starts PreVote, and answers the PreVotes of others. An election still
needs a majority that has lost the leader at the same time, so one mistaken follower changes nothing.

Only liveness depends on this module. Leases, CheckQuorum and all other timers use the fixed `election_ticks`, and a
follower never gives up its leader early while lease reads are enabled.
"""

from typing import Final

from raftkv.raft.config import Config
from raftkv.raft.types import NodeId, Term

MARGIN: Final = 2.5
"""The timeout is this multiple of the longest recent gap between the leader's messages."""
WINDOW_TIMEOUTS: Final = 30
"""A gap is remembered for one to two windows of this many fixed election timeouts."""
FIRST_BACKOFF_TIMEOUTS: Final = 60
MAX_BACKOFF_TIMEOUTS: Final = 960
"""After a false alarm the fixed timeout applies for this many of its lengths, doubling from the first to the last."""
PAUSE_TIMEOUTS: Final = 10
"""After a pause is announced the fixed timeout applies for this many of its lengths."""
EXCUSED_CHECKS: Final = 2


class AdaptiveTimeout:
    """The gaps that one node has observed between messages from its leaders. All times are ticks of that node.

    A silence of a whole fixed timeout or more is an outage rather than jitter, and teaches nothing.
    """

    def __init__(self, config: Config, min_ticks: int) -> None:
        self._min_ticks = min_ticks
        self._max_ticks = config.election_ticks
        self._grace_ticks = config.heartbeat_ticks
        self._leader: tuple[NodeId, Term] | None = None
        self._heard_at = 0
        self._observed_ticks = 0
        self._window = 0
        self._longest_gaps = (0, 0)  # in the previous and the current window
        self._awake_at = 0
        self._abandoned: tuple[NodeId, Term, int] | None = None  # the last leader given up, and when it was last heard
        self._fixed_until = 0
        self._backoff_ticks = 0
        self._pause_until = 0
        self.false_alarms = 0
        """How often a leader was given up and then heard again before the fixed timeout would have expired."""

    def timeout(self, now: int) -> int:
        """Return the current timeout. It is the fixed one until a leader has been observed for half of that time."""
        if now < self._fixed_until or now < self._pause_until or 2 * self._observed_ticks < self._max_ticks:
            return self._max_ticks
        return min(max(int(MARGIN * max(self._longest_gaps)), self._min_ticks), self._max_ticks)

    def deadline(self, now: int) -> int | None:
        """Return the tick at which to give up the current leader, or None to leave that to the fixed timeout."""
        timeout = self.timeout(now)
        return max(self._heard_at + timeout, self._awake_at) if timeout < self._max_ticks else None

    def heard(self, leader: NodeId, term: Term, now: int) -> None:
        """Record a message from the current leader. One call per tick and leader is enough."""
        self.heard_any(leader, term, now)
        gap = now - self._heard_at
        if (leader, term) == self._leader and gap < self._max_ticks:
            self._observed_ticks += gap
            window = now // (WINDOW_TIMEOUTS * self._max_ticks)
            previous, current = self._longest_gaps
            if window != self._window:
                previous, current, self._window = current, 0, window
            self._longest_gaps = (previous, max(current, gap))
        self._leader, self._heard_at = (leader, term), now

    def heard_any(self, leader: NodeId, term: Term, now: int) -> None:
        """Record a message from a current or deposed leader, and back off if it was given up too early."""
        if self._abandoned is None or self._abandoned[:2] != (leader, term):
            return
        silence, self._abandoned = now - self._abandoned[2], None
        if silence >= self._max_ticks:
            return
        self.false_alarms += 1
        longest = MAX_BACKOFF_TIMEOUTS * self._max_ticks
        doubled = 2 * self._backoff_ticks if now < self._fixed_until + longest else 0
        self._backoff_ticks = min(max(doubled, FIRST_BACKOFF_TIMEOUTS * self._max_ticks), longest)
        self._fixed_until = now + self._backoff_ticks

    def expect_pause(self, now: int) -> None:
        """Use the fixed timeout for a while, because a very large write is likely to delay the leader's messages."""
        self._pause_until = now + PAUSE_TIMEOUTS * self._max_ticks

    def excused_checks(self, now: int) -> int:
        """Return how many CheckQuorum periods in a row a leader may go without a majority.

        Every node stands still while it stores a very large write. Leases do not depend on CheckQuorum.
        """
        return EXCUSED_CHECKS if now < self._pause_until else 0

    def expired(self) -> None:
        """Record that the current leader has been given up."""
        if self._leader is not None:
            self._abandoned = (*self._leader, self._heard_at)

    def paused(self, until: int) -> None:
        """Record that this node did not run until the tick `until`.

        The leader's messages may be waiting unread, or the leader may have been paused too, so it gets another
        heartbeat interval.
        """
        self._awake_at = until + self._grace_ticks
