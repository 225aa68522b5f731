"""Opens the location that a `raftkv backup` command names, and limits how long the command waits for a failing store."""

import time
from collections.abc import Callable
from typing import Final

from raftkv.backup.stores import transfers
from raftkv.backup.stores.location import Location, limit_retries, locate

_WARN_AFTER_FAILING_S: Final = 3.0
_WARN_AFTER_SILENCE_S: Final = 10.0
"""A request that has timed out is reported at its first failure."""


class _Outage:
    """The failures since the store last made progress. They share one limit, because a command goes on after some."""

    def __init__(self, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._has_warned = False
        self._progress_s = time.monotonic()
        self._began_s: float | None = None

    def end(self) -> None:
        self._progress_s, self._began_s = time.monotonic(), None

    def note_retry(self, reason: str) -> None:
        now_s = time.monotonic()
        began_s = self._began_s = self._began_s or now_s
        is_long = now_s - began_s >= _WARN_AFTER_FAILING_S or now_s - self._progress_s >= _WARN_AFTER_SILENCE_S
        if is_long and not self._has_warned:
            self._has_warned = True
            self._warn(f"a request to the store has failed, and is being repeated: {reason}")

    def is_too_long(self) -> bool:
        began_s = self._began_s
        return began_s is not None and time.monotonic() - began_s > transfers.RETRY_S


def open_location(where: str, what: str, warn: Callable[[str], None]) -> Location:
    """Return the directory at a path or URL. It raises like `locate`, and `warn` gets a long outage."""
    outage = _Outage(warn)
    location = locate(where, what=what, on_progress=outage.end)
    outage.end()  # loading the store's library was no silence
    return limit_retries(location, is_stopping=outage.is_too_long, on_retry=outage.note_retry)
