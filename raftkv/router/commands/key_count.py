"""How many keys there are, for INFO keyspace: counted in another thread when somebody asks, and not again for a while.

A write does not look at what was there before it, so nobody keeps a running number, and to count is to visit every key. What always holds:
at most one count is under way, and at least `REST` times as long as the last one took passes before the next, so that they take no more
than one part in twenty of a core, however often INFO is asked for. With few keys that is a moment.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftkv.kv.commands.generic import DescribeKeys
from raftkv.kv.replies import Reply
from raftkv.router.interfaces import ReplicaInterface

REST: Final = 20
PATIENCE_MS: Final = 100
"""So long INFO waits for a count that it has begun. One that took longer the last time is not waited for."""

_SECTIONS: Final = frozenset((b"all", b"default", b"everything", b"keyspace"))


class KeyCount:
    """The newest count, if there is one.

    Args:
        replica: counts.
    """

    def __init__(self, replica: ReplicaInterface) -> None:
        self._replica = replica
        self.text: str | None = None
        """As in INFO; None when nothing is known, or there are no keys."""
        self.under_way = False
        self.over = False
        """Whether a count has ended that `look` has not noted."""
        self._began_ms = 0
        self._took_ms = 0
        self._next_ms: int | None = None

    def begin(self, sections: Sequence[bytes], now_ms: int) -> bool:
        """INFO is asked for these sections: count if that is due. Whether it is worth waiting for."""
        if sections and not _SECTIONS & {name.lower() for name in sections}:
            return False
        due = self._next_ms is None or now_ms >= self._next_ms
        if due and not self.under_way and self._replica.ready_to_serve:
            self.under_way = True
            self._began_ms = now_ms
            self._replica.read_in_background(DescribeKeys(), self._done)
        return self.under_way and not self.over and self._took_ms <= PATIENCE_MS

    def _done(self, reply: Reply) -> None:
        self.over = True
        match reply:
            case [int(keys), int(expiring), int(average_ms)]:
                self.text = f"keys={keys},expires={expiring},avg_ttl={average_ms}" if keys else None
            case _:
                pass  # the node could not count at present, and what was known stays

    def look(self, now_ms: int) -> bool:
        """Note when a count has ended; whether one has just now."""
        if not self.over:
            return False
        self.over = self.under_way = False
        self._took_ms = now_ms - self._began_ms
        self._next_ms = now_ms + REST * (self._took_ms + 1)
        return True
