"""Reads a list in pages while pushes and pops shift its positions.

Plain pages would skip or repeat elements throughout a busy queue, and each round would then rewrite most of it. So each
page overlaps the one before, and continues after the elements that were read last. The result is exact if the list did
not change, and otherwise the next round reads it again.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from raftkv.admin.redis_import.page_sizes import PAGE_BYTES, reply_bytes
from raftkv.admin.redis_import.source import Source

_COMPARED_ELEMENTS: Final = 16
_SEARCHES: Final = 3


def aligned_pages(source: Source, key: bytes) -> Iterator[list[bytes]]:
    """Yield about as many elements of the list `key` as it has at the start."""
    unread, size = source.call("LLEN", key), source.page_size(key, "LLEN")
    position = 0
    latest: list[bytes] = []
    while unread > 0:
        page, position = _next_page(source, key, position, size.count, latest)
        if not page:
            return
        yield page
        unread -= len(page)
        latest = (latest + page)[-_COMPARED_ELEMENTS:]
        size.adjust(reply_bytes(page) * size.count // len(page))


def _next_page(source: Source, key: bytes, position: int, count: int, latest: list[bytes]) -> tuple[list[bytes], int]:
    """Return about `count` elements that follow `latest`, which ended before `position`, and the position after them."""
    can_overlap = latest and len(latest[-1]) < PAGE_BYTES
    for _ in range(_SEARCHES if can_overlap else 0):
        start = max(position - count // 8 - 1, 0)
        page = source.call("LRANGE", key, start, position + count - 1)
        if end := _end_of(latest, page, position - start):
            return page[end:], start + len(page)
        found = source.optional("LPOS", key, latest[-1])
        if found is None:
            break
        position = found + 1
    return source.call("LRANGE", key, position, position + count - 1), position + count


def _end_of(latest: list[bytes], page: list[bytes], expected: int) -> int | None:
    """Return the index of the element of `page` that follows `latest`. Of several, it is the nearest to `expected`."""
    for distance in range(max(expected, len(page))):
        for end in (expected - distance, expected + distance):
            compared = min(end, len(latest))
            if 0 < end < len(page) and page[end - compared : end] == latest[-compared:]:
                return end
    return None
