"""Lets nodes make their last upload before SIGTERM kills a program that has no handler for that signal.

Only the main thread can set a Python handler. Any other thread uses `faulthandler`, whose native handler writes a
traceback to a socket, and so wakes a thread that waits there. A handler that the program sets later replaces either.

A handler that the program has set earlier is left alone, but it may not last: uvicorn ends by restoring the default, and
raising the signal again. Nothing reports that change, except that the replaced handler is freed. So its finalizer installs ours.
"""

from __future__ import annotations

import faulthandler
import os
import signal
import socket
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress

from raftkv.forks import per_process

_lock = per_process(threading.RLock)


class SigtermHandler:
    """While it is installed, SIGTERM calls `before_death`, and then has its default effect. It is thread-safe."""

    def __init__(self, before_death: Callable[[], None]) -> None:
        self._before_death = before_death
        self._waker: socket.socket | None = None
        """The socket to which `faulthandler` writes, while that is in use."""
        self._cancel_deferred: Callable[[], object] = lambda: None

    def install(self) -> None:
        """Handle SIGTERM. If the program handles or ignores it, wait until it has dropped its handler."""
        with _lock():
            if (handler := signal.getsignal(signal.SIGTERM)) != signal.SIG_DFL:
                if callable(handler) and handler != self._handle:
                    self._install_after(handler)
            elif threading.current_thread() is threading.main_thread():
                self.remove()
                signal.signal(signal.SIGTERM, self._handle)
            elif self._waker is None:
                woken, self._waker = socket.socketpair()
                self._waker.setblocking(False)
                threading.Thread(target=self._watch, args=(woken,), name="raftkv-sigterm", daemon=True).start()
                faulthandler.register(signal.SIGTERM, self._waker, all_threads=False)

    def _install_after(self, handler: object) -> None:
        self._cancel_deferred()
        with suppress(TypeError):  # it has no weak references
            deferred = weakref.finalize(handler, self.install)
            deferred.atexit = False
            self._cancel_deferred = deferred.detach

    def remove(self) -> None:
        """Give SIGTERM its default effect again. Outside the main thread, a Python handler has to stay."""
        with _lock():
            self._cancel_deferred()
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
