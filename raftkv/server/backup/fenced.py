"""The last work of a fenced node: it waits for its successor, and then answers the writes that it has applied.

The node has halted, and refuses all other requests. A dedicated process waits even without such writes: its supervisor
would restart it, and it would then fence a successor that is still starting.
"""

import asyncio
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftkv.backup.continuous.header import Header
from raftkv.backup.continuous.successor import Successor, longest_wait_s
from raftkv.backup.upload.requests import Caller, FindSuccessor
from raftkv.errors import RaftkvError
from raftkv.support.events import EventLogger

STOP_GRACE_S: Final = 2.0
"""How long writes still wait after a request to stop. A platform sends that as soon as the successor is ready."""
_SEARCH_EVERY_S: Final = 0.25
_POLL_S: Final = 0.02


class SuccessorWait:
    """The uploader's thread calls `search`, while the event loop calls `wait`.

    Attributes:
        found: the successor, once it serves.
    """

    def __init__(self, events: EventLogger) -> None:
        self._events = events
        self._has_begun = False
        self._ended = threading.Event()
        self.found: Successor | None = None

    @property
    def is_searching(self) -> bool:
        """Whether requests to the store must go on, although the node has halted."""
        return self._has_begun and not self._ended.is_set()

    def search(self, destination: Caller, own: Header) -> None:
        """Ask the store until the successor of the log `own` serves, or until `end`."""
        self._has_begun = True
        while self.found is None and self.is_searching:
            with suppress(RaftkvError):
                self.found = destination.call(FindSuccessor(own))
            self._ended.wait(_SEARCH_EVERY_S)

    def end(self) -> None:
        """End the search. Thread-safe."""
        self._ended.set()

    async def wait(
        self, holds_writes: Callable[[], bool], must_stop: Callable[[], bool], own_start_s: float, *, dedicated: bool
    ) -> int | None:
        """Return the node's last entry that the successor has restored, or None if that remains unknown."""
        limit_s = longest_wait_s(own_start_s)
        end_s = time.monotonic() + limit_s

        def is_needed() -> bool:
            return holds_writes() or (dedicated and not must_stop())

        if is_needed():
            self._events.info("successor_awaited", seconds=round(limit_s))
        while is_needed() and self.found is None:
            if must_stop():
                end_s = min(end_s, time.monotonic() + STOP_GRACE_S)
            if time.monotonic() >= end_s:
                self._events.warning("successor_missing", reason="the instance that fenced this one does not serve yet")
                break
            await asyncio.tasks.sleep(_POLL_S)
        self.end()
        return None if self.found is None else self.found.restored
