"""`Permits`: the semaphore of the asyncio pool."""

import asyncio
from collections import deque
from contextlib import suppress


class Permits:
    """A FIFO semaphore with `count` permits, in which waiters with priority go before all others."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._first: deque[asyncio.Future[None]] = deque()
        self._others: deque[asyncio.Future[None]] = deque()

    def try_acquire(self) -> bool:
        """Take a permit if one is free, and return whether it was."""
        if not self._free:
            return False
        self._free -= 1
        return True

    async def acquire(self, *, priority: bool = False) -> None:
        """Wait for a permit."""
        if self.try_acquire():
            return
        queue = self._first if priority else self._others
        granted = asyncio.get_running_loop().create_future()
        queue.append(granted)
        try:
            await granted
        except asyncio.CancelledError:
            if granted.cancelled():
                with suppress(ValueError):  # `release` has skipped it
                    queue.remove(granted)
            else:
                self.release()
            raise

    def release(self) -> None:
        """Pass a permit to the next waiter, or keep it."""
        while queue := self._first or self._others:
            granted = queue.popleft()
            if not granted.cancelled():
                granted.set_result(None)
                return
        self._free += 1
