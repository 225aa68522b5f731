"""Reads ahead in the collections that one entry scans repeatedly.

Starting a scan of the store costs as much as reading dozens of rows, and each trim of a stream or of a sliding window
starts two, just after where the previous ones ended.

Invariant: a scan yields exactly what the store would, because stored rows do not change while an entry is executed. So
this affects no result and no charge. No iterator of the store is kept between scans.
"""

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from raftkv.kv.rows.store import Rows
from raftkv.kv.types.collection import PREFIX_BYTES

_Row = tuple[bytes, bytes]

_MISSES_PER_PAGE: Final = 3
"""A page is read at the third scan that none could serve. That number doubles after each page that was of no use."""

_PAGE_ROWS: Final = 32
_PAGE_BYTES: Final = 16 << 10
_MAX_PAGES: Final = 64


class _Page(Struct):
    """All stored `rows` with start <= key < end, and the scans of their collection since they were read."""

    start: bytes = b""
    end: bytes = b""
    rows: list[_Row] = []
    hits: int = 0
    misses: int = 0
    max_misses: int = _MISSES_PER_PAGE


class ReadAhead:
    """One page of stored rows for each collection that an entry has recently scanned."""

    def __init__(self) -> None:
        self._pages: dict[bytes, _Page] = {}

    def scan(self, store: Rows, start: bytes, end: bytes) -> Iterator[_Row]:
        """Like `store.scan`, for a range within one collection."""
        prefix = start[:PREFIX_BYTES]
        page = self._pages.get(prefix)
        if page is None:
            if len(self._pages) == _MAX_PAGES:
                self._pages.clear()
            page = self._pages[prefix] = _Page()
        if page.start <= start < page.end:
            page.hits += 1
            return _scan_from(page, store, start, end)
        page.misses += 1
        if page.misses < page.max_misses:
            return store.scan(start, end)
        new = self._pages[prefix] = _read_page(store, start, end)
        if page.end and not page.hits:
            new.max_misses = 2 * page.max_misses + 1  # odd, so that two alternating kinds of scan both get a page
        return _scan_from(new, store, start, end)


def _read_page(store: Rows, start: bytes, end: bytes) -> _Page:
    rows: list[_Row] = []
    size = 0
    for row in store.scan(start, end):
        size += len(row[0]) + len(row[1])
        if size > _PAGE_BYTES or len(rows) == _PAGE_ROWS:
            return _Page(start, row[0], rows)
        rows.append(row)
    return _Page(start, end, rows)


def _scan_from(page: _Page, store: Rows, start: bytes, end: bytes) -> Iterator[_Row]:
    yield from page.rows[bisect_left(page.rows, (start,)) : bisect_left(page.rows, (end,))]
    if page.end < end:
        yield from store.scan(page.end, end)
