"""Scans of the keys that see a batch's own writes, for KEYS, SCAN, DBSIZE and RANDOMKEY in transactions and scripts.

SET does not maintain this index. A scan catches up with the rows that were added since the previous scan, which are the
last ones, because a batch keeps its rows in insertion order.
"""

from collections.abc import Iterator
from itertools import islice

from raftkv.kv.rows.databases import Space, space_of_value
from raftkv.kv.rows.store import Writes
from raftkv.kv.state.pending_keys import PendingKeys


class PendingValues:
    """The value rows that one batch has written or deleted, sorted. A name stays after a rollback."""

    def __init__(self) -> None:
        self._names = PendingKeys()
        self._indexed: Writes | None = None
        self._count = 0
        """How many of the rows in `_indexed` are in `_names`."""

    def truncated(self, count: int) -> None:
        """Note that a rollback has left only the first `count` rows."""
        self._count = min(self._count, count)

    def scan(
        self, stored: Iterator[tuple[bytes, bytes]], written: Writes, space: Space, start: bytes
    ) -> Iterator[tuple[bytes, bytes | None]]:
        """Merge the `stored` value rows of `space` from `start` on with those `written`. A deleted row has the value
        None, so that the caller can charge for skipping it."""
        self._catch_up(written)
        names = self._names.between(written, space.values, start, space.values_end)
        pending = next(names, None)
        for name, value in stored:
            while pending is not None and pending <= name:
                if pending != name:
                    yield pending, written.get(pending)
                pending = next(names, None)
            yield name, written.get(name, value)
        while pending is not None:
            yield pending, written.get(pending)
            pending = next(names, None)

    def _catch_up(self, written: Writes) -> None:
        if written is not self._indexed:  # a flush replaces the rows, and so does undoing it
            self._names, self._indexed, self._count = PendingKeys(), written, 0
        for name in islice(reversed(written), len(written) - self._count):
            if (space := space_of_value(name)) is not None:
                self._names.new.setdefault(space.values, []).append(name)
        self._count = len(written)
