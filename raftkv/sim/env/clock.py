"""Simulated time: an event queue whose order depends only on the seed.

Time is an integer number of microseconds, and jumps from one event to the next. Events at the same time run in the
order in which they were scheduled.
"""

import heapq
from collections.abc import Callable


class Schedule:
    """The event queue and the current simulated time."""

    def __init__(self) -> None:
        self.now_us = 0
        self.events = 0
        self._order = 0
        self._queue: list[tuple[int, int, Callable[[], None]]] = []
        self._cancelled: set[int] = set()

    def after(self, delay_us: int, action: Callable[[], None]) -> int:
        """Schedule `action` to run in `delay_us`. Return a handle for `cancel`."""
        self._order += 1
        heapq.heappush(self._queue, (self.now_us + delay_us if delay_us > 0 else self.now_us, self._order, action))
        return self._order

    def cancel(self, number: int) -> None:
        """Cancel an event, unless it has already run."""
        self._cancelled.add(number)

    def step(self) -> bool:
        """Run the next event. Return False if there is none."""
        while self._queue:
            at, number, action = heapq.heappop(self._queue)
            if number in self._cancelled:
                self._cancelled.remove(number)
                continue
            self.now_us = at
            self.events += 1
            action()
            return True
        return False

    def run_until(self, at_us: int) -> None:
        """Run all events up to and including `at_us`, and advance the time to it."""
        while self._queue and self._queue[0][0] <= at_us:
            self.step()
        self.now_us = max(self.now_us, at_us)
