"""A cache of the first and last row of sorted sets, which lets scans skip tombstones.

Popping repeatedly from one end leaves deleted rows there, and the store skips over each of them on every later seek. So
this cache remembers the first and last live row found, for each *area*: the member rows or the order rows of one set.

No live row lies outside the cached bounds. The cache only saves time and must never affect a result, because it differs
between replicas: a restarted one has an empty cache. Rows that the current entry has deleted are charged when a scan
skips them (`kv.limits.cost_limits`), so which of those are skipped must depend only on what this entry has found, never on
what was cached before.
"""

from collections.abc import Callable, Mapping
from typing import Final

from raftkv.kv.types.collection import PREFIX_BYTES, prefix_end

MAX_CACHED_AREAS: Final = 1024
"""How many areas stay cached between entries. The most recently changed are kept."""

_AREA_BYTES: Final = PREFIX_BYTES + 1

Bounds = tuple[bytes, bytes]
"""The first and the last row key that may exist, inclusive."""


class BoundsCache:
    """One entry's view of the cache, with its own updates.

    Args:
        before: the cache before the entry.
    """

    def __init__(self, before: dict[bytes, Bounds]) -> None:
        self._before = before
        self._now: dict[bytes, Bounds] = {}
        self._changes = 0

    def within(self, start: bytes, end: bytes) -> Bounds:
        """Narrow the range start <= row < end to the cached bounds."""
        known = self._find(start[:_AREA_BYTES])
        if known is None:
            return start, end
        first, last = known
        return max(start, first), min(end, last + b"\0")

    def added(self, row: bytes) -> Callable[[], None] | None:
        """Widen the bounds to include the new `row`. Return an undo function if anything changed."""
        self._changes += 1
        if not (self._now or self._before):
            return None
        known = self._find(row[:_AREA_BYTES])
        if known is None or known[0] <= row <= known[1]:
            return None
        return self._set(row[:_AREA_BYTES], (min(known[0], row), max(known[1], row)))

    def looking(self, start: bytes, end: bytes) -> int | None:
        """Return a token to pass to `found` for a scan of this range, or None if the range is not a whole area."""
        return self._changes if len(start) == _AREA_BYTES and end == prefix_end(start) else None

    def found(self, looking: int, area: bytes, row: bytes, *, backwards: bool) -> Callable[[], None] | None:
        """Record `row`, the first result of a scan of `area`, as a bound. Return an undo function if it
        was recorded."""
        if looking != self._changes:
            return None  # the scan may have missed rows added since it began
        first, last = self._find(area) or (area, prefix_end(area))
        return self._set(area, (first, row) if backwards else (row, last))

    @property
    def updates(self) -> dict[bytes, Bounds]:
        """The bounds that this entry has found or widened."""
        return self._now

    def take(self, updates: dict[bytes, Bounds], rows: Mapping[bytes, bytes | None]) -> None:
        """Take the `updates` of a replica that has executed this entry, and written `rows`.

        That replica may have cached other areas, so the bounds of this one are widened for its rows.
        """
        if self._before:
            for row, value in rows.items():
                if value is not None and row[:_AREA_BYTES] in self._before:
                    self.added(row)
        self._now.update(updates)

    def after(self) -> dict[bytes, Bounds]:
        """Return the cache to use once the entry has been written."""
        if not self._now:
            return self._before
        known = {area: bounds for area, bounds in self._before.items() if area not in self._now} | self._now
        for area in list(known)[:-MAX_CACHED_AREAS]:
            del known[area]
        return known

    def _find(self, area: bytes) -> Bounds | None:
        return self._now.get(area) or self._before.get(area)

    def _set(self, area: bytes, bounds: Bounds) -> Callable[[], None]:
        before = self._now.get(area)

        def undo() -> None:
            if before is None:
                self._now.pop(area, None)
            else:
                self._now[area] = before

        self._now[area] = bounds
        return undo
