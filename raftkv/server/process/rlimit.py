"""How many files this process may have open, which connections are too. A node that can open no file of its state any more has to stop."""

from __future__ import annotations

import contextlib
import sys
from typing import Final

_OWN_FILES: Final = 256
"""What a node needs besides the tables of its state: the log, a snapshot, a scan and the other nodes take some."""

_MOST_TABLES: Final = 2_048
"""So many hold some tens of GB. A table that is not kept open is opened for each read."""

REFUSED_AT_ONCE: Final = 32
"""Of connections for which there is no room, so many are accepted at a time to be told so: meanwhile they take some of those files."""

_MOST_ON_MACOS: Final = 10_240
"""macOS calls its limit unlimited, and refuses who takes it at its word: this it gives."""


def raise_limit() -> None:
    """Have this process open as many as the system lets it."""
    if sys.platform != "win32":
        import resource

        now, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        attempts = [most] if most != resource.RLIM_INFINITY else [most, max(now, _MOST_ON_MACOS)]
        for wanted in attempts if now != most else []:
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, most))
                return


def max_table_files() -> int:
    """How many files of its state a node may keep open."""
    return min(_limit() // 4, _MOST_TABLES)


def max_client_connections(wanted: int) -> int:
    """How many of `wanted` connections there is room for, besides what the node needs."""
    limit = _limit()
    return min(wanted, max(limit - _OWN_FILES - max_table_files(), limit // 4))


def _limit() -> int:
    if sys.platform == "win32":
        return sys.maxsize
    import resource

    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit
