"""A list of events that a test can wait on."""

import asyncio
from collections.abc import Callable
from typing import Any


class Journal:
    """Events in order. `wait` returns when a condition on them holds, without polling."""

    def __init__(self) -> None:
        self.events: list[Any] = []
        self._changed = asyncio.Event()

    def add(self, event: object) -> None:
        self.events.append(event)
        self._changed.set()

    async def wait(self, condition: Callable[[list[Any]], bool], what: str) -> None:
        """Wait until `condition` holds. If the test's deadline expires first, the error names `what`."""
        try:
            while not condition(self.events):
                self._changed.clear()
                await self._changed.wait()
        except asyncio.CancelledError as error:
            error.add_note(f"waited for {what}; so far: {self.events[-20:]}")
            raise
