"""Limits on the client input that one loop iteration takes: `ReadThrottle` for bytes, `RequestThrottle` for requests.

An event loop reads everything that its sockets have before it does anything else, and a write needs several iterations.
Without these limits, a few hundred clients with long values or pipelines would make iterations so long that every
request timed out and the leader missed its heartbeats. Such clients queue here instead, and TCP makes them wait.

Invariants: a client that sends little at a time is never throttled, and throttled clients resume in FIFO order.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Final

LARGE_READ_BYTES: Final = 8 << 10
"""Only socket reads longer than this are throttled."""

BYTES_PER_ITERATION: Final = 1 << 20
"""About 1 ms of reading and parsing."""

SKIPPED_BYTES_DISCOUNT: Final = 8
"""The bytes of a shed request count 1/8: they are only skipped, and accepted requests are waiting behind them."""

REQUESTS_PER_ITERATION: Final = 2048
"""Tens of milliseconds of work."""

MAX_SHARE: Final = 1024
MIN_SHARE: Final = 64
"""The bounds on one client's fair share of `REQUESTS_PER_ITERATION`."""

GUARANTEED_REQUESTS: Final = 16
"""The requests taken from each socket read even when the iteration's budget is used up."""

_BYTES_PER_REQUEST: Final = 4096
"""A request counts once more for each 4 KiB of its size."""


class ReadThrottle:
    """Limits the bytes read per loop iteration. At least one waiting client resumes in each iteration."""

    def __init__(self) -> None:
        self._spent_bytes = 0  # in this iteration; if not 0, `_begin_iteration` is scheduled
        self._queue: deque[tuple[int, Callable[[], None]]] = deque()

    def admits(self, size: int, resume: Callable[[], None]) -> bool:
        """Return whether a client may use `size` bytes (at least 1) now. If not, `resume` is called later."""
        if self._spent_bytes >= BYTES_PER_ITERATION:
            self._queue.append((size, resume))
            return False
        self._spend(size)
        return True

    def _spend(self, size: int) -> None:
        if not self._spent_bytes:
            asyncio.get_running_loop().call_soon(self._begin_iteration)
        self._spent_bytes += size

    def _begin_iteration(self) -> None:
        self._spent_bytes = 0
        while self._queue and self._spent_bytes < BYTES_PER_ITERATION:
            size, resume = self._queue.popleft()
            self._spend(size)
            resume()


class RequestThrottle:
    """Limits the requests parsed per loop iteration.

    Args:
        is_saturated: whether the router's write path is saturated. The iteration's budget is then 0.
    """

    def __init__(self, is_saturated: Callable[[], bool]) -> None:
        self._is_saturated = is_saturated
        self._budget: int | None = None  # computed on first use, so that the fast path does not pay for it
        self._share = MAX_SHARE
        self.spent = 0
        """The requests counted in this iteration."""
        self.queue: OrderedDict[Callable[[], None], None] = OrderedDict()
        """The `resume` callbacks of the clients that have unparsed input."""

    def allowance(self, size: int) -> int:
        """Return how many requests a client may parse now, given `size` new bytes. The result is at least 1."""
        return min(self._share, max(self._remaining(), GUARANTEED_REQUESTS - size // _BYTES_PER_REQUEST, 1))

    def spend(self, requests: int, size: int) -> None:
        """Count `requests` parsed requests of `size` bytes in total."""
        self.spent += requests + size // _BYTES_PER_REQUEST

    def wait(self, resume: Callable[[], None]) -> None:
        """Queue `resume` for a later iteration, unless it is queued already."""
        self.queue[resume] = None

    def begin_iteration(self, *, made_progress: bool) -> bool:
        """Renew the budget and resume waiting clients. Return whether the rest needs another iteration soon.

        While the router is saturated, its replies cause the iterations. One client resumes whenever there was a reply
        (`made_progress`), because other clients could keep the router saturated forever.
        """
        self.spent = 0
        self._budget = None
        if not self.queue:
            self._share = MAX_SHARE
            return False
        self._share = min(max(REQUESTS_PER_ITERATION // (len(self.queue) + 1), MIN_SHARE), MAX_SHARE)
        while self.queue and self._remaining() > 0:
            self.queue.popitem(last=False)[0]()
        saturated = self._budget == 0
        if saturated and made_progress:
            self.queue.popitem(last=False)[0]()
        return bool(self.queue) and not saturated

    def _remaining(self) -> int:
        if self._budget is None:
            self._budget = 0 if self._is_saturated() else REQUESTS_PER_ITERATION
        return self._budget - self.spent
