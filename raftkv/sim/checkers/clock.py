"""Checks the time stamps and clock offsets of committed batches against simulated time and the nodes' wall clocks.

- Between two batches, the log's clock advances by the elapsed time. It may advance further only under a leader that did
  not know the clock of the previous term, and only by a forward step that a majority of the voters made after the
  earlier batch.
- From version 2 on, a batch's stamp plus the offset is the wall clock of a majority of the voters.

Both hold to 0.5 s, beyond what no node can know: how late a report is, and how fast another monotonic clock runs. The
checker measures those errors in each run, so a run without such faults gets no allowance for them.
"""

import math
from collections import deque
from collections.abc import Callable
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from raftkv.kv.batch import WallOffsets, decode_batch
from raftkv.kv.clocks.log_clock import LogClock
from raftkv.kv.clocks.wall_clocks import FILTER_MS, ClockReport
from raftkv.kv.versions import FIRST_VERSION
from raftkv.node.replica.replica import Replica
from raftkv.raft.types import EntryId, Index, NodeId, Term
from raftkv.sim.trace import Violation

MAX_RATE_RATIO: Final = 1.6
"""The largest ratio between the rates of two monotonic clocks."""

SLACK_MS: Final = 520
"""The promised accuracy of 0.5 s, plus rounding."""

_PERIODS_KEPT: Final = 4
"""An estimate rests on a report of the last two filter periods. Those may overlap four that are counted here."""


class _Reports:
    """The recent reports of one peer. Each gives a *lead*: the peer's monotonic clock minus the receiver's."""

    def __init__(self) -> None:
        self._best_leads: deque[int] = deque(maxlen=_PERIODS_KEPT)
        self._period_ends_ms: int | None = None
        self._lead_ms = self._wall_base_ms = 0

    def add(self, report: ClockReport, mono_ms: int) -> None:
        self._lead_ms, self._wall_base_ms = report.mono_ms - mono_ms, report.wall_base_ms
        if self._period_ends_ms is None:
            self._best_leads.append(self._lead_ms)
            self._period_ends_ms = mono_ms + FILTER_MS
        self._best_leads[-1] = max(self._best_leads[-1], self._lead_ms)
        if mono_ms >= self._period_ends_ms:
            self._period_ends_ms = None

    def wall_range(self, mono_ms: int) -> tuple[int, int]:
        """Return what the peer's wall clock shows, going by the latest report and by the least delayed one."""
        return self._wall_base_ms + self._lead_ms + mono_ms, self._wall_base_ms + max(self._best_leads) + mono_ms


class ObservedClock(LogClock):
    """A `LogClock` that also records, for the checker, the wall clocks that its node has observed.

    `true_ms` returns simulated time, and `mono_ms` the node's monotonic clock.
    """

    def __init__(self, node: str, true_ms: Callable[[], int], mono_ms: Callable[[], int]) -> None:
        super().__init__(node)
        self._name = node
        self._true_ms = true_ms
        self.mono_ms = mono_ms
        self._reports: dict[NodeId, _Reports] = {}
        self.heard: dict[NodeId, int] = {}
        """Each known wall clock minus simulated time."""
        self.leads: dict[NodeId, int] = {}
        """The last estimate of each peer's monotonic clock, minus this node's."""
        self.on_guess: Callable[[Term], None] = lambda term: None
        """Called when this node becomes leader without knowing the clock of the previous term."""
        self.on_start: Callable[[], None] = lambda: None
        """Called when this node takes over the clock."""
        self.on_offsets: Callable[[int], None] = lambda stamp_ms: None
        """Called with the latest stamp whenever the offsets are checked, as they are for each batch."""

    def wall_ranges(self) -> dict[NodeId, tuple[int, int]]:
        """Return the earliest and the latest reading of each known wall clock that its reports allow now."""
        own_ms, mono_ms = self.heard[self._name] + self._true_ms(), self.mono_ms()
        ranges = {node: reports.wall_range(mono_ms) for node, reports in self._reports.items()}
        return ranges | {self._name: (own_ms, own_ms)}

    def observe_own(self, wall_ms: int, mono_ms: int) -> None:
        self.heard[self._name] = wall_ms - self._true_ms()
        super().observe_own(wall_ms, mono_ms)

    def observe(self, node: str, wall_ms: int, mono_ms: int, report: ClockReport | None = None) -> None:
        super().observe(node, wall_ms, mono_ms, report)
        if report is not None:
            self.leads[node] = self.walls._peers[node].lead_ms
        report = report or ClockReport(wall_ms, 0)
        self.heard[node] = report.mono_ms + report.wall_base_ms - self._true_ms()
        self._reports.setdefault(node, _Reports()).add(report, mono_ms)

    def forget(self, node: str) -> None:
        self.heard.pop(node, None)
        self._reports.pop(node, None)
        super().forget(node)

    def new_offsets(self, recorded: WallOffsets) -> WallOffsets | None:
        self.on_offsets(self._last_ms)
        return super().new_offsets(recorded)

    def start(self, term: int, log_ms: int, recorded: WallOffsets, mono_ms: int, *, log_is_applied: bool) -> bool:
        known = self._term
        started = super().start(term, log_ms, recorded, mono_ms, log_is_applied=log_is_applied)
        if started and known < term:
            self.on_start()
            if not 0 < known == term - 1:
                self.on_guess(term)
        return started


