"""How much is read in one iteration of the event loop from clients who send much.

A loop reads all that every socket has before it does anything else. A write takes several iterations, so where hundreds of clients send
megabytes none would be done in its time, and the node would do nothing but read what it then refuses. Here they take turns, and TCP has
them wait. What always holds: a client who sends little at a time never waits here; and those who do wait go on in the order in which they
came, at least one in each iteration, whatever the others do with their turns.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

LARGE_READ_BYTES: Final = 8 << 10
"""Who sends more than this at a time sends much."""

BYTES_PER_ITERATION: Final = 1 << 20
"""About a millisecond of reading and parsing."""

SKIPPED_BYTES_DISCOUNT: Final = 8
"""So many bytes of refused requests, which are only passed over, count as one. They have to be read quickly, for others wait behind
them."""


class ReadThrottle:
    """The turns of all clients of a node. For the thread of its event loop."""

    def __init__(self) -> None:
        self._spent_bytes = 0  # in this iteration; while it is not 0, the next one has been asked for
        self._line: deque[tuple[int, Callable[[], None]]] = deque()

    def admits(self, size: int, go_on: Callable[[], None]) -> bool:
        """Whether there is time in this iteration for `size` bytes, at least 1, of a client. If not, `go_on` is called in a later one."""
        if self._spent_bytes >= BYTES_PER_ITERATION:
            self._line.append((size, go_on))
            return False
        self._spend(size)
        return True

    def _spend(self, size: int) -> None:
        if not self._spent_bytes:
            asyncio.get_running_loop().call_soon(self._begin_iteration)
        self._spent_bytes += size

    def _begin_iteration(self) -> None:
        self._spent_bytes = 0
        while self._line and self._spent_bytes < BYTES_PER_ITERATION:
            size, go_on = self._line.popleft()
            self._spend(size)
            go_on()
