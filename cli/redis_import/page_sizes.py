"""Chooses how many elements to request, so that the source buffers at most `PAGE_BYTES` and one element.

A reply counts towards the source's `maxmemory`, so a large one can make it evict keys. Redis limits a page only by its
number of elements, and does not report their sizes. The sizes are therefore estimated, and a page aims well below the
limit. It can still exceed that where large elements lie together in a long list or stream of small ones.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

PAGE_BYTES: Final = 1 << 20
PAGE_ELEMENTS: Final = 1000
SOURCE_PAGE_BYTES: Final = PAGE_BYTES // 4
_FRAMING_BYTES: Final = 8
_CAUTIOUS_PAGES: Final = 2000
"""A list or stream with larger elements ahead is read in about this many pages, which limits the round trips."""
_CAUTIOUS_PAGES_WITH_ROOM: Final = 150
_MIN_COUNT_WITH_ROOM: Final = 16
"""Pages are larger if the source has room. A slow read delays the cutover, and gives a list more time to change."""


def reply_bytes(items: Sequence[bytes]) -> int:
    """Return about how many bytes `items` take in a reply."""
    return sum(map(len, items)) + _FRAMING_BYTES * len(items)


class PageSize:
    """The number of elements to request next, adjusted so that a page has about `target_bytes`."""

    def __init__(self, target_bytes: int = PAGE_BYTES, *, mean_element_bytes: int = 0) -> None:
        self.count = 1
        self._target_bytes = target_bytes
        self._max_count = min(PAGE_ELEMENTS, target_bytes // (mean_element_bytes + 1))

    def adjust(self, page_bytes: int) -> None:
        """Take into account that the latest `count` elements had `page_bytes`."""
        fitting = self.count * self._target_bytes // (page_bytes + 1)
        self.count = max(1, min(self._max_count, 2 * self.count, fitting))


class OrderedPageSize(PageSize):
    """For `length` elements of a list or stream that take `total_bytes`.

    A scan returns elements in random order, so one page predicts the next. Here the large ones may come together.
    `has_room` means that the source could buffer all of them without evicting a key.
    """

    def __init__(self, length: int, total_bytes: int, *, has_room: bool) -> None:
        super().__init__(SOURCE_PAGE_BYTES)
        if has_room:
            self._cautious_count = max(length // _CAUTIOUS_PAGES_WITH_ROOM, _MIN_COUNT_WITH_ROOM)
        else:
            self._cautious_count = max(length // _CAUTIOUS_PAGES, 1)
        self._unread = length
        self._unread_bytes = total_bytes

    def adjust(self, page_bytes: int) -> None:
        """Also take into account the size of the elements that are still unread."""
        self._unread -= self.count
        self._unread_bytes -= page_bytes
        predicted_bytes = self._unread * page_bytes // self.count
        super().adjust(page_bytes)
        if self._unread <= 0 or self._unread_bytes <= PAGE_BYTES:
            return
        limit = self._unread * SOURCE_PAGE_BYTES // self._unread_bytes
        if self._unread_bytes > 1.5 * predicted_bytes + SOURCE_PAGE_BYTES:  # more than the allocator's overhead
            limit = min(limit, self._cautious_count)
        self.count = max(1, min(self.count, limit))
