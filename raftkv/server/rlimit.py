"""Divides the process's file descriptor limit between client connections and the node's own files.

A node that cannot open a file of its state has to stop, so clients must never use up the limit.
"""

from __future__ import annotations

import contextlib
import sys
from typing import Final

_OWN_FILES: Final = 256
"""Descriptors reserved for the log, snapshots, scans and peers, in addition to the state's table files."""

_MAX_TABLES: Final = 2_048
"""Enough for tens of GB of state. A table file that is not kept open is opened for each read."""

REFUSED_AT_ONCE: Final = 32
"""The number of excess connections accepted at a time in order to refuse them. They use reserved descriptors."""

_MAX_ON_MACOS: Final = 10_240
"""macOS reports an unlimited hard limit but rejects it as a value. It accepts this one."""


def raise_limit() -> None:
    """Raise the soft limit on open files as far as the system allows."""
    if sys.platform != "win32":
        import resource

        now, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        attempts = [most] if most != resource.RLIM_INFINITY else [most, max(now, _MAX_ON_MACOS)]
        for wanted in attempts if now != most else []:
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, most))
                return


def max_table_files() -> int:
    """Return how many table files of its state a node may keep open."""
    return min(_limit() // 4, _MAX_TABLES)


def max_client_connections(wanted: int) -> int:
    """Return `wanted`, reduced to the number of connections that the descriptor limit leaves room for."""
    limit = _limit()
    return min(wanted, max(limit - _OWN_FILES - max_table_files(), limit // 4))


def _limit() -> int:
    if sys.platform == "win32":
        return sys.maxsize
    import resource

    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit
