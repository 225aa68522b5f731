"""Logs clock skew and drift.

Skew is this node's wall clock minus that of the voters' majority. Drift is that majority's minus the log's clock.
Drift is normal after a suspend or a step of the wall clocks, and it stays. It is harmless once the log records the offset.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from raftkv.kv.clocks.log_clock import LogClock
from raftkv.kv.state_machine import KvMachine

if TYPE_CHECKING:
    from structlog.typing import FilteringBoundLogger

WARN_MS: Final = 1_000
"""A difference is logged when it has changed by this much since it was last logged."""


class DriftLog:
    """Reports each change of skew or drift once."""

    def __init__(self, clock: LogClock, machine: Callable[[], KvMachine], events: FilteringBoundLogger) -> None:
        self._clock = clock
        self._machine = machine
        self._events = events
        self._skew_ms = 0
        self._drift_ms = 0

    def check(self) -> None:
        """Log what has changed. Called at every heartbeat."""
        walls = self._clock.walls
        if walls.median_range(walls.voter_bases().values()) is None:
            return
        skew_ms, drift_ms = self._clock.skew_ms, self._clock.drift_ms
        if abs(skew_ms - self._skew_ms) > WARN_MS:
            self._skew_ms = skew_ms
            if abs(skew_ms) > WARN_MS:
                reason = (
                    "this node's wall clock differs from that of the voters' majority; check its time synchronization"
                )
                self._events.warning("clock_skew", seconds=skew_ms / 1000, reason=reason)
            else:
                self._events.info("clock_skew_ended")
        # Before its first batch, a node does not know the cluster's machine version.
        if abs(drift_ms - self._drift_ms) > WARN_MS and self._machine().clock_ms:
            self._drift_ms = drift_ms
            if abs(drift_ms) <= WARN_MS:
                self._events.info("clock_drift_ended")
            else:
                reason = "the voters' wall clocks differ from the log's clock, as after a suspend; this needs no action"
                self._events.info("clock_drift", seconds=drift_ms / 1000, reason=reason)
