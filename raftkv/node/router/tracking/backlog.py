"""`Backlog`: divides the work on very many keys into slices, so that other clients are served in between."""

from collections import deque
from collections.abc import Collection, Iterator
from typing import Final

from msgspec import Struct

KEY_BYTES: Final = 100
"""What a key counts towards a budget beyond its name."""

_LATER_SLICE_DIVISOR: Final = 16

Steps = Iterator[int]
"""Does some work at each step, and yields its cost."""


def cost_of(keys: Collection[bytes]) -> int:
    """Return what `keys` count towards a budget."""
    return KEY_BYTES * len(keys) + sum(map(len, keys))


class _Job(Struct):
    steps: Steps
    size_bytes: int
    seen_ms: int | None = None


class Backlog:
    """The unfinished jobs. Their order does not matter, because a late invalidation covers all earlier replies.

    The first slice takes `budget_bytes`. It is longer than the others, since only it precedes the writer's reply.
    """

    def __init__(self, budget_bytes: int) -> None:
        self._budget_bytes = self._left_bytes = budget_bytes
        self.jobs: deque[_Job] = deque()
        self.size_bytes = 0

    def renew(self) -> None:
        """Begin a new first slice."""
        self._left_bytes = self._budget_bytes

    def fits_first_slice(self, keys: Collection[bytes]) -> bool:
        """Return whether that slice could finish `keys`. Otherwise it would delay other clients in vain."""
        return KEY_BYTES * len(keys) <= self._budget_bytes

    def run(self, steps: Steps, keys: Collection[bytes]) -> bool:
        """Work on `keys` until the slice ends, and keep the rest for later. Return whether the work is finished."""
        if self._finishes(steps):
            return True
        self.add(steps, keys)
        return False

    def add(self, steps: Steps, keys: Collection[bytes]) -> None:
        """Keep the work on `keys` for later slices."""
        self.jobs.append(_Job(steps, cost_of(keys)))
        self.size_bytes += self.jobs[-1].size_bytes

    def resume(self) -> None:
        """Run a later slice. The jobs alternate, so that a short one does not wait for a long one."""
        self._left_bytes = self._budget_bytes // _LATER_SLICE_DIVISOR
        while self.jobs and self._finishes(self.jobs[0].steps):
            self.size_bytes -= self.jobs.popleft().size_bytes
        self.jobs.rotate(-1)

    def _finishes(self, steps: Steps) -> bool:
        for cost in steps:
            self._left_bytes -= cost
            if self._left_bytes < 0:
                return False
        return True

    def is_overdue(self, now_ms: int, limit_ms: int) -> bool:
        """Return whether the calls of this method have seen a job for `limit_ms`. If so, all jobs count as new again."""
        overdue = any(job.seen_ms is not None and now_ms - job.seen_ms >= limit_ms for job in self.jobs)
        for job in self.jobs:
            if overdue or job.seen_ms is None:
                job.seen_ms = now_ms
        return overdue

    def clear(self) -> None:
        """Discard all jobs."""
        self.jobs.clear()
        self.size_bytes = 0
