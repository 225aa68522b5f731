"""Events that count as set from a deadline on the monotonic clock.

They compare the clock whenever they are asked, so no timer has to run: they are right while a renewal hangs, and from
the first instruction after the process was paused.
"""

import asyncio
import math
import threading
from contextlib import suppress
from time import monotonic
from typing import Literal


class _Deadline:
    deadline_s = math.inf

    def postpone(self, deadline_s: float) -> None:
        """Move the deadline, unless it has passed: an event that was set stays set."""
        if monotonic() < self.deadline_s:
            self.deadline_s = deadline_s


class LostEvent(_Deadline, threading.Event):
    """A `threading.Event` that is also set by its deadline."""

    def is_set(self) -> bool:
        """Return whether the event was set or its deadline has passed."""
        if monotonic() >= self.deadline_s and not super().is_set():
            self.set()
        return super().is_set()

    def wait(self, timeout: float | None = None) -> bool:
        """Wait up to `timeout` seconds for the event, and return whether it is set."""
        end_s = math.inf if timeout is None else monotonic() + timeout
        while not self.is_set() and monotonic() < end_s:
            super().wait(min(min(end_s, self.deadline_s) - monotonic(), threading.TIMEOUT_MAX))
        return self.is_set()


class AsyncLostEvent(_Deadline, asyncio.Event):
    """An `asyncio.Event` that is also set by its deadline."""

    def is_set(self) -> bool:
        """Return whether the event was set or its deadline has passed."""
        return super().is_set() or monotonic() >= self.deadline_s

    async def wait(self) -> Literal[True]:
        """Wait for the event."""
        while not self.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(None if self.deadline_s == math.inf else self.deadline_s - monotonic()):
                    await super().wait()
        return True
