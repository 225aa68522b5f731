"""Keeps a node from using RocksDB after that has run its exit handlers.

C exit handlers run newest first. Some hosts finalize Python from one, so RocksDB has ended its threads and destroyed its
static tables by the time a node closes. A flush would then wait forever, and so would closing a database. Neither is
needed, because the next start replays the log. Other calls may crash, so uWSGI is made to finalize Python earlier.
"""

import atexit
from typing import Any, Final
from weakref import WeakSet

from raftkv.support.forks import per_process
from raftkv.support.native import exit_time, finalize_uwsgi_first, keep_forever

_stores: Final[WeakSet[object]] = WeakSet()


@per_process
def _exit_time() -> Any:
    finalize_uwsgi_first()
    return exit_time()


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
