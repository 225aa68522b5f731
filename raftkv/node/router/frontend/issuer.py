"""Issues dispatched commands: writes to the write session, reads to the read scheduler, and blocking commands to both.

The connection's consistency settings (consistency.py) decide how fresh a read is and when a write is acknowledged.
"""

from typing import Final

from raftkv.kv.acl.users import DEFAULT
from raftkv.kv.apply.deferral import is_unconditional
from raftkv.kv.command import Command, Kind
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.scripting import SCRIPT_MARKER
from raftkv.kv.commands.sessions import Once
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.replies import Failure
from raftkv.kv.scripts.interpreter import allowance_ms
from raftkv.kv.scripts.requests import for_user
from raftkv.node.router.backup.held_replies import HoldingConnection
from raftkv.node.router.connection import Connection
from raftkv.node.router.consistency import Ack
from raftkv.node.router.frontend.blocked_clients import QUEUE_ENTRY_BYTES, BlockedClients, Waiter, queue_entries
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.overload.control import OVERLOADED, OverloadControl
from raftkv.node.router.overload.quotas import describe_quota, within_quota
from raftkv.node.router.replicated.ack_levels import AckedByAll, AckedByLeader, ReplicationWaits
from raftkv.node.router.replicated.logged_reads import LoggedReads
from raftkv.node.router.replicated.read_execution import NO_LOCAL_READ
from raftkv.node.router.replicated.read_run import ReadRun
from raftkv.node.router.replicated.reads import ReadScheduler
from raftkv.node.router.replicated.session import WriteSession
from raftkv.node.router.write_run import ReplyTarget, WriteRun

_PROMPT_BYTES: Final = 9 << 20
_BYTES_PER_MS: Final = 4 << 10
"""A write of more than `_PROMPT_BYTES` gets more time to reach the other nodes: a second for each 4 MiB."""

_FEW_SCRIPTS_BYTES: Final = 1 << 10
"""A smaller transaction has too few scripts for their time allowance to matter."""


