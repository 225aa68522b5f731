"""The stored scripts, which EVALSHA finds by their SHA1 on any node. They are part of the replicated state.

::

    oYf sha          ->  flags u8
    oYs sha          ->  the source
    oYr slot u16     ->  sha              a ring of the scripts that only EVAL has stored
    oYn              ->  count u64, next slot u16

A script that SCRIPT LOAD stored stays until SCRIPT FLUSH. Of the others only the newest `MAX_EVAL_SCRIPTS` stay, as in
Redis 7.4, because some programs generate a script for every request.
"""

import hashlib
import struct
from typing import Final

from raftkv.kv.rows.encoding import ORDERED
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

MAX_EVAL_SCRIPTS: Final = 1_000
"""A machine rule."""

LOADED: Final = 1
"""The flag of a script that SCRIPT LOAD stored."""
NO_WRITES: Final = 2
"""The flag of a script whose first line declares that it only reads."""

_FLAGS: Final = ORDERED + b"Yf"
_SOURCES: Final = ORDERED + b"Ys"
_RING: Final = ORDERED + b"Yr"
_SUMMARY_ROW: Final = ORDERED + b"Yn"
_SUMMARY: Final = struct.Struct(">QH")


def sha1_of(source: bytes) -> bytes:
    """Return the SHA1 that identifies a script, in lower-case hexadecimal."""
    return hashlib.sha1(source, usedforsecurity=False).hexdigest().encode()


def flags_of(keys: Keyspace, sha: bytes) -> int | None:
    """Return the flags of a script, or None if it is not stored."""
    row = keys.row(_FLAGS + sha)
    return None if row is None else row[0]


def source_of(keys: Keyspace, sha: bytes) -> bytes:
    """Return the source of a stored script."""
    return keys.row(_SOURCES + sha) or b""


def count(keys: Keyspace) -> int:
    """Return the number of stored scripts."""
    return _summary(keys)[0]


def _summary(keys: Keyspace) -> tuple[int, int]:
    row = keys.row(_SUMMARY_ROW)
    return (0, 0) if row is None else _SUMMARY.unpack(row)


def store(changes: Changes, sha: bytes, source: bytes, flags: int) -> None:
    """Store a script. If it is stored already, only add `flags`."""
    known = flags_of(changes, sha)
    if known is not None:
        if flags & ~known:
            changes.put_ordered(_FLAGS + sha, bytes([known | flags]))
        return
    stored, slot = _summary(changes)
    if not flags & LOADED:
        name = _RING + slot.to_bytes(2)
        oldest = changes.row(name)
        if oldest is not None and not (flags_of(changes, oldest) or 0) & LOADED:
            _delete(changes, oldest)
            stored -= 1
        changes.put_ordered(name, sha)
        slot = (slot + 1) % MAX_EVAL_SCRIPTS
    changes.put_ordered(_FLAGS + sha, bytes([flags]))
    changes.put_row(_SOURCES + sha, source)
    changes.put_row(_SUMMARY_ROW, _SUMMARY.pack(stored + 1, slot))


def _delete(changes: Changes, sha: bytes) -> None:
    changes.put_ordered(_FLAGS + sha, None)
    changes.put_row(_SOURCES + sha, None)


def flush(changes: Changes) -> None:
    """Delete all scripts. No limit refuses this, because nothing else could make the cache smaller."""
    if not count(changes):
        return
    changes.work(ROW_STEPS)
    for name, _ in list(changes.ordered_rows(_FLAGS, _FLAGS + b"\xff")):
        _delete(changes, name[len(_FLAGS) :])
    for name, _ in list(changes.ordered_rows(_RING, _RING + b"\xff")):
        changes.put_ordered(name, None)
    changes.put_row(_SUMMARY_ROW, None)
