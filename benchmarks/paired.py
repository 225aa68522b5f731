"""Measure running systems in alternating short bursts, and estimate their ratio.

A machine's speed drifts by more than 5% within seconds, so only neighbouring bursts are comparable. The bursts of one
cluster are not independent of each other. So each round starts new clusters, and the interval is taken over the rounds.
"""

import math
import statistics
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from msgspec import Struct

from raftkv_bench.results import Recorder

_STUDENT_T: Final = {1: 12.71, 2: 4.30, 3: 3.18, 4: 2.78, 5: 2.57, 6: 2.45, 7: 2.36, 9: 2.26, 14: 2.14, 29: 2.05}
"""The two-sided 95% quantiles, by degrees of freedom."""


class Interval(Struct, frozen=True):
    """The geometric mean of the rounds' ratios, and the ends of its 95% confidence interval."""

    ratio: float
    low: float
    high: float


def interval(before: Sequence[float], after: Sequence[float]) -> Interval | None:
    """Estimate `after / before` from one value per round. Return None unless they form two or more positive pairs."""
    if len(before) != len(after) or len(before) < 2 or not all(0 < value < math.inf for value in (*before, *after)):
        return None
    logs = [math.log(new / old) for old, new in zip(before, after, strict=True)]
    quantile = min(value for freedom, value in _STUDENT_T.items() if freedom < len(logs))
    mean, margin = statistics.fmean(logs), quantile * statistics.stdev(logs) / math.sqrt(len(logs))
    return Interval(math.exp(mean), math.exp(mean - margin), math.exp(mean + margin))


def alternate[Running](
    burst: Callable[[Running, Recorder], None], systems: Mapping[str, Running], recorder: Recorder, pairs: int
) -> None:
    """Run `burst` on each system `pairs` times, in the order A B B A, and record that as one round."""
    order = list(systems)
    with recorder.bursts() as recorder_of:
        for _ in range(pairs):
            for name in order:
                burst(systems[name], recorder_of(name))
            order.reverse()
