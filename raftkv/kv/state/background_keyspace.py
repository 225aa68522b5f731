"""The keyspace of a read on a worker thread, which limits its time and its memory.

Both limits are generous but finite. Background threads are few, and combining a large set with itself 1,000 times would
occupy one for an hour. A collection may be larger than the node's memory, and a client whose read has stopped one node
would repeat it at the next. Neither is a machine rule, because reads change nothing.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final, NoReturn, Protocol

from raftkv.kv.replies import fail
from raftkv.kv.rows.store import Part, Rows, column
from raftkv.kv.state.metered_keyspace import MeteredKeyspace

MAX_BACKGROUND_READ_STEPS: Final = 40_000_000
"""Steps that a background read may take: a minute or two. Elements count only where their number is
known in advance."""

ELEMENT_BYTES: Final = 48
"""The memory that a collected element takes beyond its own bytes."""


class Cancellable(Protocol):
    """The owner of a read."""

    cancelled: bool


class BackgroundKeyspace(MeteredKeyspace):
    """The keyspace of one read, which ends once its `owner` is cancelled or it has collected `max_bytes`.

    A read is taken to collect every element that it visits, unless it calls `collects_nothing`.
    """

    is_in_background = True
    _collects_visited = True

    def __init__(self, owner: Cancellable, rows: Rows, clock_ms: int, now_ms: int, max_bytes: int) -> None:
        super().__init__(rows, clock_ms, now_ms)
        self.select(0)
        self._owner = owner
        self._steps_left = MAX_BACKGROUND_READ_STEPS
        self._max_bytes = self._bytes_left = max_bytes

    @property
    def lookup_bytes(self) -> int:
        return min(super().lookup_bytes, self._max_bytes)

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        found = super().elements(start, end, backwards=backwards)
        return self._collected_rows(found) if self._collects_visited else found

    def column(self, start: bytes, end: bytes, count: int, part: Part) -> Iterator[bytes]:
        scanned = super().column(start, end, count, part)  # charges for the seek
        if (found := column(self._rows, start, end, count, part)) is None:
            return scanned
        return self.collected(found) if self._collects_visited else found

    def visit(self, size: int = 0) -> None:
        super().visit(size)
        if self._collects_visited:
            self._bytes_left -= size
            if self._bytes_left < 0:
                self._refuse_memory()

    def collects_nothing(self) -> None:
        self._collects_visited = False

    def collected[Item](self, items: Iterator[Item], size: Callable[[Any], int] = len) -> Iterator[Item]:
        for item in items:
            self._bytes_left -= size(item) + ELEMENT_BYTES
            if self._bytes_left < 0:
                self._refuse_memory()
            yield item

    def _collected_rows(self, rows: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for row in rows:
            self._bytes_left -= len(row[0]) + len(row[1]) + ELEMENT_BYTES
            if self._bytes_left < 0:
                self._refuse_memory()
            yield row

    def _refuse_memory(self) -> NoReturn:
        fail(
            f"the read would hold more than {self._max_bytes} bytes, the limit for this node's memory; "
            "read the data in parts, or give the node more memory"
        )

    def spend(self, steps: int) -> None:
        self.expect(steps)
        self._steps_left -= steps

    def expect(self, count: int) -> None:
        if self._steps_left < count or self._owner.cancelled:
            fail(f"the read exceeds the work limit of {MAX_BACKGROUND_READ_STEPS} steps; request less data")
