"""Answers pipelined GETs from a cache of their rows, because a lookup in the store is a third of their cost.

Invariant: a cached row equals the stored one. The state machine, which is the store's only writer, calls `forget`
before each write. Only its own thread uses the cache, and applying an entry never reads it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from xxhash import xxh3_64_digest

from raftkv.kv.commands.strings import Get
from raftkv.kv.databases import Space
from raftkv.kv.encoding import HEADER, HEADER_BYTES, STRING, raise_truncated
from raftkv.kv.replies import Reply
from raftkv.kv.store import Ranges, Rows, Writes

MAX_BYTES: Final = 8 << 20
"""The cache is emptied once this much has been added to it."""

_MAX_ROW_BYTES: Final = 4 << 10
"""Longer rows would push out many others, and cost more to send than to look up."""

_OVERHEAD_BYTES: Final = 160


class RowCache(dict[bytes, bytes | None]):
    """Maps a row key to its value in `rows`, or to None. Indexing with a key that is not cached reads the store."""

    __slots__ = ("_added_bytes", "_rows")

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self._added_bytes = 0

    def __missing__(self, name: bytes) -> bytes | None:
        row = self._rows.get(name)
        size = len(name) + len(row or b"")
        if size <= _MAX_ROW_BYTES:
            self._added_bytes += size + _OVERHEAD_BYTES
            if self._added_bytes > MAX_BYTES:
                self.clear()
                self._added_bytes = 0
            self[name] = row
        return row

    def strings(self, gets: Sequence[Get], space: Space, clock_ms: int, max_bytes: int) -> tuple[list[Reply], int]:
        """Return the replies to the leading `gets` in `space`, and the bytes read.

        Stop before a key that holds no string, and once more than `max_bytes` have been read.
        """
        replies: list[Reply] = []
        values, read_bytes = space.values, 0
        for get in gets:
            row = self[values + xxh3_64_digest(get.key) + get.key]
            if row is None:
                replies.append(None)
                continue
            if len(row) < HEADER_BYTES:
                raise_truncated(row)
            kind, _, _, expiry_ms = HEADER.unpack_from(row)
            if kind != STRING:
                break
            replies.append(None if expiry_ms and expiry_ms < clock_ms else row[HEADER_BYTES:])
            read_bytes += len(row)
            if read_bytes > max_bytes:
                break
        return replies, read_bytes

    def forget(self, writes: Writes, cleared: Ranges) -> None:
        """Drop the rows that a write of `writes` and `cleared` may change."""
        if cleared:
            self.clear()
        for name in self.keys() & writes.keys():
            del self[name]
