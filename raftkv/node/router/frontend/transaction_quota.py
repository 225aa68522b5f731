"""Limits the memory of open transactions, by making them wait for each other.

A transaction grows freely within its quota (overload/quotas.py). Beyond that it waits for the overdraft
(overload/waiting_queue.py), which passes on when its EXEC has been answered, or its client is idle.

A transaction is refused only if it exceeds its quota beside those of idle clients, which waiting cannot cure.
"""

from collections.abc import Callable, Mapping
from typing import Final

from raftkv.kv.replies import Failure
from raftkv.node.router.connection import Connection
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.overload.limits import IDLE_MS
from raftkv.node.router.overload.quotas import describe_quota, guaranteed_quota, within_quota
from raftkv.node.router.overload.waiting_queue import WaitingQueue
from raftkv.node.router.transaction_state import TransactionTotals

WAIT: Final = Failure("ERR", "the transaction must wait")
"""A sentinel that `check` returns. It is never sent to a client."""

_QUEUED_PER_IN_FLIGHT: Final = 3
"""A node may queue this many times as many commands as it may have in flight, so that the longest transaction fits."""


class TransactionQuota:
    """The memory of the transactions of one node.

    Args:
        settings: the limits.
        connections: all connections, by id.
        is_full: whether the requests in flight, which a transaction joins at EXEC, have used up their memory.
    """

    def __init__(
        self, settings: RouterSettings, connections: Mapping[int, Connection], is_full: Callable[[], bool]
    ) -> None:
        self.totals = TransactionTotals()
        self._connections = connections
        self._is_full = is_full
        self._max_bytes = settings.max_bytes
        self._max_commands = _QUEUED_PER_IN_FLIGHT * settings.max_commands
        self._small_bytes = max(guaranteed_quota(settings.max_bytes), settings.large_write_cost)
        quota = describe_quota(settings.max_bytes, f"max_bytes_in_flight, or {self._max_commands} commands")
        self._over_quota = Failure("OVERLOADED", f"the transaction exceeds {quota}; it was not executed")
        self._queue: WaitingQueue[Connection, int] = WaitingQueue()
        """The connections that have exceeded their quota, with the epoch of that transaction."""
        self._idle: tuple[int, int] | None = None  # counted at most once per tick, because that visits every connection
        self._outage: Failure | None = None

    def check(self, connection: Connection, commands: int, size: int) -> Failure | None:
        """Return None if the connection's transaction may grow by `commands` and `size` bytes, else `WAIT` or an error."""
        transaction, totals = connection.transaction, self.totals
        queued, held = len(transaction.items or ()), transaction.held_bytes
        commands, size = commands + queued, size + held
        fits = self._fits(commands, size, totals.commands - queued, totals.held_bytes - held)
        if fits and (size <= self._small_bytes or not self._is_full()):
            if self._queue.clients and not connection.has_overdraft:
                self._leave(connection)
            return None
        if self._is_idle(connection):  # it must not be counted against itself
            self._idle = None
        transaction.active_ms = totals.now_ms
        if not self._fits(commands, size, *self._held_by_idle()):
            return self._over_quota
        if self._queue.clients.get(connection) != transaction.epoch:
            self._leave(connection)
            self._queue.clients[connection] = transaction.epoch
        self._queue.grant()
        if self._queue.overdraft is connection:
            connection.has_overdraft = True
            return None
        return self._outage or WAIT

    def executing(self, connection: Connection) -> None:
        """Note that the connection's next request is an EXEC that is being issued."""
        if connection.has_overdraft:
            ticket = connection.next_ticket
            self._queue.leave(connection, lambda: not (connection.closed or connection.has_delivered(ticket)))
            connection.has_overdraft = False

    def tick(self, now_ms: int, outage: Failure | None) -> None:
        """Pass the overdraft on, and let the waiting transactions try again. With an `outage`, they get that error."""
        self.totals.now_ms, self._idle, self._outage = now_ms, None, outage
        for connection, epoch in tuple(self._queue.clients.items()):
            if connection.transaction.epoch != epoch or connection.transaction.aborted or self._is_idle(connection):
                self._leave(connection)
            elif connection.backlog:
                connection.mark_dirty()

    def _leave(self, connection: Connection) -> None:
        self._queue.leave(connection)
        connection.has_overdraft = False

    def _fits(self, commands: int, size: int, others_commands: int, others_size: int) -> bool:
        if not within_quota(commands, others_commands, self._max_commands):
            return False
        return within_quota(size, others_size, self._max_bytes)

    def _is_idle(self, connection: Connection) -> bool:
        in_multi = connection.transaction.items is not None
        waits = connection.backlog and not connection.output_full and (in_multi or connection.order.idle)
        return not waits and self.totals.now_ms - connection.transaction.active_ms >= IDLE_MS

    def _held_by_idle(self) -> tuple[int, int]:
        """Return the commands and the bytes in the transactions of idle clients."""
        if self._idle is None:
            idle = [one.transaction for one in self._connections.values() if self._is_idle(one)]
            self._idle = sum(len(one.items or ()) for one in idle), sum(one.held_bytes for one in idle)
        return self._idle
