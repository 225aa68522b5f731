"""Limits the time that a full backup may spend without progress.

A request to a mount or through a library cannot be interrupted. So the work gets a thread, which is abandoned if it hangs.
"""

import time
from collections.abc import Callable
from concurrent.futures import Future, wait

from raftkv.errors import BackupError
from raftkv.support.threads import NodeThread


class Watchdog:
    """Watches one piece of work. `progress_s` is the monotonic time of its last progress."""

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self.progress_s = time.monotonic()
        self.has_expired = False

    def note_progress(self) -> None:
        """Restart the time limit. Thread-safe."""
        self.progress_s = time.monotonic()

    def advance(self) -> None:
        """Like `note_progress`, but raise `BackupError` if the work was abandoned."""
        if self.has_expired:
            raise BackupError(f"the backup made no progress for {self._limit_s:g} s; check its destination")
        self.note_progress()

    def run[Result](self, work: Callable[[], Result]) -> Result:
        """Return the result of `work`, or raise `BackupError` once it has made no progress for the limit."""
        future: Future[Result] = Future()

        def run() -> None:
            try:
                future.set_result(work())
            except Exception as error:
                future.set_exception(error)

        try:
            NodeThread(target=run, name="raftkv-backup-writer", daemon=True).start()
        except RuntimeError:  # the interpreter is exiting, and the stopping node has its own limit
            return work()
        while not wait([future], self.progress_s + self._limit_s - time.monotonic()).done:
            if time.monotonic() >= self.progress_s + self._limit_s:
                self.has_expired = True
                self.advance()
        return future.result()
