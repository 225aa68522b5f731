"""Decides when a *local command* is executed: one that the node answers by itself, such as PING, MULTI or SUBSCRIBE.

A local command waits until all earlier requests of its connection are answered. One that changes how replies are
encoded also waits until they are delivered, and a delayed command such as WAIT until its condition holds. Slow ones are
charged to the loop iteration's budget. The handlers are in commands/ and in the features.

PING, ECHO and SELECT are executed at once, and only their replies wait, so the writes around them share a round.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from raftkv.errors import RaftkvError
from raftkv.kv.command import Command, ConnectionCommand, Kind, UserChange
from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import CommandError, Failure, Reply
from raftkv.router.connection import Connection, PendingRequests
from raftkv.router.frontend.commands.backup import execute_after_read, waits_for_read
from raftkv.router.frontend.commands.client import changes_replies, is_caching, is_connection_setup
from raftkv.router.frontend.commands.context import CommandContext
from raftkv.router.frontend.commands.dispatch import LocalCommands
from raftkv.router.frontend.issuer import Issuer
from raftkv.router.frontend.publish_barrier import PublishBarrier
from raftkv.router.frontend.transaction_quota import TransactionQuota
from raftkv.router.frontend.transactions import NAMES as TRANSACTION_NAMES
from raftkv.router.frontend.transactions import Transactions
from raftkv.router.interfaces import RouterSettings
from raftkv.router.overload.loop_budget import LoopBudget
from raftkv.router.pubsub.feature import PUBLISHING, SUBSCRIBING

REQUEST_FAILED: Final = Failure(
    "ERR", "internal error while handling the request; the node has logged it and closes the connection"
)

INDEPENDENT: Final = frozenset(("echo", "ping", "select"))
"""These neither depend on the connection's reads and writes in flight nor affect them."""

_FAST: Final = frozenset(spec.name for spec in SPECS.values() if spec.kind is Kind.CONNECTION and "fast" in spec.flags)

_ARGUMENTS_PER_SLOW_COMMAND: Final = 20
"""A slow command counts once more for each 20 arguments."""
_PATTERNS_PER_SLOW_COMMAND: Final = 2_000
"""A pub/sub command counts as one slow command for each 2,000 subscribed patterns."""


