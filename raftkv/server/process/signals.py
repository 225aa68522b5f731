"""Blocks the stop signals and SIGHUP until a node can handle them, with a graceful shutdown or a reload.

Without a handler, these signals kill the process, and a node installs its handlers only after its imports. A blocked
signal stays pending and is delivered when it is unblocked. Child processes inherit the signal mask, so a parent can
block the signals for a node that it starts. Windows has no signal masks, and nothing is blocked there.
"""

import contextlib
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from types import FrameType

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
RELOAD_SIGNALS = () if sys.platform == "win32" else (signal.SIGHUP,)
_BLOCKED = (*STOP_SIGNALS, *RELOAD_SIGNALS)


def block_stop_signals() -> None:
    """Block the stop signals. Call this in the main thread before it starts others."""
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_BLOCK, _BLOCKED)


def unblock_stop_signals() -> None:
    """Unblock the stop signals, which delivers any that are pending."""
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _BLOCKED)


@contextlib.contextmanager
def on_signals(numbers: Sequence[int], handler: Callable[[], object]) -> Iterator[None]:
    """Call `handler` in the main thread on these signals. Afterwards they are ignored, so they cannot cut the exit short.

    An event loop's own handlers would not do: closing the loop restores the default action, which kills the process.
    """
    for number in numbers:
        signal.signal(number, lambda *_: handler())
        if sys.platform != "win32":
            signal.siginterrupt(number, False)
    try:
        yield
    finally:
        for number in numbers:
            signal.signal(number, signal.SIG_IGN)


def interrupt_on_termination() -> None:
    """Raise KeyboardInterrupt on SIGTERM and SIGHUP, so that a program can stop its child processes.

    A signal that is ignored, as under `nohup`, stays ignored. Each signal interrupts only once, because both the shell
    and the kernel send SIGHUP when a terminal closes.
    """

    def interrupt(number: int, frame: FrameType | None) -> None:
        signal.signal(number, signal.SIG_IGN)
        raise KeyboardInterrupt

    for ending in (signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)):  # Windows has no SIGHUP
        if signal.getsignal(ending) != signal.SIG_IGN:
            signal.signal(ending, interrupt)


@contextlib.contextmanager
def stop_signals_blocked() -> Iterator[None]:
    """Block the stop signals in this thread. A process started meanwhile keeps them blocked until it unblocks them."""
    if sys.platform == "win32":
        yield
        return
    before = signal.pthread_sigmask(signal.SIG_BLOCK, _BLOCKED)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
