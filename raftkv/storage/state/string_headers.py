"""Remembers the headers and sizes of long strings, because RocksDB can only read a whole value.

This serves the strings that entries before version 6 wrote as one row. A chunked string has a short row of its own.

Invariant: each header is that of the stored row. Forgetting one is always safe.

The cache takes 8 MiB, for about 30,000 rows, and serves `EXISTS`, `TYPE`, `TTL`, `STRLEN`, `WATCH`, `DEL`, `SET` and
expiry. Limits on writes ignore it, because it differs between replicas.
"""

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.rows.databases import space_of_value
from raftkv.kv.rows.encoding import ELEMENTS, ELEMENTS_END, HEADER_BYTES, STRING
from raftkv.kv.rows.store import Head, Ranges, Writes

_OVERHEAD_BYTES: Final = 256
"""What Python needs for an entry, beyond its name."""


class StringHeaders:
    """The most recently added headers of one store, in `max_bytes` of memory. Only `get` needs no lock."""

    def __init__(self, max_bytes: int) -> None:
        self._known: OrderedDict[bytes, Head] = OrderedDict()
        self._max_bytes = max_bytes
        self._bytes = 0
        self.get: Callable[[bytes], Head | None] = self._known.get

    def add(self, name: bytes, row: bytes) -> None:
        """Remember the header of `row`, if it is a long string."""
        if len(row) > LONG_BYTES and row[0] == STRING and space_of_value(name) is not None:
            self._discard(name)
            self._known[name] = row[:HEADER_BYTES], len(row)
            self._bytes += len(name) + _OVERHEAD_BYTES
            while self._known and self._bytes > self._max_bytes:
                self._discard(next(iter(self._known)))

    def write(self, write: Callable[[], None], writes: Writes, clear: Ranges = ()) -> None:
        """Call `write`, which applies `clear` and `writes` to the store. If it fails, it may have taken effect."""
        if not all(start >= ELEMENTS and end <= ELEMENTS_END for start, end in clear):
            self.clear()
        if self._known:
            for name in filter(self._known.__contains__, writes):
                self._discard(name)
        write()
        for name, row in writes.items():
            if row and len(row) > LONG_BYTES:
                self.add(name, row)

    def clear(self) -> None:
        """Forget all headers."""
        self._known.clear()
        self._bytes = 0

    def _discard(self, name: bytes) -> None:
        if self._known.pop(name, None) is not None:
            self._bytes -= len(name) + _OVERHEAD_BYTES
