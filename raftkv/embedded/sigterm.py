"""Lets nodes make their last upload before SIGTERM kills a program that has no handler for that signal.

Only the main thread can set a Python handler. Any other thread uses `faulthandler`, whose native handler writes a
traceback to a socket, and so wakes a thread that waits there. A handler that the program sets later replaces either.
"""

from __future__ import annotations

import faulthandler
import os
import signal
import socket
import threading
from collections.abc import Callable

from raftkv.forks import per_process

_lock = per_process(threading.RLock)


class SigtermHandler:
    """While it is installed, SIGTERM calls `before_death`, and then has its default effect. It is thread-safe."""

    def __init__(self, before_death: Callable[[], None]) -> None:
        self._before_death = before_death
        self._waker: socket.socket | None = None
        """The socket to which `faulthandler` writes, while that is in use."""

    def install(self) -> None:
        """Handle SIGTERM, unless the program handles or ignores it."""
        with _lock():
            if signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
                return
            if threading.current_thread() is threading.main_thread():
                self.remove()
                signal.signal(signal.SIGTERM, self._handle)
            elif self._waker is None:
                woken, self._waker = socket.socketpair()
                self._waker.setblocking(False)
                threading.Thread(target=self._watch, args=(woken,), name="raftkv-sigterm", daemon=True).start()
                faulthandler.register(signal.SIGTERM, self._waker, all_threads=False)

    def remove(self) -> None:
        """Give SIGTERM its default effect again. Outside the main thread, a Python handler has to stay."""
        with _lock():
            handler = signal.getsignal(signal.SIGTERM)
            if handler == self._handle and threading.current_thread() is threading.main_thread():
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
            elif handler == signal.SIG_DFL and self._waker is not None:  # otherwise it would remove a later handler
                faulthandler.unregister(signal.SIGTERM)
                self._waker.close()
                self._waker = None

    def _handle(self, number: int, frame: object) -> None:
        if signal.getsignal(number) == self._handle:  # and not a later handler, which calls its predecessor
            signal.signal(number, signal.SIG_DFL)  # a second signal kills at once
            self._die()

    def _watch(self, woken: socket.socket) -> None:
        with woken:
            if woken.recv(1):
                faulthandler.unregister(signal.SIGTERM)
                self._die()

    def _die(self) -> None:
        try:
            self._before_death()
        finally:
            signal.raise_signal(signal.SIGTERM)
            os._exit(128 + signal.SIGTERM)  # the first process of a container ignores the signal
