"""Counts stop signals, so that a run can end at a point where it can still check and delete its keys."""

import math
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

SAME_SIGNAL_S: Final = 0.5
"""Signals that are closer count as one: a parent process often passes on what its whole group has received."""


class Interrupts:
    """The number of interrupts. The first ends the load, the second the check, and the third the deletion."""

    def __init__(self) -> None:
        self.count = 0
        self._last_at = -math.inf
        self._is_raising = False

    def add(self, *_: object) -> None:
        """Count an interrupt."""
        if (now := time.monotonic()) - self._last_at > SAME_SIGNAL_S:
            self.count, self._last_at = self.count + 1, now
        if self._is_raising:
            raise KeyboardInterrupt

    @contextmanager
    def raising(self) -> Iterator[None]:
        """Within the block, an interrupt also raises KeyboardInterrupt, which ends a wait for input."""
        self._is_raising = True
        try:
            yield
        finally:
            self._is_raising = False


@contextmanager
def counting_signals() -> Iterator[Interrupts]:
    """Count SIGINT, SIGTERM and SIGHUP, except one that is ignored, as under `nohup`. Only the main thread gets any."""
    interrupts = Interrupts()
    with ExitStack() as handlers:
        for name in ("SIGINT", "SIGTERM", "SIGHUP") if threading.current_thread() is threading.main_thread() else ():
            number = getattr(signal, name, None)  # Windows has no SIGHUP
            if number is not None and signal.getsignal(number) != signal.SIG_IGN:
                handlers.callback(signal.signal, number, signal.signal(number, interrupts.add))
        yield interrupts
