"""`History`: the last five minutes of a node's throughput and latency, so that the live page opens with a past."""

from collections import Counter, deque
from typing import Final

from msgspec import Struct

from raftkv.node.router.stats import KINDS, CommandStatistics

INTERVAL_MS: Final = 1_000
SAMPLES: Final = 300


class Sample(Struct, frozen=True, omit_defaults=True):
    """One interval, which ended at the monotonic time `at_ms`. Latencies are None if nothing was observed.

    Each reply counts in one rate, so a read or write that got an error counts only as an error. The latencies cover all,
    and each is a duration that has occurred.
    """

    at_ms: int
    reads_per_s: float
    writes_per_s: float
    others_per_s: float
    errors_per_s: float
    read_p99_ms: float | None = None
    write_p99_ms: float | None = None
    fsync_p99_ms: float | None = None


class History:
    """Takes a sample of `statistics` and of its own `fsyncs` at each call of `sample`."""

    def __init__(self, statistics: CommandStatistics, now_ms: int) -> None:
        self._statistics = statistics
        self.fsyncs: deque[float] = deque()
        """The durations in seconds since the last sample. Another thread appends them."""
        self.samples: deque[Sample] = deque(maxlen=SAMPLES)
        self._last = now_ms, statistics.errors_by_kind.copy()
        self._take_waits()

    def _take_waits(self) -> dict[str, Counter[int]]:
        self._statistics.tick()
        waits, self._statistics.recent_waits = self._statistics.recent_waits, {kind: Counter() for kind in KINDS}
        return waits

    def sample(self, now_ms: int) -> None:
        """Record what has happened since the previous call."""
        last_ms, last_errors = self._last
        waits, errors = self._take_waits(), self._statistics.errors_by_kind.copy()
        self._last = now_ms, errors
        fsyncs = Counter(round(1000 * self.fsyncs.popleft(), 2) for _ in range(len(self.fsyncs)))
        failed = {kind: count - last_errors[kind] for kind, count in errors.items()}
        seconds = max(now_ms - last_ms, 1) / 1000

        def rate(*kinds: str) -> float:
            return round(sum(waits[kind].total() - failed[kind] for kind in kinds) / seconds, 1)

        rates = rate("read"), rate("write"), rate("blocking", "other"), round(sum(failed.values()) / seconds, 1)
        self.samples.append(Sample(now_ms, *rates, _p99(waits["read"]), _p99(waits["write"]), _p99(fsyncs)))


def _p99[Duration: float](counts: Counter[Duration]) -> float | None:
    """Return the shortest of the counted durations that at most 1% exceed, or None if there is none."""
    longer = counts.total() // 100
    for duration in sorted(counts, reverse=True):
        longer -= counts[duration]
        if longer < 0:
            return duration
    return None
