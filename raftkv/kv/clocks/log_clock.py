"""The log clock: the time with which leaders stamp batches, and its offset to the wall clock.

Replicas never read a clock when they apply; they follow the stamps (`KvMachine.clock_ms`). Durations are measured on
this clock, so it counts elapsed time and nothing else:

* A leader advances it by its monotonic clock. It never goes back and never stands still.
* Every node learns it from the leader's reports and keeps it running on its own monotonic clock. A new leader continues
  from there, so an election neither loses time nor picks up a step of the wall clocks.
* Only a leader that cannot know how much time has passed, as after a restart of the whole cluster, consults the wall
  clocks. It counts the downtime that a majority of the voters has seen, each measured from the offset that the log
  recorded for that voter.

Absolute times are converted with `WallOffsets.cluster_ms`, which the leader changes when the voters' majority has moved
by more than `TOLERANCE_MS`. Smaller differences are slewed away, so the offset is constant while the clocks are steady.
Version 1 batches carry no offsets: there all of them count as 0.

No clock is read here: all readings are arguments.
"""

from collections.abc import Callable, Collection
from typing import Final

from raftkv.kv.batch import WallOffsets
from raftkv.kv.clocks.wall_clocks import ClockReport, WallClocks

TOLERANCE_MS: Final = 500
"""How far absolute times may be from the wall clock of the voters' majority before the offset changes."""

VOTER_TOLERANCE_MS: Final = 100
"""How far a voter's clock may be from its recorded offset. This bounds the error of the downtime after a restart."""

STEP_PAUSE_MS: Final = 300
"""How long a leader whose own wall clock has stepped waits to learn whether the other voters' clocks
have stepped too."""

TIE_WAIT_MS: Final = 1_500
"""How long a new leader waits for the remaining voters when the known ones disagree about the downtime."""

SLEW_PERIOD_MS: Final = 2_000
"""The clock is slewed by 1 ms per period: 500 ppm, the limit that NTP uses."""

_SLEW_DEAD_BAND_MS: Final = 10


