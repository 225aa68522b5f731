"""The `instantaneous_` fields of INFO: commands and traffic per second, over the last one to two seconds."""

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from raftkv.node.router.interfaces import NodeFacts
from raftkv.node.router.stats import CommandStatistics

SAMPLE_MS: Final = 1_000


class _Sample(NamedTuple):
    at_ms: int
    commands: int
    input_bytes: int
    output_bytes: int


class Rates:
    """Samples the node's counters. `facts` has those of the traffic, and `statistics` that of the commands."""

    def __init__(self, facts: Callable[[], NodeFacts], statistics: CommandStatistics) -> None:
        self._facts = facts
        self._statistics = statistics
        self._samples: deque[_Sample] = deque(maxlen=2)
        self._next_ms = 0

    def tick(self, now_ms: int) -> None:
        """Take a sample, if one is due."""
        if now_ms >= self._next_ms:
            self._next_ms = now_ms + SAMPLE_MS
            self._samples.append(self._sample(self._facts()))

    def fields(self, facts: NodeFacts) -> Iterator[tuple[str, object]]:
        """Yield the rates from the older sample until the time of `facts`."""
        now = self._sample(facts)
        before = self._samples[0] if self._samples else now
        seconds = max(now.at_ms - before.at_ms, SAMPLE_MS) / 1000
        yield "instantaneous_ops_per_sec", round((now.commands - before.commands) / seconds)
        yield "instantaneous_input_kbps", f"{(now.input_bytes - before.input_bytes) / 1024 / seconds:.2f}"
        yield "instantaneous_output_kbps", f"{(now.output_bytes - before.output_bytes) / 1024 / seconds:.2f}"

    def _sample(self, facts: NodeFacts) -> _Sample:
        return _Sample(facts.monotonic_ms, self._statistics.processed, facts.net_input_bytes, facts.net_output_bytes)
