"""Postpones the deadlines of writes while this node applies a very long entry, or the leader runs its scripts.

One command may take seconds to apply, and longer on a busy machine. The cluster is healthy meanwhile, so neither that
command nor the writes that wait for it should end as UNCERTAIN. A deadline moves by the duration of one entry at most.
"""

from typing import Final

LONG_ENTRY_MS: Final = 500
"""An entry that takes less time moves no deadline."""


class ApplyDelay:
    """Measures long entries. `timeout_ms` is the timeout of a request."""

    def __init__(self, timeout_ms: int) -> None:
        self._timeout_ms = timeout_ms
        self._index: int | None = None
        self._began_ms = 0
        self._delay_ms = 0
        self._ends_ms = 0
        """When every write that waited for the long entry has had its full timeout."""

    def tick(self, applied_index: int, now_ms: int, *, computing: bool) -> int:
        """Return the milliseconds by which deadlines are postponed now. `computing` says whether the entry after
        `applied_index` is being prepared or applied. The time between those two counts as well."""
        if now_ms >= self._ends_ms:
            self._delay_ms = 0
        if not computing:
            if not self._delay_ms:
                self._index = None
        elif applied_index != self._index:
            self._index, self._began_ms = applied_index, now_ms
        elif now_ms - self._began_ms >= LONG_ENTRY_MS:
            self._delay_ms = max(self._delay_ms, now_ms - self._began_ms)
            self._ends_ms = now_ms + self._timeout_ms
        return self._delay_ms
