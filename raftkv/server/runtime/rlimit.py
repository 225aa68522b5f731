"""Divides the process's file descriptor limit between client connections and the node's own files.

A node that cannot open its files cannot write, so connections must never use up the limit. Each kind of
connection has a share. The process may also have descriptors that the node does not know of, so `is_reserved` checks
what is really left.
"""

import asyncio
import contextlib
import sys
from typing import Final

_OWN_FILES: Final = 256
"""Descriptors reserved for the log, snapshots, scans and the other ports, in addition to the state's table files.
A large limit reserves twice as many, because `max_other_connections` grows with it."""

_USUAL_LOG_FILES: Final = 32
"""The log segments that `_OWN_FILES` includes."""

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


def max_client_connections(wanted: int, log_files: int = 0) -> int:
    """Return `wanted`, reduced to the connections that the limit leaves room for beside a log of `log_files`."""
    limit = _limit()
    own = min(max(limit // 8, _OWN_FILES), 2 * _OWN_FILES) + min(max(log_files - _USUAL_LOG_FILES, 0), limit // 4)
    return min(wanted, max(limit - own - max_table_files(), limit // 4))


def max_other_connections(wanted: int) -> int:
    """Return `wanted`, reduced to the share of one kind of unauthenticated connection to the peer or admin port."""
    return min(wanted, max(_limit() // 128, 8))


def is_reserved(transport: asyncio.BaseTransport) -> bool:
    """Return whether a new client connection took a descriptor that the node may need for its files.

    The system assigns the lowest free descriptor, so all below this one are in use.
    """
    raw, limit = transport.get_extra_info("socket"), _limit()
    return raw is not None and raw.fileno() >= limit - max_table_files() - min(_OWN_FILES // 2, limit // 4)


def _limit() -> int:
    if sys.platform == "win32":
        return sys.maxsize
    import resource

    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit
