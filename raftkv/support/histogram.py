"""`Histogram`: durations counted in fixed buckets, as Prometheus expects them."""

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

MILLISECOND_BOUNDS: Final = (0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
"""For durations that are measured in whole milliseconds."""
FINE_BOUNDS: Final = (0.0001, 0.00025, 0.0005, *MILLISECOND_BOUNDS)


class Histogram:
    """Counts durations. One thread may write it, and any may read it.

    Code that runs for every log entry updates `counts` and `seconds` itself, which saves the call of `observe`.

    Attributes:
        bounds: the inclusive upper bound of each bucket, in seconds.
        counts: the observations in each bucket. The extra last one holds those above all bounds.
        seconds: the sum of all observations.
    """

    __slots__ = ("bounds", "counts", "seconds")

    def __init__(self, bounds: Sequence[float] = FINE_BOUNDS) -> None:
        self.bounds = bounds
        self.counts = [0] * (len(bounds) + 1)
        self.seconds = 0.0

    def observe(self, seconds: float, times: int = 1) -> None:
        """Count a duration `times` times."""
        self.counts[bisect_left(self.bounds, seconds)] += times
        self.seconds += seconds * times