class LocalDispatcher:
    """Dispatches the local commands of all connections of a node.

    Args:
        settings: the limits.
        context: the parts that local commands use.
        issuer: takes the reads and writes that some local commands need.
        barrier: orders published messages after acknowledged writes.
        quota: limits the memory of transactions.
        budget: is charged for slow commands.
        draw: returns a random number, for commands that need one.
    """

    def __init__(
        self,
        settings: RouterSettings,
        context: CommandContext,
        issuer: Issuer,
        barrier: PublishBarrier,
        quota: TransactionQuota,
        budget: LoopBudget,
        draw: Callable[[], int],
    ) -> None:
        self._replica = context.replica
        self._pubsub = context.pubsub
        self._users = context.users
        self.tracking = context.tracking
        self._delayed = context.delayed
        self._sentinel = context.sentinel
        self._issuer = issuer
        self.barrier = barrier
        self._budget = budget
        self.commands = LocalCommands(context)
        names = self.commands.names | PUBLISHING
        self.transactions = Transactions(
            settings,
            quota,
            names,
            self._execute,
            issuer.write_transaction,
            issuer.read,
            barrier.passes,
            budget,
            draw,
            self._report,
        )
        self.transactions.machine_version = lambda: context.replica.machine.machine_version

    def dispatch(
        self, connection: Connection, command: Command, pending: PendingRequests, refusal: Failure | None, now_ms: int
    ) -> bool:
        """Dispatch a local command, or return False if it must wait. `refusal` fails those that read or write."""
        if not isinstance(command, ConnectionCommand):
            raise TypeError(f"{type(command).__name__} is not a local command")
        if pending.too_new is not None and command.name in PUBLISHING:  # an older peer would refuse its size
            connection.reply(pending.too_new)
            return True
        deadline_ms, refusal = pending.deadline_ms, refusal or pending.too_new
        if command.name in TRANSACTION_NAMES:
            return self.transactions.dispatch(connection, command, deadline_ms, refusal)
        if command.name in INDEPENDENT and not connection.order.idle and self._issuer.may_overlap(connection):
            return self._answer(connection, command, refusal, now_ms)
        if connection.tracks and is_caching(command):  # it precedes each cache miss, and concerns only the next request
            return self._answer(connection, command, refusal, now_ms)
        # Subscriptions take effect at once, because clients publish without waiting for the confirmations.
        if not (connection.order.idle or (command.name in SUBSCRIBING and connection.order.only_confirms)):
            return False
        if command.name in PUBLISHING and refusal is None and not self.barrier.passes(connection, deadline_ms):
            return False
        if type(command) is UserChange:
            self._users.change(connection, command, deadline_ms, refusal)
        elif not (waits_for_read(command) or self._would_overtake(connection, command)):
            return self._answer(connection, command, refusal, now_ms)
        elif refusal is not None:
            connection.reply(refusal)
        else:
            execute_after_read(self._issuer, connection, partial(self._execute, connection, command), deadline_ms)
        return True

    def _would_overtake(self, connection: Connection, command: ConnectionCommand) -> bool:
        """Return whether `command` publishes before a write is applied that RAFTKV.ACK leader has acknowledged."""
        return command.name in PUBLISHING and connection.logged_index > self._replica.applied_index

    def _answer(self, connection: Connection, command: ConnectionCommand, refusal: Failure | None, now_ms: int) -> bool:
        """Execute a command that needs nothing from the log or the state, or return False if it must wait."""
        if not connection.delivered and changes_replies(command):
            connection.order.delivery_needed()
            return False
        if command.name == "sentinel" and refusal is None and self._sentinel.must_wait(connection, now_ms):
            return False
        try:
            if not self._delayed.may_answer(connection, command, now_ms):
                connection.order.end_cover()
                connection.timed_out = False  # The client asked to wait, so later requests get their full timeout.
                if connection.ended:  # it might wait forever, so it is closed, as in Redis
                    connection.close_soon()
                return False
            reply = self._execute(connection, command)
            if command.name in SUBSCRIBING:
                self._pubsub.confirm(connection, reply, now_ms)
            else:
                connection.reply(reply)
        except CommandError as error:
            connection.reply(error.failure)
        return True

    def _execute(self, connection: Connection, command: ConnectionCommand) -> Reply:
        if not (command.name in INDEPENDENT or is_caching(command)):
            connection.order.end_cover()
        if not (command.name in _FAST or is_connection_setup(command) or is_caching(command)):
            self._budget.left -= 1 + len(command.args) // _ARGUMENTS_PER_SLOW_COMMAND
        try:
            if command.name in self._pubsub.names:
                self._budget.left -= self._pubsub.all_patterns // _PATTERNS_PER_SLOW_COMMAND
                return self._pubsub.execute(connection, command)
            return self._users.execute_audited(connection, command, self.commands.execute)
        except (CommandError, RaftkvError, MemoryError, OSError):  # an error reply, or a failure of the node itself
            raise
        except Exception as error:
            return self._close_after_bug(connection, error)

    def parser_failed(self, connection: Connection, error: Exception) -> bool:
        """Answer a request whose parser has a bug, or return False while earlier requests are unanswered."""
        if connection.order.idle:
            connection.reply(self._close_after_bug(connection, error))
            return True
        return False

    def _close_after_bug(self, connection: Connection, error: Exception) -> Failure:
        """Log an unexpected exception, close its connection instead of stopping the node, and return the reply."""
        self._report(error)
        connection.closing = True
        return REQUEST_FAILED

    def _report(self, error: Exception) -> None:
        """Have the replica log an unexpected exception from a request."""
        self._replica.machine.faults.append(error)
