"""Scans of an embedded node's store that the program has begun, and may never finish, as in ``next(iter(items))``.

A scan shows the state at its start. While it is open, it keeps deleted rows on the disk and the store locked, and a
forked child must not touch it. So its rest is read into memory after `_PAUSE_SECONDS`, and before a close or a fork.

Only a thread of its own reads the rest. A signal handler may interrupt the program's threads and then wait for the node.
"""

import os
import threading
import traceback
import weakref
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from raftkv.errors import Unavailable
from raftkv.support.threads import NodeThread

Page = dict[bytes, bytes]

_PAUSE_SECONDS: Final = 0.5


class PausedScan:
    """The pages of a scan, which can be iterated any number of times. Only the `first` has been read.

    Args:
        finished: receives all pages once they have been read.
    """

    def __init__(self, first: Page, rest: Iterator[Page], finished: Callable[[list[Page]], None]) -> None:
        self._pages = [first]
        self._rest: Iterator[Page] | None = rest
        self._finished = finished
        self._failure: BaseException | None = None
        self._reading = threading.Lock()
        self._is_continued = False

    def __iter__(self) -> Iterator[Page]:
        yield self._pages[0]
        self.finish(wait=True)
        if self._failure is not None:
            raise Unavailable(f"the rest of the keys could not be read: {self._failure!r}") from self._failure
        yield from self._pages[1:]

    def __reduce__(self) -> tuple[Any, ...]:
        return list, (list(self),)

    def finish(self, *, wait: bool) -> None:
        """Read the rest. Without `wait`, that stops if the program drops the scan."""
        if self._rest is None or (self._is_continued and not wait):
            return
        read = partial(_read_rest, weakref.ref(self))
        thread = NodeThread(target=read, name="raftkv-scan", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # no thread can be started, as in an atexit handler
            read()
            return
        self._is_continued = True
        if wait:
            thread.join()

    def _read_page(self) -> bool:
        """Return whether there was another page."""
        with self._reading:
            if self._rest is None:
                return False
            try:
                if (page := next(self._rest, None)) is not None:
                    self._pages.append(page)
                    return True
                self._finished(self._pages)
            except Exception as error:  # the program's next step raises it
                traceback.clear_frames(error.__traceback__)
                self._failure = error.with_traceback(None)
            self._rest, self._finished = None, _ignore
            return False


def _ignore(pages: list[Page]) -> None:
    """Replaces `finished`, which refers to the store."""


def _read_rest(reference: weakref.ref[PausedScan]) -> None:
    while (scan := reference()) is not None and scan._read_page():
        del scan


class PausedScans:
    """The scans of one store that the program still refers to. Thread-safe."""

    def __init__(self) -> None:
        self._open: set[weakref.ref[PausedScan]] = set()
        self._timer: threading.Timer | None = None

    def add(self, scan: PausedScan) -> None:
        """Have `scan` finished soon, and at the latest by the next fork or call of `finish`."""
        for scans in (self, _in_this_process):
            scans._open.add(weakref.ref(scan, scans._open.discard))
        if self._timer is None:
            timer = self._timer = threading.Timer(_PAUSE_SECONDS, partial(self.finish, wait=False))
            timer.name, timer.daemon = "raftkv-scan-timer", True
            try:
                timer.start()
            except RuntimeError:  # no thread can be started
                self.finish(wait=True)

    def finish(self, *, wait: bool) -> None:
        """See `PausedScan.finish`."""
        timer, self._timer = self._timer, None
        if timer is not None:
            timer.cancel()
        for reference in self._open.copy():
            if (scan := reference()) is not None:
                scan.finish(wait=wait)
            if scan is None or scan._rest is None:
                self._open.discard(reference)


_in_this_process: Final = PausedScans()

if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=partial(_in_this_process.finish, wait=True))
