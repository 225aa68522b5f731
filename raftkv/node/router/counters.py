"""`CommandCounters`: what INFO and the metrics report about one command. stats.py does the counting."""

from collections import defaultdict


class CommandCounters:
    """The counters of one command. `calls` includes the `failed` calls, but not the `rejected` ones.

    Args:
        kind: one of `stats.KINDS`.
        waits: the tally that it shares with all commands of its kind.
        commits: whether it runs a transaction, and so writes nothing if a watched key has changed.
    """

    __slots__ = ("before_reset", "blocks", "calls", "commits", "failed", "kind", "rejected", "waited_ms", "waits")

    def __init__(self, kind: str, waits: defaultdict[int, int], *, commits: bool = False) -> None:
        self.kind = kind
        self.commits = commits
        self.waits = waits
        self.blocks = kind == "blocking"
        self.calls = self.failed = self.rejected = self.waited_ms = self.before_reset = 0

    @property
    def total(self) -> int:
        """The number of replies since the node started."""
        return self.before_reset + self.calls + self.rejected

    def reset(self) -> None:
        """Set the counters of INFO to 0."""
        self.before_reset = self.total
        self.calls = self.failed = self.rejected = self.waited_ms = 0

    def __str__(self) -> str:
        """Format the counters as in INFO commandstats."""
        each_us = 1000 * self.waited_ms / self.calls if self.calls else 0
        return (
            f"calls={self.calls},usec={1000 * self.waited_ms},usec_per_call={each_us:.2f},"
            f"rejected_calls={self.rejected},failed_calls={self.failed}"
        )
