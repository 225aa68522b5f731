"""Reads the next entries from a node's history. It holds nothing back, so the history may have lost them."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from raftkv.backup.continuous.log_segments import Content, Point
from raftkv.backup.history.spans import Record, Span

LOG_SEGMENT_BYTES = 4 << 20
"""A segment ends with the first entry that reaches this size and has a digest."""


class Entries(NamedTuple):
    """The entries in `spans` up to the state `present`. Its methods block, and raise `OSError` or `Corrupt`."""

    spans: Sequence[Span]
    present: Point
    offset_ms: int

    def point(self, index: int) -> Point | None:
        """Return the state at `index`, or None unless all later entries are known."""
        if index >= self.present.index:
            return self.present if index == self.present.index else None
        reached = index
        for span in self.spans:
            if span.index <= reached:
                reached = max(reached, span.last)
        if reached < self.present.index:
            return None
        for span in self.spans:
            if span.index == index:
                return Point(index, span.clock_ms, span.checkpoint_digest)
        record = next(self._records(index - 1))
        return Point(index, record.clock_ms, record.digest)

    def after(self, start: Point) -> Content | None:
        """Return the content of the segment that follows `start`, or None if the history has a gap there."""
        records: list[Record] = []
        size = 0
        for record in self._records(start.index):
            if record.index == self.present.index:
                last = replace(record, clock_ms=self.present.clock_ms, digest=self.present.digest)
                return Content(start, self.offset_ms, [*records, last])
            records.append(record)
            size += len(record.payload)
            if size >= LOG_SEGMENT_BYTES and record.digest:
                return Content(start, self.offset_ms, records)
        return None

    def _records(self, after: int) -> Iterator[Record]:
        for span in self.spans:
            if span.index <= after < span.last:
                yield from (record for record in span.records(after + 1) if record.index > after)
                after = span.last
