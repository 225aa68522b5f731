"""An in-memory store for the state machines of these tests. It is atomic, not durable, and never fails."""

import bisect
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import PurePath

from raftkv.kv.rows.store import Ranges, Writes


class MemoryRows:
    """Rows in a dict, with a sorted key list that is rebuilt after changes."""

    def __init__(self, rows: dict[bytes, bytes] | None = None) -> None:
        self._rows = dict(rows or {})
        self._keys: list[bytes] | None = None

    def get(self, key: bytes) -> bytes | None:
        """Return the row, or None."""
        return self._rows.get(key)

    def scan(
        self, start: bytes, end: bytes, *, limit: int | None = None, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """Return the current rows of the range."""
        keys = self._between(start, end)
        if backwards:
            keys.reverse()
        return iter([(key, self._rows[key]) for key in keys[:limit]])

    def count(self, start: bytes, end: bytes) -> int:
        """Count the rows of the range."""
        return len(self._between(start, end))

    def _between(self, start: bytes, end: bytes) -> list[bytes]:
        if self._keys is None:
            self._keys = sorted(self._rows)
        return self._keys[bisect.bisect_left(self._keys, start) : bisect.bisect_left(self._keys, end)]

    def write(self, writes: Writes, clear: Ranges = ()) -> None:
        """Clear ranges, then write."""
        for start, end in clear:
            for key in self._between(start, end):
                self._rows.pop(key, None)  # ranges may overlap
        for key, row in writes.items():
            if row is None:
                self._rows.pop(key, None)
            else:
                self._rows[key] = row
        self._keys = None

    def prepare(self, writes: Writes, clear: Ranges = ()) -> Callable[[], None]:
        """Return a function that performs the write. There is nothing to prepare."""
        return partial(self.write, writes, clear)

    def view(self) -> MemoryRows:
        """Return a copy."""
        return MemoryRows(self._rows)

    def flush(self) -> None:
        """Do nothing."""

    def checkpoint(self, directory: PurePath) -> None:
        """Fail, because there are no files."""
        raise NotADirectoryError(directory)

    def close(self) -> None:
        """Do nothing."""
