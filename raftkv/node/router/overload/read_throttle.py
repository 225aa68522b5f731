"""Limits on the client input that one loop iteration takes: `ReadThrottle` for bytes, `RequestThrottle` for requests.

An event loop reads everything that its sockets have before it does anything else, and a write needs several iterations.
Without these limits, a few hundred clients with long values or pipelines would make iterations so long that every
request timed out and the leader missed its heartbeats. Such clients queue here instead, and TCP makes them wait.

Invariants: a client that sends little at a time is never throttled, and throttled clients resume in FIFO order.
"""

from collections import OrderedDict, deque
from collections.abc import Callable

from raftkv.node.router.overload.limits import (
    BYTES_PER_REQUEST,
    GUARANTEED_REQUESTS,
    INPUT_BYTES_PER_ITERATION,
    LARGE_READ_BYTES,
    MAX_SHARE,
    MIN_SHARE,
    REQUESTS_PER_ITERATION,
)


class ReadThrottle:
    """Limits the bytes read per loop iteration. At least one waiting client resumes in each iteration.

    Args:
        call_soon: runs a function in the next loop iteration.
        max_bytes, large_bytes: see their defaults. The simulator lowers them.
    """

    def __init__(
        self,
        call_soon: Callable[[Callable[[], None]], None],
        max_bytes: int = INPUT_BYTES_PER_ITERATION,
        large_bytes: int = LARGE_READ_BYTES,
    ) -> None:
        self._call_soon = call_soon
        self._max_bytes = max_bytes
        self.large_bytes = large_bytes
        self._spent_bytes = 0  # in this iteration; if not 0, `_begin_iteration` is scheduled
        self._queue: deque[tuple[int, Callable[[], None]]] = deque()

    def admits(self, size: int, resume: Callable[[], None]) -> bool:
        """Return whether a client may use `size` bytes (at least 1) now. If not, `resume` is called later."""
        if self._spent_bytes >= self._max_bytes:
            self._queue.append((size, resume))
            return False
        self._spend(size)
        return True

    def _spend(self, size: int) -> None:
        if not self._spent_bytes:
            self._call_soon(self._begin_iteration)
        self._spent_bytes += size

    def _begin_iteration(self) -> None:
        self._spent_bytes = 0
        while self._queue and self._spent_bytes < self._max_bytes:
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
        return min(self._share, max(self._remaining(), GUARANTEED_REQUESTS - size // BYTES_PER_REQUEST, 1))

    def spend(self, requests: int, size: int) -> None:
        """Count `requests` parsed requests of `size` bytes in total."""
        self.spent += requests + size // BYTES_PER_REQUEST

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
