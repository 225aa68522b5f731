"""Range scans that see a batch's own writes, for the rows that are kept in key order (`encoding.ORDERED`)."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator

from raftkv.kv.rows.store import Rows, Writes


class PendingNames:
    """The names of the ordered rows that one batch has written, sorted. A name stays after a rollback; the batch's rows
    decide."""

    def __init__(self) -> None:
        self._names: list[bytes] = []

    def add(self, name: bytes) -> None:
        """The batch writes a value to the row `name`."""
        place = bisect_left(self._names, name)
        if self._names[place : place + 1] != [name]:
            self._names.insert(place, name)

    def scan(self, stored: Rows, written: Writes, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """The rows with start <= name < end, as `written` changes the `stored` ones. The caller may change rows that it
        has passed."""
        if start >= end:
            return
        names, rows = self._names, stored.scan(start, end)
        row = next(rows, None)
        place = bisect_left(names, start)
        while True:
            pending = names[place] if place < len(names) and names[place] < end else None
            if row is not None and (pending is None or row[0] <= pending):
                name, value = row[0], written.get(*row)
                row = next(rows, None)
            elif pending is not None:
                name, value = pending, written.get(pending)
            else:
                return
            if value is not None:
                yield name, value
            place = bisect_right(names, name)
