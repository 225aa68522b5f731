"""Reads a list in pages while pushes and pops shift its positions.

Plain pages would skip or repeat elements throughout a busy queue, and each round would then rewrite most of it. So each
page overlaps the one before, and continues after the elements that were read last. The result is exact if the list did
not change, and otherwise the next round reads it again.
"""

from collections.abc import Iterator
from typing import Final

from raftkv.admin.redis_import.ordered_pages import OrderedPages
from raftkv.admin.redis_import.page_sizes import PAGE_BYTES, reply_bytes
from raftkv.admin.redis_import.source import Source

_COMPARED_ELEMENTS: Final = 16
_SEARCHES: Final = 3


def aligned_pages(source: Source, key: bytes) -> Iterator[list[bytes]]:
    """Yield about as many elements of the list `key` as it has at the start."""
    unread, pages = source.call("LLEN", key), source.ordered_pages(key, "LLEN")
    position = 0
    latest: list[bytes] = []
    while unread > 0:
        page, position = _next_page(source, key, pages, position, latest)
        if not page:
            return
        yield page
        unread -= len(page)
        latest = (latest + page)[-_COMPARED_ELEMENTS:]
        pages.advance(len(page), reply_bytes(page))


def _next_page(
    source: Source, key: bytes, pages: OrderedPages, position: int, latest: list[bytes]
) -> tuple[list[bytes], int]:
    """Return some elements that follow `latest`, which ended before `position`, and the position after them."""
    can_overlap = latest and len(latest[-1]) < PAGE_BYTES
    for _ in range(_SEARCHES if can_overlap else 0):
        overlap = min(pages.count // 8 + 1, position)
        page = pages.items(position, overlap)
        if len(page) == overlap and page[-len(latest) :] == latest[-overlap:]:
            break  # nothing has moved, but the next element did not fit
        if end := _end_of(latest, page, overlap):
            return page[end:], position - overlap + len(page)
        found = source.optional("LPOS", key, latest[-1])
        if found is None:
            break
        position = found + 1
    page = pages.items(position)
    return page, position + len(page)


def _end_of(latest: list[bytes], page: list[bytes], expected: int) -> int | None:
    """Return the index of the element of `page` that follows `latest`. Of several, it is the nearest to `expected`."""
    for distance in range(max(expected, len(page))):
        for end in (expected - distance, expected + distance):
            compared = min(end, len(latest))
            if 0 < end < len(page) and page[end - compared : end] == latest[-compared:]:
                return end
    return None
