"""Distinguishes a store whose data has reached its quota from one that is full of garbage.

Only a compaction of everything shows how much is live. One is due shortly before the store reaches its quota. Unless
the last one found the quota nearly used, the store may exceed it by some *slack* while the next one runs.
"""

from typing import Final

COMPACT_AT: Final = 0.95
NEARLY_USED: Final = 0.9
_LEAST_GAIN: Final = 0.03
"""These are fractions of the quota. A compaction that cannot free the last one is not worth its cost."""

_MIN_SLACK_BYTES: Final = 64 << 20
"""What the memtables and the write-back cache can hold, however little data there is."""


class LiveSize:
    """What is known of the live data in a store that has `size_bytes` when it is opened."""

    def __init__(self, quota_bytes: int, size_bytes: int) -> None:
        self._quota_bytes = quota_bytes
        self._live_bytes = size_bytes if size_bytes >= quota_bytes else 0  # a restart must not grant new slack
        self.written_bytes = size_bytes
        """What was written since the last compaction of everything began."""
        self.deleted_bytes = 0.0
        """What was deleted during the last compaction and the pause after it."""

    @property
    def has_large_deletion(self) -> bool:
        """Whether enough was deleted to be worth another compaction at once."""
        return self.deleted_bytes >= _LEAST_GAIN * self._quota_bytes

    @property
    def slack_bytes(self) -> int:
        """By how much the store may exceed its quota."""
        if self._live_bytes >= NEARLY_USED * self._quota_bytes:
            return 0
        return max(self._quota_bytes // 2, _MIN_SLACK_BYTES)

    def needs_compaction(self, size_bytes: int) -> bool:
        """Note the store's size, and return whether everything should be compacted now."""
        self._live_bytes = min(self._live_bytes, size_bytes)
        gain = min(self.written_bytes, size_bytes - self._live_bytes)
        return size_bytes >= COMPACT_AT * self._quota_bytes and gain >= _LEAST_GAIN * self._quota_bytes

    def compacted(self, file_bytes: int, last_level_bytes: int) -> None:
        """Record the sizes after a compaction. Writes during it may have made garbage, but not in the last level."""
        self._live_bytes = max(file_bytes - self.written_bytes, last_level_bytes)
