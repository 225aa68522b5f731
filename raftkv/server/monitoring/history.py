"""`History`: the last five minutes of a node's throughput and latency, so that the live page opens with a past."""

from collections import deque
from typing import Final

from msgspec import Struct

from raftkv.node.router.stats import CommandStatistics
from raftkv.support.histogram import Histogram

INTERVAL_MS: Final = 1_000
SAMPLES: Final = 300


class Sample(Struct, frozen=True, omit_defaults=True):
    """One interval, which ended at the monotonic time `at_ms`. Latencies are None if nothing was observed.

    Each reply counts in one rate, so a read or write that got an error counts only as an error. The latencies cover all.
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
    """Takes a sample of `statistics` and `fsyncs` at each call of `sample`."""

    def __init__(self, statistics: CommandStatistics, fsyncs: Histogram, now_ms: int) -> None:
        self._statistics = statistics
        self._fsyncs = fsyncs
        self.samples: deque[Sample] = deque(maxlen=SAMPLES)
        self._last = (now_ms, *self._read())

    def _read(self) -> tuple[dict[str, int], dict[str, Histogram]]:
        histograms = {**self._statistics.latencies(), "fsync": self._fsyncs}
        return self._statistics.errors_by_kind.copy(), {name: each.copy() for name, each in histograms.items()}

    def sample(self, now_ms: int) -> None:
        """Record what has happened since the previous call."""
        last_ms, last_errors, last = self._last
        errors, current = self._read()
        self._last = now_ms, errors, current
        added = {name: each.since(last[name]) for name, each in current.items()}
        failed = {kind: count - last_errors[kind] for kind, count in errors.items()}
        seconds = max(now_ms - last_ms, 1) / 1000

        def rate(*kinds: str) -> float:
            return round(sum(sum(added[kind].counts) - failed[kind] for kind in kinds) / seconds, 1)

        def p99_ms(name: str) -> float | None:
            quantile = added[name].quantile(0.99)
            return None if quantile is None else round(1000 * quantile, 2)

        rates = rate("read"), rate("write"), rate("blocking", "other"), round(sum(failed.values()) / seconds, 1)
        self.samples.append(Sample(now_ms, *rates, p99_ms("read"), p99_ms("write"), p99_ms("fsync")))
