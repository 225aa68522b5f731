"""Remembers key ranges in which a view has no rows, so that it steps over the deleted rows in each only once."""

from bisect import bisect_right, insort
from operator import itemgetter
from typing import Final

MAX_BYTES: Final = 2 << 20
_OVERHEAD_BYTES: Final = 128

_start_of = itemgetter(0)


class Gaps:
    """Ranges that each reach from one row to the next, and so do not overlap. Forgetting them is always safe."""

    def __init__(self) -> None:
        self._gaps: list[tuple[bytes, bytes | None]] = []
        self._size = 0

    def add(self, start: bytes, end: bytes | None) -> None:
        """Remember that no row has start <= key < end. An `end` of None is beyond all keys."""
        if self._size > MAX_BYTES:
            self._gaps, self._size = [], 0
        insort(self._gaps, (start, end), key=_start_of)
        self._size += len(start) + len(end or b"") + _OVERHEAD_BYTES

    def cover(self, start: bytes, end: bytes) -> bool:
        """Return whether it is known that no row has start <= key < end."""
        at = bisect_right(self._gaps, start, key=_start_of)
        return at > 0 and ((gap_end := self._gaps[at - 1][1]) is None or end <= gap_end)
