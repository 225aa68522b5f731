"""Remembers the live rows of key ranges in which a scan has met many tombstones, so that later scans skip none.

RocksDB steps over every deleted or overwritten row until a compaction removes it. A collection whose elements come and
go, such as a leaderboard or a queue, soon has far more of those than live rows.

Invariants:

- Within a remembered range, the remembered rows are exactly the store's. Every write updates or forgets them.
- `KnownRows` is immutable, so a scan that holds one is not affected by later writes.
- Forgetting is always safe, and memory is bounded.

This is local to a node, and no result depends on it. `storage.state.rocksdb` detects the tombstones and does the
locking.
"""

from bisect import bisect_left, bisect_right
from operator import itemgetter
from typing import Final, NamedTuple

from raftkv.kv.rows.encoding import ELEMENTS, ELEMENTS_END
from raftkv.kv.rows.store import Ranges, Writes
from raftkv.kv.types.collection import PREFIX_BYTES, prefix_end

MAX_ROW_BYTES: Final = 2 << 10
"""A larger row is never remembered. Reading it costs more than the tombstones around it."""

MAX_BYTES: Final = 12 << 20
"""The memory for all collections. Those that were scanned least recently are forgotten first."""

MAX_COLLECTION_BYTES: Final = 1 << 20
"""The memory for one collection: about 4,000 short rows."""

_OVERHEAD_BYTES: Final = 200
"""What Python needs for a row or a range, beyond its keys and value."""

_MAX_UPDATED_ROWS: Final = 5_000
"""A larger write makes the cache forget the collections that it changes, which is quicker than updating them."""

Row = tuple[bytes, bytes]

_prefix_of = itemgetter(slice(PREFIX_BYTES))
_key_of = itemgetter(0)


class KnownRows(NamedTuple):
    """What is known of one collection: `rows` are all its rows from edges[0] up to edges[1], from edges[2] up to
    edges[3], and so on. `size` estimates the memory."""

    edges: list[bytes]
    rows: list[Row]
    size: int

    def first_part(self, start: bytes, end: bytes, backwards: bool) -> tuple[bytes, bytes, bool]:
        """Return the longest part at the start of a scan that is all known or all unknown, and whether it is known."""
        edges = self.edges
        if backwards:
            at = bisect_left(edges, end)
            return max(start, edges[at - 1]) if at else start, end, at % 2 == 1
        at = bisect_right(edges, start)
        return start, min(end, edges[at]) if at < len(edges) else end, at % 2 == 1

    def places(self, start: bytes, end: bytes) -> range:
        """Return the indices of the rows with start <= key < end."""
        return range(bisect_left(self.rows, start, key=_key_of), bisect_left(self.rows, end, key=_key_of))

    def with_range(self, start: bytes, end: bytes, found: list[Row]) -> KnownRows:
        """Add the fact that the ascending rows `found` are all the rows with start <= key < end."""
        first, last = bisect_left(self.edges, start), bisect_right(self.edges, end)
        new = [edge for edge, at in ((start, first), (end, last)) if at % 2 == 0]
        places = self.places(start, end)
        size = self.size + _rows_size(found) - _rows_size(self.rows[places.start : places.stop])
        size += _edges_size(new) - _edges_size(self.edges[first:last])
        rows = self.rows[: places.start] + found + self.rows[places.stop :]
        return KnownRows(self.edges[:first] + new + self.edges[last:], rows, size)

    def with_writes(self, keys: list[bytes], writes: Writes) -> KnownRows | None:
        """Apply the `writes` to `keys`. Return None if one of them is too large to remember."""
        edges, size = self.edges, self.size
        keys = [key for key in keys if bisect_right(edges, key) % 2]
        rows = self.rows.copy() if keys else self.rows
        for key in keys:
            at, value = bisect_left(rows, key, key=_key_of), writes[key]
            if at < len(rows) and rows[at][0] == key:
                size -= _OVERHEAD_BYTES + len(key) + len(rows.pop(at)[1])
            if value is not None:
                if len(key) + len(value) > MAX_ROW_BYTES:
                    return None
                size += _OVERHEAD_BYTES + len(key) + len(value)
                rows.insert(at, (key, value))
        return KnownRows(edges, rows, size)


NOTHING_KNOWN: Final = KnownRows([], [], _OVERHEAD_BYTES)


class ChurnedRanges:
    """The known rows of all collections. Not thread-safe."""

    def __init__(self) -> None:
        self.collections: dict[bytes, KnownRows] = {}
        """By row prefix, the most recently scanned last."""
        self.size = 0

    def known(self, prefix: bytes) -> KnownRows:
        """Return what is known of a collection that is about to be scanned."""
        known = self.collections.pop(prefix, None)
        if known is None:
            return NOTHING_KNOWN
        self.collections[prefix] = known
        return known

    def remember(self, start: bytes, end: bytes, found: list[Row]) -> None:
        """Remember that the ascending rows `found` are all the rows of a range within one collection."""
        if start >= end:
            return
        prefix = start[:PREFIX_BYTES]
        known = self.known(prefix).with_range(start, end, found)
        self._set(prefix, known if known.size <= MAX_COLLECTION_BYTES else NOTHING_KNOWN.with_range(start, end, found))

    def written(self, writes: Writes, clear: Ranges) -> None:
        """Follow a write to the store."""
        for start, end in clear:
            self._cleared(start, end)
        touched = self.collections.keys() & map(_prefix_of, writes)
        if len(writes) > _MAX_UPDATED_ROWS:
            for prefix in touched:
                self._set(prefix, None)
        elif touched:
            keys: dict[bytes, list[bytes]] = {prefix: [] for prefix in touched}
            for key in writes:
                if (prefix := key[:PREFIX_BYTES]) in keys:
                    keys[prefix].append(key)
            for prefix, changed in keys.items():
                if (known := self.collections.get(prefix)) is not None:
                    self._set(prefix, known.with_writes(changed, writes))

    def _cleared(self, start: bytes, end: bytes) -> None:
        prefix = collection_of(start, end)
        if prefix is None:
            if start < ELEMENTS_END and end > ELEMENTS:
                self.collections.clear()
                self.size = 0
        elif start == prefix and not end.startswith(prefix):
            self._set(prefix, None)
        else:
            self.remember(start, end, [])  # scans cannot detect the rows below a range tombstone

    def _set(self, prefix: bytes, known: KnownRows | None) -> None:
        collections = self.collections
        if prefix in collections:
            self.size -= collections[prefix].size
        if known is None or known.size > MAX_COLLECTION_BYTES:
            collections.pop(prefix, None)
            return
        collections[prefix] = known
        self.size += known.size
        while self.size > MAX_BYTES:
            self.size -= collections.pop(next(iter(collections))).size


def collection_of(start: bytes, end: bytes) -> bytes | None:
    """Return the prefix of the collection that contains the range start <= key < end, or None if no single one does."""
    prefix = start[:PREFIX_BYTES]
    if len(prefix) == PREFIX_BYTES and prefix[:1] == ELEMENTS and (end.startswith(prefix) or end == prefix_end(prefix)):
        return prefix
    return None


def _rows_size(rows: list[Row]) -> int:
    return sum(_OVERHEAD_BYTES + len(key) + len(value) for key, value in rows)


def _edges_size(edges: list[bytes]) -> int:
    return _OVERHEAD_BYTES * len(edges) + sum(map(len, edges))
