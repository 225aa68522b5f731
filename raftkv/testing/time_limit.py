"""Ends the application's code once it has run for too long. A real worker would kill its process.

In the main thread, a signal raises `Interrupted` in that code. Elsewhere, `hosts` cancels a coroutine or abandons a
thread. No limit expires under a debugger.
"""

import bdb
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import ClassVar, Final

POLL_SECONDS: Final = 0.02
GRACE_SECONDS: Final = 0.5
"""How long interrupted code may take to clean up."""


class Interrupted(BaseException):
    """Raised in code whose time is up. It passes ``except Exception``."""


class TimeLimit:
    """A limit of `seconds` from now. It also ends once `stopped` is set."""

    has_debugged: ClassVar[bool] = False
    """Whether pytest has entered its debugger."""

    def __init__(self, seconds: float, stopped: threading.Event) -> None:
        self._end_s, self._stopped = time.monotonic() + seconds, stopped
        self._is_debugged = False
        self.is_enforced = False

    @property
    def is_over(self) -> bool:
        """Whether the code must end."""
        if self._stopped.is_set():
            return True
        return time.monotonic() >= self._end_s and not (
            self._is_debugged or self.has_debugged or "pydevd" in sys.modules
        )

    def expire(self) -> None:
        """End the limit now. Any thread may call this."""
        self._end_s = time.monotonic()

    @contextmanager
    def enforced(self) -> Iterator[None]:
        """Let the signal interrupt the block, and the asyncio tasks that it starts."""
        _current.set(self)
        self.is_enforced = True
        try:
            yield
        finally:
            self.is_enforced = False

    def check(self) -> None:
        """Raise `Interrupted` if the code must end. Call it in that code's thread."""
        self._is_debugged |= _has_debugger()
        if self.is_over:
            raise Interrupted


def _has_debugger() -> bool:
    """Return whether pdb traces this thread. It may use `sys.monitoring` instead."""
    if sys.monitoring.get_tool(sys.monitoring.DEBUGGER_ID) is not None:
        return True
    return isinstance(getattr(sys.gettrace(), "__self__", None), bdb.Bdb)


_current: Final[ContextVar[TimeLimit | None]] = ContextVar("raftkv.testing.limit", default=None)


def has_limit() -> bool:
    """Return whether the caller is a task or a start hook, or an asyncio task that one has started."""
    return _current.get() is not None


def check_limit() -> None:
    """Raise `Interrupted` if the caller runs under a limit that is over."""
    if (limit := _current.get()) is not None and limit.is_enforced:
        limit.check()


class Watchdog:
    """Gives out the limits of one run, and signals the main thread while the latest is over."""

    def __init__(self) -> None:
        self.stopped = threading.Event()
        """Set to end the run."""
        self._limit: TimeLimit | None = None

    def limit(self, seconds: float) -> TimeLimit:
        """Return a new limit, and watch it."""
        self._limit = TimeLimit(seconds, self.stopped)
        return self._limit

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Watch during the block, if this thread can receive signals. Soft timeouts use SIGUSR1, and pytest SIGALRM."""
        if sys.platform == "win32" or threading.current_thread() is not threading.main_thread():
            yield
            return
        ended = threading.Event()
        thread = threading.Thread(target=self._watch, args=(threading.get_ident(), ended), name="raftkv-watchdog")
        thread.daemon = True
        previous = signal.signal(signal.SIGUSR2, lambda *_: check_limit())
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()
            signal.signal(signal.SIGUSR2, signal.SIG_DFL if previous is None else previous)

    def _watch(self, main_thread: int, ended: threading.Event) -> None:
        while not ended.wait(POLL_SECONDS):
            if (limit := self._limit) is not None and limit.is_enforced and limit.is_over:
                signal.pthread_kill(main_thread, signal.SIGUSR2)
                again_s = time.monotonic() + GRACE_SECONDS  # the code may catch the exception
                while self._limit is limit and time.monotonic() < again_s and not ended.wait(POLL_SECONDS):
                    pass
