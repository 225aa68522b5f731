"""A sorted index of the element rows that a batch has written, so that a range scan can merge them with the stored
rows.

A batch may write a million rows and start as many scans, so a scan must not copy or re-sort the whole index. Each
collection has a large sorted list that is never modified in place, so a scan can iterate over it while rows are added,
and a small sorted list of recent keys. The small list is merged into a new large one when it outgrows a fraction of it.
Both may contain a bounded share of keys whose rows have since been deleted.
"""

from bisect import bisect_left
from collections.abc import Iterator, Mapping
from heapq import merge
from typing import Final

from raftkv.kv.algorithms.sorting import sorted_in_runs

_FEW: Final = 16
"""The list of recent keys may always hold this many."""

_SHIFT: Final = 3
"""It may also hold 1/8 as many as the large list. Beyond that both are re-sorted, which amortizes to about 8 sorts per
key."""

_PRUNE_SHIFT: Final = 4
"""Keys of deleted rows are pruned when they may make up 1/16 of the index."""


class PendingKeys:
    """The row keys that a batch has written, by collection prefix."""

    def __init__(self) -> None:
        self.new: dict[bytes, list[bytes]] = {}
        """Keys not yet sorted. The caller appends the key of each row that it writes."""
        self.gone: dict[bytes, int] = {}
        """The number of rows deleted since the last pruning. The caller increments it."""
        self._sorted: dict[bytes, list[bytes]] = {}
        self._later: dict[bytes, list[bytes]] = {}

    def has(self, prefix: bytes) -> bool:
        """Return whether the batch has written or deleted a row of this collection."""
        return prefix in self.new or prefix in self._sorted or prefix in self.gone

    def between(
        self, rows: Mapping[bytes, bytes | None], prefix: bytes, start: bytes, end: bytes, *, backwards: bool = False
    ) -> Iterator[bytes]:
        """Iterate over the current keys start <= key < end of one collection, ascending or descending. `rows` shows
        which are deleted."""
        names, later = self._settle(rows, prefix)
        places = range(bisect_left(names, start), bisect_left(names, end))
        among = later[bisect_left(later, start) : bisect_left(later, end)]
        if backwards:
            places = places[::-1]
            among.reverse()
        if not places:
            return iter(among)
        found = map(names.__getitem__, places)
        return merge(found, among, reverse=backwards) if among else found

    def _settle(self, rows: Mapping[bytes, bytes | None], prefix: bytes) -> tuple[list[bytes], list[bytes]]:
        """Sort in the new keys, and return the large list and the list of recent keys."""
        names, later = self._sorted.get(prefix, []), self._later.get(prefix, [])
        if self.gone.get(prefix, 0) > max(_FEW, len(names) >> _PRUNE_SHIFT):
            names = [name for name in names if rows.get(name) is not None]
            later = [name for name in later if rows.get(name) is not None]
            self.gone[prefix] = 0
        new = self.new.pop(prefix, [])
        if len(later) + len(new) > max(_FEW, len(names) >> _SHIFT):
            names, later = list(dict.fromkeys(sorted_in_runs(names + later + new))), []
        else:
            for name in new:
                at = bisect_left(later, name)
                if later[at : at + 1] != [name] and not _contains(names, name):
                    later.insert(at, name)
        self._sorted[prefix], self._later[prefix] = names, later
        return names, later


def _contains(names: list[bytes], name: bytes) -> bool:
    at = bisect_left(names, name)
    return at < len(names) and names[at] == name
