"""Lets nodes make their last upload before SIGTERM kills a program that has no handler for that signal.

The handler is installed only in place of the default action, and it only wakes a thread, because the interrupted code may
hold a lock that the node needs. The main thread sets a Python handler, which the program can save and restore. Other
threads cannot, so they use the native handler of `faulthandler`, which writes to a socket.

A program may restore the default action, so the thread checks it at each tick. That is too late for uvicorn, which raises
the signal again at once. But its own handler is freed in between, so the finalizer of that one checks too.
"""

import faulthandler
import os
import signal
import socket
import threading
import weakref
from collections.abc import Callable
from contextlib import suppress
from signal import SIG_DFL, SIGTERM
from typing import Final

from raftkv.embedded.at_exit import run_first
from raftkv.support.forks import per_process
from raftkv.support.native import signal_action
from raftkv.support.threads import delaying_exit

_TICK_SECONDS: Final = 0.1
_lock = per_process(threading.RLock)


class SigtermHandler:
    """While `is_needed`, SIGTERM calls `before_death`, and then has its default effect. It is thread-safe."""

    def __init__(self, is_needed: Callable[[], bool], before_death: Callable[[], None]) -> None:
        self._is_needed, self._before_death = is_needed, before_death
        self._process = os.getpid()
        self._is_dying = False
        self._waker: socket.socket | None = None
        """A byte tells the thread of the signal, and closing the socket ends the thread."""
        self._thread: threading.Thread
        self._python_action: int | None = None
        self._native_action: int | None = None
        """The `signal_action` of each kind of handler, once it has been installed."""
        self._finalizer: weakref.finalize[[], object] | None = None

    def update(self) -> None:
        """Install or remove the handler. Call it whenever `is_needed` may have changed, and in a forked child."""
        with _lock():
            if self._process != os.getpid():
                self._remove_native()
                self._process, self._is_dying, self._native_action = os.getpid(), False, None
                self._end_thread()
            if not self._is_dying:
                (self._install if self._is_needed() else self._remove)()

    def _install(self) -> None:
        if self._waker is None:
            woken, waker = socket.socketpair()
            waker.setblocking(False)
            self._thread = threading.Thread(target=self._watch, args=(woken,), name="raftkv-sigterm", daemon=True)
            self._thread.start()
            self._waker = waker
            if signal.getsignal(SIGTERM) == SIG_DFL:
                faulthandler.unregister(SIGTERM)  # a program that only prints its stacks has not handled the signal
        if is_main := threading.current_thread() is threading.main_thread():
            self._remove_native()
        if signal_action(SIGTERM):
            self._update_after(signal.getsignal(SIGTERM))
        elif is_main:
            signal.signal(SIGTERM, self._handle)
            self._python_action = signal_action(SIGTERM)
        else:
            faulthandler.unregister(SIGTERM)  # it would take an earlier registration for one that is still in effect
            faulthandler.register(SIGTERM, self._waker, all_threads=False)
            self._native_action = signal_action(SIGTERM)

    def _update_after(self, handler: object) -> None:
        """Call `update` when the program has dropped `handler`, instead of an earlier one."""
        earlier, self._finalizer = self._finalizer, None
        if callable(handler) and handler != self._handle:
            with suppress(TypeError):  # it has no weak references
                self._finalizer = weakref.finalize(handler, self.update)
                self._finalizer.atexit = False
        if earlier is not None:
            earlier.detach()

    def _remove(self) -> None:
        """Restore the default action, unless the program has set another. Only the main thread can remove `_handle`."""
        self._update_after(None)
        self._remove_native()
        is_installed = signal.getsignal(SIGTERM) == self._handle and signal_action(SIGTERM) == self._python_action
        if is_installed and threading.current_thread() is threading.main_thread():
            signal.signal(SIGTERM, SIG_DFL)
        if self._native_action is None:  # otherwise C code has replaced that handler, and may put it back
            self._end_thread()

    def _remove_native(self) -> None:
        if signal_action(SIGTERM) in (0, self._native_action) and self._native_action is not None:
            faulthandler.unregister(SIGTERM)
            self._native_action = None

    def _end_thread(self) -> None:
        waker, self._waker = self._waker, None
        if waker is not None:
            waker.close()

    def _handle(self, number: int, frame: object) -> None:
        if signal.getsignal(SIGTERM) == self._handle:  # and not a later handler, which calls its predecessor
            self._is_dying = True
            signal.signal(SIGTERM, SIG_DFL)  # a second signal kills at once
            with suppress(OSError):  # another thread has just closed the last node
                if (waker := self._waker) is not None and self._process == os.getpid():
                    waker.send(b"!")
                    run_first(self._thread.join)  # a program that has raised the signal itself ends next
                    return
            _kill()

    def _watch(self, woken: socket.socket) -> None:
        woken.settimeout(_TICK_SECONDS)
        with woken:
            while True:
                try:
                    if woken.recv(1):
                        self._die()
                    return
                except TimeoutError:
                    self.update()

    def _die(self) -> None:
        with delaying_exit():  # the main thread goes on meanwhile, and must not end the process with its own status
            try:
                with _lock():
                    self._is_dying = True
                    self._remove_native()
                self._before_death()
            finally:
                _kill()


def _kill() -> None:
    signal.raise_signal(SIGTERM)
    os._exit(128 + SIGTERM)  # the first process of a container ignores the signal
