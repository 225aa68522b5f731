"""Watches for the end of standard input, so that a node does not outlive its parent process.

The parent holds the other end of a pipe and never writes to it. However the parent ends, the system closes that end,
and the node reads end-of-file. This works on every system, without process groups or signals.
"""

import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress


def when_input_ends(act: Callable[[], None]) -> None:
    """Call `act` from a separate thread when standard input ends. Any input is discarded."""

    def read() -> None:
        # Avoid sys.stdin's buffer, whose lock the interpreter needs at exit. Use a thread, because event loops cannot
        # watch every kind of pipe on Windows.
        with suppress(OSError):  # a closed terminal raises instead of returning end-of-file
            os.set_blocking(sys.stdin.fileno(), True)
            while os.read(sys.stdin.fileno(), 4096):
                pass
        act()

    threading.Thread(target=read, name="raftkv-input", daemon=True).start()