class Issuer:
    """Reserves reply slots for parsed commands and passes the commands on.

    Args:
        settings: the limits.
        overload: holds the memory budget.
        writes: takes the writes.
        reads: takes the reads.
        blocked: tracks the clients that are in a blocking command.
        replication_waits: holds replies under RAFTKV.ACK all.
    """

    def __init__(
        self,
        settings: RouterSettings,
        overload: OverloadControl,
        writes: WriteSession,
        reads: ReadScheduler,
        blocked: BlockedClients,
        replication_waits: ReplicationWaits,
    ) -> None:
        self._settings = settings
        self._overload = overload
        self._writes = writes
        self._reads = reads
        self._blocked = blocked
        self._replication_waits = replication_waits

    def may_overlap(self, connection: Connection) -> bool:
        """Return whether a request that is no write may be dispatched before the connection's writes are answered."""
        return connection.is_plain and not self._writes.is_congested

    def has_dropped_write(self, connection: Connection) -> bool:
        """Return whether admission control has dropped a write of `connection`. It then refuses all later ones."""
        return connection.id in self._overload.departures.dropped

    def write(self, connection: Connection, commands: list[Command], sizes: list[int], deadline_ms: int) -> None:
        """Issue consecutive writes of `sizes` bytes each."""
        limit = self._settings.max_entry_bytes
        if (largest := max(sizes)) <= limit:
            extra_ms = (largest - _PROMPT_BYTES) // _BYTES_PER_MS if largest > _PROMPT_BYTES else 0
            if largest > _FEW_SCRIPTS_BYTES:
                extra_ms += max(map(_script_allowance_ms, commands))
            deadline_ms += extra_ms
            if (user := connection.user) is not None and user != DEFAULT:
                commands = [for_user(command, user) for command in commands]
            ticket = connection.reserve(len(commands))
            if type(connection) is HoldingConnection:
                connection.writes_issued(ticket, commands)
            target = self._reply_target(connection, ticket, commands, deadline_ms)
            covered_until = connection.next_arrival_ticket if target is connection else 0
            connection.order.writes_issued(len(commands), sum(sizes), covered_until)
            sheddable = type(commands[-1]) is Once or type(target) is AckedByLeader
            returns = connection.reply_window.in_flight > 0
            run = WriteRun(target, ticket, len(commands), deadline_ms, connection.id, sheddable, returns, extra_ms)
            self._writes.add(connection.id, run, commands, sizes)
            return
        for command, size in zip(commands, sizes, strict=True):
            if size <= limit:
                self.write(connection, [command], [size], deadline_ms)
            else:
                connection.reply(_too_large(size, limit))

    def _reply_target(
        self, connection: Connection, ticket: int, commands: list[Command], deadline_ms: int
    ) -> ReplyTarget:
        """Return the connection, or a proxy that acknowledges the writes earlier or later, as RAFTKV.ACK asks."""
        ack, ms = connection.safety.ack, connection.safety.ms
        if ack is Ack.QUORUM:
            return connection
        if ack is Ack.ALL:
            timeout_ms = self._settings.timeout_ms
            wait_ms = min(ms or timeout_ms, timeout_ms)
            reads = frozenset([number for number, command in enumerate(commands, ticket) if command.kind is Kind.READ])
            return AckedByAll(
                self._replication_waits, connection, self._settings.started_ms(deadline_ms), wait_ms, reads
            )
        return AckedByLeader(connection) if all(map(is_unconditional, commands)) else connection

    def write_transaction(self, connection: Connection, command: Command, size: int, deadline_ms: int) -> None:
        """Issue a transaction. Its `size` is charged to the EXEC request until that is answered."""
        self._overload.charge_next(connection, size)
        connection.reply_window.add()
        self.write(connection, [command], [size], deadline_ms)

    def block(
        self, connection: Connection, request: Command, command: Blocking, size: int, deadline_ms: int, now_ms: int
    ) -> None:
        """Issue the blocking `command`. `request` is the command itself, or the RAFTKV.ONCE that wraps it."""
        limit = self._settings.max_entry_bytes
        if size > limit:
            connection.reply(_too_large(size, limit))
            return
        queue_bytes = QUEUE_ENTRY_BYTES * (queue_entries(command) + (request is not command))
        if not self._overload.has_capacity(0, queue_bytes, sheddable=request is not command):
            connection.reply(OVERLOADED)
            return
        # Half of the budget is reserved for requests that do not block.
        if not within_quota(size + queue_bytes, self._blocked.held_bytes, self._settings.max_bytes // 2):
            quota = describe_quota(self._settings.max_bytes // 2, "half of max_bytes_in_flight")
            connection.reply(Failure("OVERLOADED", f"the blocking command exceeds {quota}; block on fewer keys"))
            return
        self._overload.charge_next(connection, queue_bytes)
        if not command.shares:  # the reply of a read or a watch is not the only copy of anything
            connection.reply_window.add()
        connection.order.blocking_issued()
        ticket = connection.reserve(1)
        if type(connection) is HoldingConnection:
            connection.writes_issued(ticket, [request])
        waiter = self._blocked.begin(connection, ticket, request, command, size, size + queue_bytes, now_ms)
        self.attempt(waiter, deadline_ms)

    def attempt(self, waiter: Waiter, deadline_ms: int) -> None:
        """Make one attempt of a blocking command.

        An attempt that only reads bypasses the log if the client accepts a local read and has no earlier write in
        flight. No wake-up is lost, because no entry is applied between that read and the parking of the client.
        """
        read = waiter.command.as_read()
        if read is not None and waiter.once is None and waiter.connection.order.logged_out == 1:
            started_ms = self._settings.started_ms(deadline_ms)
            reply = self._reads.read_locally(waiter.connection, read, started_ms, any_age=waiter.command.any_replica)
            if reply is not NO_LOCAL_READ:
                waiter.writes_answered(waiter.ticket, [reply], 0)
                return
        run = WriteRun(waiter, waiter.ticket, 1, deadline_ms, sheddable=waiter.once is not None)
        run.returns_values = waiter.command.returns_values
        self._writes.add(waiter.connection.id, run, [waiter.attempt()], [waiter.size])

    def log_reads(
        self, connection: Connection, reads: list[Command], logged: list[Command], sizes: list[int], deadline_ms: int
    ) -> None:
        """Issue consecutive `reads` of `sizes` bytes each among the writes, in the form `logged`."""
        connection.order.reads_logged(len(reads), sum(sizes))
        ticket = connection.reserve(len(reads))
        run = WriteRun(LoggedReads(connection, ticket, reads), ticket, len(reads), deadline_ms)
        self._writes.add(connection.id, run, logged, sizes)

    def read(self, connection: Connection, commands: list[Command], deadline_ms: int) -> None:
        """Issue consecutive reads."""
        count = len(commands)
        ticket = connection.reserve(count)
        covered = connection.order.covers(ticket, count)
        connection.order.reads_issued(count)
        previous = self._reads.latest.get(connection)
        if previous is not None and previous.finished:
            previous = None
        reads = ReadRun(connection, ticket, commands, deadline_ms, connection.freshness, previous, covered=covered)
        self._reads.latest[connection] = reads
        self._reads.add(reads, self._settings.started_ms(deadline_ms))


def _script_allowance_ms(command: Command) -> int:
    """Return how much longer than one script the scripts in `command` may run, which its deadline must allow for."""
    inner = command.commands if isinstance(command, Transaction) else command.command if type(command) is Once else b""
    return allowance_ms(inner.count(SCRIPT_MARKER))


def _too_large(size: int, limit: int) -> Failure:
    return Failure("ERR", f"the command has {size} bytes; max_entry_bytes is {limit}")
