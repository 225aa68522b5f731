"""Runs raftkv's clean-up at exit, after the program's non-daemon threads and all of its `atexit` handlers.

Handlers run in reverse order of registration, so none can be sure to come last. But `atexit` releases their arguments
only after all of them have run, while threads still work. The finaliser of such an argument is the last hook.
"""

from __future__ import annotations

import atexit
import ctypes
import os
import sys
import threading
from collections.abc import Callable
from contextlib import ExitStack, suppress

from raftkv.threads import wait_before_exit

_steps: list[Callable[[], None]] = []
_armed_in: int | None = None
"""The process in which the hook is installed."""


def run_last(step: Callable[[], None], *, final: bool = False) -> None:
    """Call `step` once when this process exits; if `final`, after the steps that are not. A known step is ignored."""
    global _armed_in
    if _armed_in != os.getpid():
        _armed_in = os.getpid()
        _steps.clear()
        atexit.register(id, _Hook())
        if _skips_atexit():
            with suppress(AttributeError, RuntimeError):  # the threads are being joined already
                threading._register_atexit(_run_steps)  # type: ignore[attr-defined]
    if step not in _steps:
        _steps.insert(0 if final else len(_steps), step)


def exit_with_failure() -> None:
    """Make 1 the exit status of this exiting process. Python has already chosen another, but still has files to flush."""
    libc = ctypes.CDLL(None)
    libc["__cxa_atexit"](libc["_exit"], ctypes.c_void_p(1), None)


def _skips_atexit() -> bool:
    """Return whether this process ends with `os._exit`, as the forked children of `multiprocessing` do."""
    module = sys.modules.get("multiprocessing")
    return (
        module is not None
        and module.parent_process() is not None
        and module.get_start_method(allow_none=True) != "spawn"
    )


def _run_steps() -> None:
    with ExitStack() as steps:
        steps.callback(wait_before_exit)  # a stopped node may have abandoned a thread
        while _steps:
            steps.callback(_steps.pop(0))


class _Hook:
    def __init__(self) -> None:
        self._process = os.getpid()

    def __del__(self) -> None:
        if self._process == os.getpid():
            _run_steps()
