"""The signals that ask a node to stop, held back until it can answer them in order.

A process that has not said what a signal means to it is ended by it. A node needs a while before it can say that: its code is loaded
first. Signals that are held back are not lost meanwhile, and arrive when they are let through. Whoever starts a node can hold them
back for it: what is held back in a thread is held back in the processes that it starts. Windows has no such signals, and nothing is
done there.
"""

from __future__ import annotations

import contextlib
import signal
import sys
from collections.abc import Iterator
from types import FrameType

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)


def block_stop_signals() -> None:
    """Let the signals wait. For the main thread, before it has started others."""
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)


def unblock_stop_signals() -> None:
    """Take the signals that wait, and those that come, from now on."""
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)


def interrupt_on_termination() -> None:
    """For a program that has others to end: raise KeyboardInterrupt also when it is asked to end, and when its terminal is closed, unless
    `nohup` has started it. The shell and the kernel both tell of a terminal, and once is enough."""

    def interrupt(number: int, frame: FrameType | None) -> None:
        signal.signal(number, signal.SIG_IGN)
        raise KeyboardInterrupt

    for ending in (signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)):  # Windows has no SIGHUP
        if signal.getsignal(ending) != signal.SIG_IGN:
            signal.signal(ending, interrupt)


@contextlib.contextmanager
def stop_signals_blocked() -> Iterator[None]:
    """Signals of this thread wait inside, and those of the processes that it starts inside wait until these let them through."""
    if sys.platform == "win32":
        yield
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
