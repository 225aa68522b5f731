"""The key count for INFO keyspace, computed on demand in another thread and then cached.

A write does not read the previous value, so there is no running count, and counting visits every key. At most one count
runs at a time, and the next waits `REST_FACTOR` times as long as the last took. So counting uses at most 5% of a core,
however often INFO is called.
"""

from collections.abc import Sequence
from typing import Final, cast

from raftkv.kv.commands.generic import DescribeKeys
from raftkv.kv.replies import Reply
from raftkv.node.router.interfaces import ReplicaInterface

REST_FACTOR: Final = 20
MAX_WAIT_MS: Final = 100
"""How long INFO waits for a count. It does not wait at all if the last count took longer."""

_SECTIONS: Final = frozenset((b"all", b"default", b"everything", b"keyspace"))


class KeyCount:
    """The latest key count.

    Args:
        replica: runs the count.
    """

    def __init__(self, replica: ReplicaInterface) -> None:
        self._replica = replica
        self.fields: dict[str, str] = {}
        """The fields of INFO keyspace: one for each database that had keys at the last count."""
        self.running = False
        self.done = False
        """Whether a count has finished since the last `poll`."""
        self._began_ms = 0
        self._took_ms = 0
        self._next_ms: int | None = None

    def begin(self, sections: Sequence[bytes], now_ms: int) -> bool:
        """Start a count if the INFO `sections` need one and it is due. Return whether INFO should wait for it."""
        if sections and not _SECTIONS & {name.lower() for name in sections}:
            return False
        due = self._next_ms is None or now_ms >= self._next_ms
        if due and not self.running and self._replica.ready_to_serve:
            self.running = True
            self._began_ms = now_ms
            self._replica.read_in_background(DescribeKeys(), self._done)
        return self.running and not self.done and self._took_ms <= MAX_WAIT_MS

    def _done(self, reply: Reply) -> None:
        self.done = True
        if isinstance(reply, list):  # otherwise the count failed, and the previous one stays
            self.fields = {
                f"db{number}": f"keys={keys},expires={expiring},avg_ttl={average_ms}"
                for number, keys, expiring, average_ms in cast("list[list[int]]", reply)
            }

    def poll(self, now_ms: int) -> bool:
        """Return whether a count has just finished, and if so schedule the next."""
        if not self.done:
            return False
        self.done = self.running = False
        self._took_ms = now_ms - self._began_ms
        self._next_ms = now_ms + REST_FACTOR * (self._took_ms + 1)
        return True