class LogClock:
    """One node's view of the log clock. While the node leads, this is the log clock.

    Args:
        node: the name of this node.
    """

    def __init__(self, node: str) -> None:
        self.walls = WallClocks(node)
        self._term = 0
        """The term of the leader whose clock `_base_ms` follows; 0 if none is known."""
        self._first_hand = False
        self._base_ms = 0
        """The log clock minus this node's monotonic clock."""
        self._last_ms = 0
        self._tie: tuple[int, int] = 0, 0
        """The term in which this node began to wait for more voters, and when."""
        self._slewed_ms = 0
        self._paused_until_ms = 0
        self._checked: WallOffsets | None = None
        """Offsets that were found accurate, as long as no clock has been observed since."""
        self._checked_voters: Collection[str] = ()
        self.has_news = False
        """Whether the other nodes should get a `report` at once. The sender resets this."""
        self.stands_still = False
        """Whether time stays that of the state, as on a read-only node."""

    # Observing.

    def observe_own(self, wall_ms: int, mono_ms: int) -> None:
        """Record a reading of this node's clocks."""
        step_ms = self.walls.observe_own(wall_ms, mono_ms)
        if step_ms:
            self._checked = None
            self.has_news |= abs(step_ms) > VOTER_TOLERANCE_MS
            if abs(step_ms) > TOLERANCE_MS and len(self.walls.voters) > 1:
                self._paused_until_ms = mono_ms + STEP_PAUSE_MS

    def observe(self, node: str, wall_ms: int, mono_ms: int, report: ClockReport | None = None) -> None:
        """Record the clocks of the peer `node`, received at `mono_ms`. Without a `report`, only `wall_ms` counts."""
        report = report or ClockReport(wall_ms, 0)
        lead_ms = self.walls.observe_peer(node, report, mono_ms)
        self._checked = None
        if report.term > self._term or (report.term == self._term and report.first_hand):
            self._term, self._first_hand, self._base_ms = report.term, False, report.log_base_ms + lead_ms

    def forget(self, node: str) -> None:
        """The connection to `node` broke."""
        self.walls.forget(node)

    def follow(self, voters: Callable[[], Collection[str]]) -> None:
        """From now on only the wall clocks of the nodes that `voters` returns count.

        It is called at each use, because a batch may be stamped right after the entry that changes the voters.
        """
        self.walls.get_voters = voters

    def report(self, mono_ms: int) -> ClockReport | None:
        """The clock report that this node sends to the others; None before it has read its own clocks."""
        wall_base_ms = self.walls.own_base_ms
        return (
            None
            if wall_base_ms is None
            else ClockReport(mono_ms, wall_base_ms, self._term, self._base_ms, self._first_hand)
        )

    @property
    def drift_ms(self) -> int:
        """The wall clock of the voters' majority minus the log clock; 0 while either is unknown."""
        return self.walls.distance_ms(self._base_ms) if self._term else 0

    @property
    def skew_ms(self) -> int:
        """This node's wall clock minus that of the voters' majority; 0 while either is unknown."""
        own_ms = self.walls.own_base_ms
        return 0 if own_ms is None else -self.walls.distance_ms(own_ms)

    def skip_to(self, base_ms: int) -> None:
        """For `raftkv.testing`: move the log clock ahead to the monotonic clock plus `base_ms`."""
        self._base_ms, self._checked, self.has_news = max(self._base_ms, base_ms), None, True

    # Leading.

    def start(self, term: int, log_ms: int, recorded: WallOffsets, mono_ms: int, *, log_is_applied: bool) -> bool:
        """Take over the clock as the leader of `term`, unless that has happened. Returns False if it is too early; try
        again later.

        Args:
            term: the term in which this node leads.
            log_ms: the largest stamp in this node's state.
            recorded: the offsets in this node's state.
            mono_ms: this node's monotonic clock.
            log_is_applied: whether the state holds every entry of earlier leaders.
        """
        if self._term >= term:
            return self._term == term and self._first_hand
        if not 0 < self._term == term - 1:
            base_ms = self._base_by_wall_clocks(term, log_ms, recorded, mono_ms) if log_is_applied else None
            if base_ms is None:
                return False
            # The clock of an older term may be ahead of a leader's in between, and the wall clocks may have stepped.
            # The earlier is safe.
            self._base_ms = min(base_ms, self._base_ms) if self._term else base_ms
        self._term, self._first_hand, self._last_ms, self._slewed_ms = term, True, 0, mono_ms
        self._checked = None
        self.has_news = True
        self.stamp(log_ms, mono_ms)
        return True

    def _base_by_wall_clocks(self, term: int, log_ms: int, recorded: WallOffsets, mono_ms: int) -> int | None:
        """The base that a majority of the voters has reached since `recorded` was accurate; None while more clocks are
        awaited."""
        bases = self.walls.voter_bases()
        bounds = self.walls.median_range(base_ms - recorded.of(node) for node, base_ms in bases.items())
        if bounds is None:
            return None
        low_ms, high_ms = bounds
        if len(bases) < len(self.walls.voters) and high_ms - max(low_ms, log_ms - mono_ms) > TOLERANCE_MS:
            # Downtime that is not counted now is never counted, because that would shorten the durations set in the
            # meantime.
            if self._tie[0] != term:
                self._tie = term, mono_ms
            if mono_ms - self._tie[1] < TIE_WAIT_MS:
                return None
        return low_ms

    def is_paused(self, mono_ms: int) -> bool:
        """Whether batches have to wait because the wall clocks may just have stepped, so that the offsets are
        uncertain."""
        return mono_ms < self._paused_until_ms

    def stamp(self, log_ms: int, mono_ms: int) -> int:
        """The stamp for a batch made now, after `start`. `log_ms` is the largest stamp in this node's state."""
        if self.stands_still:
            return log_ms
        now_ms = self._base_ms + mono_ms
        if now_ms < log_ms and self._last_ms < log_ms:  # an earlier leader got further
            self._base_ms, now_ms, self._checked = log_ms - mono_ms, log_ms, None
        if now_ms > self._last_ms:
            self._last_ms = now_ms
        return self._last_ms

    def new_offsets(self, recorded: WallOffsets) -> WallOffsets | None:
        """The offsets that the next batch must carry, given the newest ones in the log; None if those are still
        accurate."""
        voters = self.walls.voters
        if self.stands_still or (recorded is self._checked and voters == self._checked_voters):
            return None
        offsets = {node: base_ms - self._base_ms for node, base_ms in self.walls.voter_bases().items()}
        cluster_ms = recorded.cluster_ms
        error_ms = self.walls.distance_ms(self._base_ms + cluster_ms)
        if abs(error_ms) > TOLERANCE_MS:
            # When a step is undone, return to exactly 0, so that absolute times read back as they were set.
            cluster_ms = cluster_ms + error_ms if abs(cluster_ms + error_ms) > VOTER_TOLERANCE_MS else 0
        elif self.walls.median_range(offsets.values()) is None or all(
            abs(offset_ms - recorded.of(node)) <= VOTER_TOLERANCE_MS for node, offset_ms in offsets.items()
        ):
            self._checked, self._checked_voters = recorded, voters
            return None
        return WallOffsets(cluster_ms, tuple(sorted(offsets.items())))

    def slew(self, recorded: WallOffsets, mono_ms: int) -> None:
        """Work off a small difference to the wall clocks, such as the message delay that each election loses. Called
        periodically."""
        if mono_ms - self._slewed_ms < SLEW_PERIOD_MS:
            return
        self._slewed_ms = mono_ms
        error_ms = self.walls.distance_ms(self._base_ms + recorded.cluster_ms)
        if _SLEW_DEAD_BAND_MS < abs(error_ms) <= TOLERANCE_MS:
            self._base_ms += 1 if error_ms > 0 else -1
            self._checked = None
