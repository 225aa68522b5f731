"""The names of the rows of elements that a batch has put, in order, so that a walk finds them between those in the store.

A batch may put a million names and begin as many walks, so none of these copies them all. What always holds: names that have been sorted
stay as they are, so that a walk may go through them while others are put; those that came later stand beside them, until they are more than
a share of them. Some names may be gone again, but never many.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from heapq import merge
from typing import Final

_FEW: Final = 16
"""Up to so many names stand beside the sorted ones, where each is put in its place."""

_SHIFT: Final = 3
"""So do as many as one for each 8 that are sorted. All are sorted anew when there are more: eight times a name, however many there are."""

_GONE_SHIFT: Final = 4
"""Names of rows that are gone are removed when there may be one for each 16 names."""


class PutNames:
    """The names, each collection's by its prefix."""

    def __init__(self) -> None:
        self.new: dict[bytes, list[bytes]] = {}
        """Those that have yet to be put in order, to which whoever puts a row adds its name."""
        self.gone: dict[bytes, int] = {}
        """How many rows were deleted since the names of those that are gone were last removed, counted by whoever deletes one."""
        self._sorted: dict[bytes, list[bytes]] = {}
        self._later: dict[bytes, list[bytes]] = {}

    def has(self, prefix: bytes) -> bool:
        """Whether a row of this collection was put or deleted."""
        return prefix in self.new or prefix in self._sorted or prefix in self.gone

    def between(
        self, rows: Mapping[bytes, bytes | None], prefix: bytes, start: bytes, end: bytes, *, backwards: bool = False
    ) -> Iterator[bytes]:
        """The names start <= name < end of one collection, in order or backwards, as of now. `rows` says which are gone."""
        names, later = self._settle(rows, prefix)
        places = range(bisect_left(names, start), bisect_left(names, end))
        among = later[bisect_left(later, start) : bisect_left(later, end)]
        if backwards:
            places = places[::-1]
            among.reverse()
        found = map(names.__getitem__, places)
        return merge(found, among, reverse=backwards) if among else found

    def _settle(self, rows: Mapping[bytes, bytes | None], prefix: bytes) -> tuple[list[bytes], list[bytes]]:
        """The names that were sorted, and those that came later, both in order."""
        names, later = self._sorted.get(prefix, []), self._later.get(prefix, [])
        if self.gone.get(prefix, 0) > max(_FEW, len(names) >> _GONE_SHIFT):
            names = [name for name in names if rows.get(name) is not None]
            later = [name for name in later if rows.get(name) is not None]
            self.gone[prefix] = 0
        new = self.new.pop(prefix, [])
        if len(later) + len(new) > max(_FEW, len(names) >> _SHIFT):
            names, later = list(dict.fromkeys(sorted(names + later + new))), []
        else:
            for name in new:
                at = bisect_left(later, name)
                if later[at : at + 1] != [name] and not _holds(names, name):
                    later.insert(at, name)
        self._sorted[prefix], self._later[prefix] = names, later
        return names, later


def _holds(names: list[bytes], name: bytes) -> bool:
    at = bisect_left(names, name)
    return at < len(names) and names[at] == name
