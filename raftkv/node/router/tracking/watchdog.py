"""`Watchdog`: notices when keys may have changed although this node has applied no entry that says so.

A node that is cut off or lags still answers PING, so its clients would trust their caches for ever. The node therefore
needs regular proof that it is current: a read index that it has applied. Its clients' reads usually supply that.
"""

from typing import Final

from raftkv.kv.commands.generic import Exists
from raftkv.node.router.consistency import LINEARIZABLE
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.node.router.replicated.read_run import ReadRun
from raftkv.node.router.replicated.reads import ReadScheduler
from raftkv.node.router.replicated.targets import InternalReader

_CHECKS_PER_LIMIT: Final = 5


class Watchdog:
    """Bounds the staleness of caches by `limit_ms`, whatever the request timeout is."""

    def __init__(self, replica: ReplicaInterface, reads: ReadScheduler, limit_ms: int) -> None:
        self._replica = replica
        self._reads = reads
        self._limit_ms = limit_ms
        self._interval_ms = limit_ms // _CHECKS_PER_LIMIT
        self.max_delay_ms = limit_ms - self._interval_ms
        """How late an invalidation may be. One interval is left for the time between ticks, and for the delivery."""
        self._since_ms: int | None = None
        self._next_flush_ms = 0
        self._probe: ReadRun | None = None

    def pause(self) -> None:
        """Note that no client caches anything."""
        self._since_ms = None

    def must_flush(self, now_ms: int) -> bool:
        """Return whether all caches must be emptied now. That repeats while the cause lasts, as they may fill again."""
        if self._since_ms is None:
            self._since_ms = now_ms
        unconfirmed_ms = now_ms - max(self._since_ms, self._reads.confirmed_ms)
        if unconfirmed_ms >= self._interval_ms:
            self._request_read_index(now_ms)
        if now_ms < self._next_flush_ms or not (self._is_cut_off(unconfirmed_ms) or self._expiry_lags()):
            return False
        self._next_flush_ms = now_ms + self._interval_ms
        return True

    def _is_cut_off(self, unconfirmed_ms: int) -> bool:
        return unconfirmed_ms >= self.max_delay_ms or not self._replica.ready_to_serve

    def _expiry_lags(self) -> bool:
        """Return whether expired keys have long been waiting for the entry that deletes, and so invalidates, them."""
        machine = self._replica.machine
        return machine.has_overdue_rows(machine.clock_ms - self._interval_ms)

    def _request_read_index(self, now_ms: int) -> None:
        if self._replica.ready_to_serve and (self._probe is None or self._probe.finished):
            reader = InternalReader(LINEARIZABLE)
            self._probe = ReadRun(reader, 0, [Exists(())], now_ms + self._limit_ms, LINEARIZABLE)
            self._reads.add(self._probe, now_ms)
