"""Commits the files that a program or library never closes, as a local disk does. An empty one replaces no file.

A file is closed when it is collected, and otherwise when the program ends without an uncaught exception. A finaliser
cannot raise, so a file that is not written is reported by a warning and in the log. If its commit has failed, the next
operation on that file system raises too.
"""

import _thread
import atexit
import gc
import io
import os
import sys
import threading
import warnings
import weakref
from typing import Any, Protocol

from raftkv.fs.claims import Displaced
from raftkv.support.events import event_logger

_events = event_logger()


class OpenFile(Protocol):
    """A file that is open for writing."""

    fs: Any
    path: str
    mode: str
    closed: bool
    left_open: bool

    def close(self) -> None:
        """Commit the content."""


class _Finaliser:
    """The open files of this process.

    The cycle collector may interrupt a thread that holds a client's lock, or an embedded node's own thread. So what it
    finds is closed by another thread, after the collection, when the file's wrappers have flushed their buffers.
    """

    def __init__(self) -> None:
        self._installed = False
        self.reset()

    def reset(self) -> None:
        self._open = weakref.WeakKeyDictionary[OpenFile, None]()
        """In the order of opening, so that the last file for a path is committed last."""
        self._collecting_thread: int | None = None
        self._collected: list[OpenFile] = []
        self._closing: list[threading.Lock] = []
        """One held lock for each thread that is closing collected files."""
        self._stores = weakref.WeakSet[Any]()

    def track(self, file: OpenFile) -> None:
        """Close `file` at the end of the program, if it is still open then."""
        self._open[file] = None
        if not self._installed:
            self._installed = True
            gc.callbacks.append(self._note_collection)
        if file.fs._store not in self._stores:
            self._stores.add(file.fs._store)
            atexit.unregister(self._close_all)  # handlers run in reverse order, and an embedded node must still run
            atexit.register(self._close_all)

    def postpones(self, file: OpenFile) -> bool:
        """Return whether the cycle collector is running in this thread. If so, `file` is closed after it."""
        if self._collecting_thread != threading.get_ident():
            return False
        self._collected.append(file)
        return True

    def wait(self) -> None:
        """Wait until the collected files are committed, so that this process can read them."""
        for done in tuple(self._closing):
            with done:
                pass

    def _note_collection(self, phase: str, details: object) -> None:
        self._collecting_thread = threading.get_ident() if phase == "start" else None
        if phase == "stop" and self._collected and not sys.is_finalizing():
            files, self._collected = self._collected, []
            (done := threading.Lock()).acquire()
            self._closing.append(done)
            # `Thread.start` waits for the new thread, which may need a lock that the interrupted code holds.
            _thread.start_new_thread(self._close_collected, (files, done))

    def _close_collected(self, files: list[OpenFile], done: threading.Lock) -> None:
        try:
            for file in files:
                close(file)
        finally:
            self._closing.remove(done)
            done.release()

    def _close_all(self) -> None:
        # A collection would hand a file to another thread, and the program would end before that has committed it.
        was_enabled = gc.isenabled()
        gc.disable()
        try:
            self.wait()
            self._close_remaining()
        finally:
            if was_enabled:
                gc.enable()

    def _close_remaining(self) -> None:
        crashed = hasattr(sys, "last_value") and not hasattr(sys, "ps1")
        for file in [*self._open]:
            if file.closed:
                continue
            if crashed:
                file.closed = True
                warnings.warn(f"{file.path!r} was open when the program failed; it was not written", stacklevel=1)
            else:
                close(file, with_wrappers=True)


def _close_wrappers(file: object) -> None:
    """Close the text wrappers and compressors around `file`, outermost first, because they buffer what was written."""
    referrers = gc.get_referrers(file)
    attributes = [one for one in referrers if isinstance(one, dict)]
    for wrapper in (*referrers, *(gc.get_referrers(*attributes) if attributes else ())):
        if isinstance(wrapper, io.IOBase) and wrapper is not file and not wrapper.closed:
            _close_wrappers(wrapper)
            wrapper.close()


def close(file: OpenFile, *, with_wrappers: bool = False) -> None:
    """Close a file that the program has left open."""
    file.left_open = True
    try:
        if with_wrappers:
            _close_wrappers(file)
        file.close()
    except Exception as error:
        report_lost(file, error)


def report_lost(file: OpenFile, error: Exception) -> None:
    """Report that a file could not be committed, where no caller can receive `error`."""
    if isinstance(error, Displaced):
        message = f"{file.path!r} was never closed, and is not written because it has been replaced or removed"
    elif isinstance(error, FileExistsError) and file.mode == "wb":
        message = f"{file.path!r} keeps its old content: a file that was never closed was empty, or has been replaced"
    else:
        message = f"{file.path!r} was never closed, and could not be written: {error}"
        file.fs._store.lost_files.append(message)
    _events.error("file_not_written", reason=message)
    warnings.warn(message, RuntimeWarning, stacklevel=1)


FINALISER = _Finaliser()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=FINALISER.reset)
