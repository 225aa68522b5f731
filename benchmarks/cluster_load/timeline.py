"""Rates, latencies, errors and outages, by second. It reads no clock, and keeps nothing for a single request."""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from typing import Final

from raftkv_bench.cluster_load.result import Outage, Second

BUCKETS_PER_E: Final = 100
"""Latencies are counted in buckets that are 1% wide."""
OUTAGE_S: Final = 0.2
OUTAGE_WITH_ERRORS_S: Final = 0.01
"""Shorter waits are not listed as outages."""
MAX_ERROR_KINDS: Final = 16


class Wait:
    """Since when one group's reads, or its writes, have been waiting or failing. A reply restarts the wait."""

    __slots__ = ("has_errors", "requests", "since")

    def __init__(self) -> None:
        self.requests = 0
        self.since = math.inf
        self.has_errors = False


class Timeline:
    """The measurements of a load that begins at the first `tick`.

    Args:
        on_second: Called with each row when it is complete.

    Attributes:
        end: The time from which no further request is due.
        latencies: The number of successful requests in each bucket, in the complete rows.
    """

    def __init__(self, duration_s: float, on_second: Callable[[Second], None]) -> None:
        self.began = self.end = math.inf
        self.seconds: list[Second] = []
        self.outages: list[Outage] = []
        self.longest_outage_s = 0.0
        self.errors: Counter[str] = Counter()
        self.latencies: Counter[int] = Counter()
        self._duration_s = duration_s
        self._on_second = on_second
        self._waits: defaultdict[tuple[int, bool], Wait] = defaultdict(Wait)
        self._row_began = self._row_end = math.inf
        self._row_latencies: defaultdict[int, int] = defaultdict(int)
        self._row_errors = self._lost = 0

    def begin(self, group: int, is_read: bool, now: float) -> Wait:
        """Record that a request has begun. Pass the result to `answer` or `fail`."""
        wait = self._waits[group, is_read]
        wait.requests += 1
        if now < wait.since:
            wait.since = now
        return wait

    def answer(self, wait: Wait, now: float) -> None:
        """Record that the server has served a request."""
        waited_s = now - wait.since
        if waited_s > self.longest_outage_s or waited_s >= OUTAGE_S or wait.has_errors:
            self._end_wait(wait, now)
        wait.requests -= 1
        wait.since = now if wait.requests else math.inf

    def succeed(self, latency_s: float) -> None:
        """Count a successful request."""
        self._row_latencies[round(math.log(latency_s + 1e-9) * BUCKETS_PER_E)] += 1

    def fail(self, wait: Wait, reason: str) -> None:
        """Count a request that the server has not served."""
        wait.requests -= 1
        wait.has_errors = True
        self.count_errors(reason)

    def count_errors(self, reason: str, count: int = 1) -> None:
        """Count errors under their code, or under what precedes the colon in `reason`."""
        first_word = reason.partition(" ")[0]
        kind = (first_word if first_word.isupper() else reason.partition(":")[0])[:32]
        self.errors[kind if kind in self.errors or len(self.errors) < MAX_ERROR_KINDS else "other"] += count
        self._row_errors += count

    def tick(self, now: float, lost: int) -> None:
        """Complete a row if its second has passed. `lost` is the number of lost writes so far."""
        if self.began == math.inf:
            self.began = self._row_began = now
            self.end, self._row_end = now + self._duration_s, now + 1
        # The last row stays open for the replies that are still in flight.
        if now >= self._row_end and not self.end - 0.01 < now < self.end + 0.5:
            second = math.floor(now - self.began)
            self._row_end = self.began + second + 1
            self._end_row(second, now, lost)

    def finish(self, now: float, lost: int) -> None:
        """Complete the last row, and any outage that has not ended."""
        for wait in self._waits.values():
            if wait.since < now:
                self._end_wait(wait, now)
        if self.seconds and now - self._row_began < 0.5 and not (self._row_latencies or self._row_errors):
            return
        elapsed_s = now - self.began
        is_whole = abs(elapsed_s - (self._row_end - self.began)) < 0.1
        self._end_row(round(self._row_end - self.began) if is_whole else math.ceil(elapsed_s * 10) / 10, now, lost)

    def _end_row(self, second: float, now: float, lost: int) -> None:
        counts = self._row_latencies
        rate = round(sum(counts.values()) / max(now - self._row_began, 1e-6), 1)
        row = Second(
            second, rate, percentile_ms(counts, 50), percentile_ms(counts, 99), self._row_errors, lost - self._lost
        )
        self.latencies.update(counts)
        counts.clear()
        self._row_began, self._row_errors, self._lost = now, 0, lost
        self.seconds.append(row)
        self._on_second(row)

    def _end_wait(self, wait: Wait, now: float) -> None:
        waited_s = now - wait.since
        self.longest_outage_s = max(self.longest_outage_s, waited_s)
        if waited_s >= (OUTAGE_WITH_ERRORS_S if wait.has_errors else OUTAGE_S):
            from_s, to_s = round(wait.since - self.began, 3), round(now - self.began, 3)
            # Merge outages that overlap, and keep at most one for each second.
            while self.outages and (from_s <= self.outages[-1].to_s or int(from_s) == int(self.outages[-1].from_s)):
                from_s = min(from_s, self.outages.pop().from_s)
            self.outages.append(Outage(from_s, to_s))
        wait.has_errors = False


def percentile_ms(counts: Mapping[int, int], percentile: float) -> float | None:
    """Return a percentile of the latencies in the buckets `counts`, or None if there are none."""
    left = math.ceil(sum(counts.values()) * percentile / 100)
    for bucket in sorted(counts):
        if (left := left - counts[bucket]) <= 0:
            return float(f"{math.exp(bucket / BUCKETS_PER_E) * 1000:.3g}")
    return None
