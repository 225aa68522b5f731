"""Checks the time stamps and clock offsets of committed batches against simulated time and the nodes' wall clocks.

- Between two batches, the log's clock advances by the elapsed time. It may advance further only under a leader that did
  not know the clock of the previous term, and only by a forward step that a majority of the voters made after the
  earlier batch.
- From version 2 on, a batch's stamp plus the offset is the wall clock of a majority of the voters.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from msgspec import Struct

from raftkv.kv.batch import WallOffsets, decode_batch
from raftkv.kv.log_clock import LogClock
from raftkv.kv.versions import FIRST_VERSION
from raftkv.kv.wall_clocks import ClockReport
from raftkv.raft.types import EntryId, Index, NodeId, Term
from raftkv.replica.replica import Replica
from raftkv.sim.trace import Violation

MAX_RATE_RATIO: Final = 1.6
"""The largest ratio between the rates of two monotonic clocks."""

SLACK_MS: Final = 8_000
"""Tolerance for delayed clock reports, and for estimates that age on monotonic clocks of different rates."""


class ObservedClock(LogClock):
    """A `LogClock` that also records, for the checker, the wall clocks that its node has observed.

    `true_ms` returns simulated time.
    """

    def __init__(self, node: str, true_ms: Callable[[], int]) -> None:
        super().__init__(node)
        self._name = node
        self._true_ms = true_ms
        self.heard: dict[NodeId, int] = {}
        """Each known wall clock minus simulated time."""
        self.on_guess: Callable[[Term], None] = lambda term: None
        """Called when this node becomes leader without knowing the clock of the previous term."""

    def observe_own(self, wall_ms: int, mono_ms: int) -> None:
        self.heard[self._name] = wall_ms - self._true_ms()
        super().observe_own(wall_ms, mono_ms)

    def observe(self, node: str, wall_ms: int, mono_ms: int, report: ClockReport | None = None) -> None:
        self.heard[node] = (wall_ms if report is None else report.mono_ms + report.wall_base_ms) - self._true_ms()
        super().observe(node, wall_ms, mono_ms, report)

    def forget(self, node: str) -> None:
        self.heard.pop(node, None)
        super().forget(node)

    def start(self, term: int, log_ms: int, recorded: WallOffsets, mono_ms: int, *, log_is_applied: bool) -> bool:
        known = self._term
        started = super().start(term, log_ms, recorded, mono_ms, log_is_applied=log_is_applied)
        if started and known < term and not 0 < known == term - 1:
            self.on_guess(term)
        return started


class _Proposal(Struct, frozen=True):
    """The circumstances in which a batch was proposed.

    `walls` holds each voter's wall clock minus simulated time. It is empty unless the leader knew a majority of those
    clocks and the offsets in its log.
    """

    term: Term
    true_ms: int
    walls: dict[NodeId, int]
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

    def observe(self, replica: Replica, clock: ObservedClock) -> None:
        """Record every batch that `replica` proposes from now on."""
        propose = replica.propose

        def voter_clocks() -> tuple[dict[NodeId, int], int]:
            voters = replica.raft.configuration.voters
            return {node: clock.heard[node] for node in voters if node in clock.heard}, len(voters) // 2 + 1

        def recording(payload: bytes) -> EntryId:
            entry = propose(payload)
            walls, majority = voter_clocks()
            informed = (
                len(walls) >= majority
                and replica.versions.log_is_known
                and decode_batch(payload).machine_version > FIRST_VERSION
            )
            self._proposals[entry.index, entry.term] = _Proposal(
                entry.term, self._true_ms(), walls if informed else {}, majority
            )
            return entry

        replica.propose = recording  # type: ignore[method-assign]
        clock.on_guess = lambda term: self._guessed.update({term: voter_clocks()})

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
            if advance_ms > elapsed_ms * MAX_RATE_RATIO + self._unrecorded_step_ms(previous, term) + SLACK_MS:
                raise Violation(
                    "log's clock", f"entry {index} advances it by {advance_ms} ms, and {elapsed_ms} ms have passed"
                )
        if proposal.walls:
            walls = sorted(proposal.walls.values())
            shown_ms = batch.stamp_ms + self._offset_ms - proposal.true_ms
            if not walls[-proposal.majority] - SLACK_MS <= shown_ms <= walls[proposal.majority - 1] + SLACK_MS:
                raise Violation(
                    "absolute times",
                    f"entry {index} takes the wall clock for {shown_ms}; the voters show {proposal.walls}",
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