class _Proposal(Struct, frozen=True):
    """The circumstances in which a batch was stamped.

    `walls` holds each voter's wall clock minus simulated time, and `ranges` what its reports allow it to show. Both are
    empty unless the leader knew a majority of those clocks and the offsets in its log.
    """

    term: Term
    true_ms: int
    walls: dict[NodeId, int]
    ranges: dict[NodeId, tuple[int, int]]
    majority: int


class ClockChecker:
    """Checks the log's clock of one cluster. `true_ms` returns simulated time."""

    def __init__(self, true_ms: Callable[[], int]) -> None:
        self._true_ms = true_ms
        self._proposals: dict[tuple[Index, Term], _Proposal] = {}
        self._guessed: dict[Term, tuple[dict[NodeId, int], int]] = {}
        """For each term whose leader had to consult the wall clocks: those clocks, and the size of a majority."""
        self._previous: _Proposal | None = None
        self._clock_ms = 0
        self._offset_ms = 0
        self._clocks: dict[NodeId, ObservedClock] = {}
        self._lead_error_ms = 0
        """The most by which a leader has misjudged a peer's monotonic clock, through delays and differing rates."""

    def begin_restored(self, clock_ms: int, offsets: WallOffsets) -> None:
        """Begin with the clock and the offsets of a restored state."""
        self._clock_ms, self._offset_ms = clock_ms, offsets.cluster_ms

    def observe(self, replica: Replica, clock: ObservedClock) -> None:
        """Record every batch that `replica` proposes from now on."""
        propose = replica.propose

        def voter_clocks() -> tuple[dict[NodeId, int], int]:
            voters = replica.raft.configuration.voters
            return {node: clock.heard[node] for node in voters if node in clock.heard}, len(voters) // 2 + 1

        def circumstances() -> _Proposal:
            walls, majority = voter_clocks()
            if len(walls) < majority or not replica.versions.log_is_known:
                walls = {}
            ranges = clock.wall_ranges()
            return _Proposal(replica.term, self._true_ms(), walls, {node: ranges[node] for node in walls}, majority)

        stamped: dict[int, _Proposal] = {}  # a batch with scripts is proposed some time after it was stamped

        def recording(payload: bytes) -> EntryId:
            entry, batch = propose(payload), decode_batch(payload)
            self._measure_leads(clock)
            proposal = circumstances() if batch.scripts is None else stamped[batch.stamp_ms]
            stamped.clear()
            if batch.machine_version == FIRST_VERSION:
                proposal = replace(proposal, walls={}, ranges={})
            self._proposals[entry.index, entry.term] = proposal
            return entry

        def stamping(stamp_ms: int) -> None:
            if stamp_ms not in stamped:
                stamped[stamp_ms] = circumstances()

        self._clocks[replica.node] = clock
        clock.on_offsets = stamping
        clock.on_start = lambda: self._measure_leads(clock)
        replica.propose = recording  # type: ignore[method-assign]
        clock.on_guess = lambda term: self._guessed.update({term: voter_clocks()})

    def _measure_leads(self, clock: ObservedClock) -> None:
        for node, lead_ms in clock.leads.items():
            error_ms = abs(self._clocks[node].mono_ms() - clock.mono_ms() - lead_ms)
            self._lead_error_ms = max(self._lead_error_ms, error_ms)

    def committed(self, index: Index, term: Term, payload: bytes) -> None:
        """Check the next batch of the log.

        Raises:
            Violation: Its stamp or its offset breaks a rule.
        """
        batch = decode_batch(payload)
        proposal, previous = self._proposals.pop((index, term), None), self._previous
        advance_ms = batch.stamp_ms - self._clock_ms
        self._previous, self._clock_ms = proposal, max(self._clock_ms, batch.stamp_ms)
        if batch.offsets is not None:
            self._offset_ms = batch.offsets.cluster_ms
        if proposal is None:  # A test wrote this batch directly to the log.
            return
        if previous is not None:
            elapsed_ms = proposal.true_ms - previous.true_ms
            # At an election, both the old leader's estimates and the new one's may be off.
            slack_ms = SLACK_MS + (0 if term == previous.term else 2 * self._lead_error_ms)
            if advance_ms > elapsed_ms * MAX_RATE_RATIO + self._unrecorded_step_ms(previous, term) + slack_ms:
                raise Violation(
                    "log's clock", f"entry {index} advances it by {advance_ms} ms, and {elapsed_ms} ms have passed"
                )
        if proposal.ranges:
            earliest, latest = map(sorted, zip(*proposal.ranges.values(), strict=True))
            shown_ms = batch.stamp_ms + self._offset_ms
            if not earliest[-proposal.majority] - SLACK_MS <= shown_ms <= latest[proposal.majority - 1] + SLACK_MS:
                raise Violation(
                    "absolute times",
                    f"entry {index} takes the wall clock for {shown_ms}; the voters show {proposal.ranges}",
                )

    def _unrecorded_step_ms(self, previous: _Proposal, term: Term) -> float:
        """Return the largest forward step that a leader after `previous`, up to `term`, could mistake for downtime."""
        most_ms: float = 0
        for guessed in range(previous.term + 1, term + 1):
            if guessed in self._guessed:
                walls, majority = self._guessed[guessed]
                steps = [
                    wall_ms - previous.walls[node] if node in previous.walls else math.inf
                    for node, wall_ms in walls.items()
                ]
                most_ms = max(most_ms, sorted(steps)[-majority] if len(steps) >= majority else 0)
        return most_ms
