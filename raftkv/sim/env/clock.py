"""Simulated time: a queue of things to happen, in an order that is a function of the seed.

Time is an integer of microseconds and moves only from one event to the next. Two events of the same moment happen in the order in
which they were scheduled.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable


class Schedule:
    """The queue of events and the moment that it has reached."""

    def __init__(self) -> None:
        self.now_us = 0
        self.events = 0
        self._order = 0
        self._queue: list[tuple[int, int, Callable[[], None]]] = []
        self._cancelled: set[int] = set()

    def after(self, delay_us: int, action: Callable[[], None]) -> int:
        """Let `action` happen `delay_us` from now; returns a number to `cancel` it by."""
        self._order += 1
        heapq.heappush(self._queue, (self.now_us + delay_us if delay_us > 0 else self.now_us, self._order, action))
        return self._order

    def cancel(self, number: int) -> None:
        """Make sure that an event does not happen, unless it has happened already."""
        self._cancelled.add(number)

    def step(self) -> bool:
        """Let the next event happen; False when there is none."""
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
        """Let everything happen that is due up to `at_us`, and move there."""
        while self._queue and self._queue[0][0] <= at_us:
            self.step()
        self.now_us = max(self.now_us, at_us)
