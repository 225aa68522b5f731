"""Keeps a node from using RocksDB after that has run its exit handlers.

C exit handlers run newest first. Some hosts finalize Python from one, so RocksDB has ended its threads and destroyed its
static tables by the time a node closes. A flush would then wait forever, and so would closing a database. Neither is
needed, because the next start replays the log. Other calls may crash, so uWSGI is made to finalize Python earlier.
"""

from __future__ import annotations

import atexit
import ctypes
import sys
from contextlib import suppress
from typing import Final
from weakref import WeakSet

from raftkv.forks import per_process

_stores: Final[WeakSet[object]] = WeakSet()


@per_process
def _exit_time() -> ctypes.c_int64:
    """Return a variable that C's `time` sets at exit. A Python callback would crash where Python has ended by then."""
    variable = ctypes.c_int64()
    keep_forever(variable)
    finalize_uwsgi_first()
    with suppress(AttributeError):  # the C library exports no such function
        c_library = ctypes.CDLL(None)
        c_library["__cxa_atexit"](c_library.time, ctypes.byref(variable), None)
    return variable


def finalize_uwsgi_first() -> None:
    """Under uWSGI, repeat its exit handler for Python ahead of those registered so far. Only its first call acts."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is not None:
        with suppress(AttributeError):  # it is another module of that name, or the C library has no such function
            if "skip-atexit-teardown" not in uwsgi.opt:  # Python would live on, and run `uwsgi.atexit` each time
                c_library = ctypes.CDLL(None)
                c_library["__cxa_atexit"](c_library.uwsgi_python_atexit, None, None)


def watch(store: object) -> None:
    """Begin to watch. Call it once `store` has opened its database, when RocksDB has registered its handlers."""
    _exit_time()
    _stores.add(store)


@atexit.register
def _keep_stores() -> None:
    """Freeing a database flushes it, and that of a failed node is never closed."""
    if _stores and have_run():
        keep_forever(list(_stores))


def have_run() -> bool:
    """Return whether they have run since `watch`."""
    return bool(_exit_time().value)


def keep_forever(value: object) -> None:
    """Keep `value` from being freed, even when Python is finalized."""
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(value))
