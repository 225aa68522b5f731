"""Notices that RocksDB's exit handlers have run while Python still does.

C exit handlers run newest first. A host such as uWSGI finalizes Python from one, so RocksDB has ended its threads and
destroyed its static tables by the time a node closes. A flush would then wait forever, and so would closing a database.
Neither is needed, because the next start replays the log.
"""

from __future__ import annotations

import ctypes
from contextlib import suppress

from raftkv.forks import per_process


@per_process
def _exit_time() -> ctypes.c_int64:
    """Return a variable that C's `time` sets at exit. A Python callback would crash where Python has ended by then."""
    variable = ctypes.c_int64()
    keep_forever(variable)
    with suppress(AttributeError):  # the C library exports no such function
        c_library = ctypes.CDLL(None)
        c_library["__cxa_atexit"](c_library.time, ctypes.byref(variable), None)
    return variable


def watch() -> None:
    """Begin to watch. Call it after opening a database, when RocksDB has registered its handlers."""
    _exit_time()


def have_run() -> bool:
    """Return whether they have run since `watch`."""
    return bool(_exit_time().value)


def keep_forever(value: object) -> None:
    """Keep `value` from being freed, even when Python is finalized."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(value))
