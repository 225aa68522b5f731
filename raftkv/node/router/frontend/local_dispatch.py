"""Executes *local commands*: those that the node answers by itself, such as PING, INFO or SUBSCRIBE.

routes.py decides when. Slow commands are charged to the loop iteration's budget. The handlers are in commands/ and in
the features.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from raftkv.errors import RaftkvError
from raftkv.kv.command import ConnectionCommand, Kind
from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import CommandError, Failure, Reply
from raftkv.node.router.connection import Connection
from raftkv.node.router.frontend.commands.backup import BACKUP, execute_after_read
from raftkv.node.router.frontend.commands.client import is_caching, is_connection_setup
from raftkv.node.router.frontend.commands.context import CommandContext
from raftkv.node.router.frontend.commands.dispatch import LocalCommands
from raftkv.node.router.frontend.issuer import Issuer
from raftkv.node.router.frontend.transaction_quota import TransactionQuota
from raftkv.node.router.frontend.transactions import Transactions
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.overload.limits import SHORT_BYTES
from raftkv.node.router.overload.loop_budget import LoopBudget
from raftkv.node.router.overload.reply_budget import ReplyBudget, is_longer
from raftkv.node.router.pubsub.feature import PUBLISHING, SUBSCRIBING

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
        quota: limits the memory of transactions.
        budget: is charged for slow commands.
        reply_budget: is charged for their replies in a transaction.
        draw: returns a random number, for commands that need one.
    """

    def __init__(
        self,
        settings: RouterSettings,
        context: CommandContext,
        issuer: Issuer,
        quota: TransactionQuota,
        budget: LoopBudget,
        reply_budget: ReplyBudget,
        draw: Callable[[], int],
    ) -> None:
        self._replica = context.replica
        self._pubsub = context.pubsub
        self.users = context.users
        self.tracking = context.tracking
        self._issuer = issuer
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
            budget,
            reply_budget,
            draw,
            self._report,
            context.statistics,
        )

    def answer(self, connection: Connection, command: ConnectionCommand, now_ms: int, *, short_only: bool) -> bool:
        """Execute a command that needs nothing from the log or the state, and return whether it was answered.

        With `short_only`, a long reply is discarded, and the command must be executed again. The local commands with
        long replies have no effect, except for turning the page of a backup.
        """
        if short_only and command.name == BACKUP:
            return False
        try:
            reply = self._execute(connection, command)
            if command.name in SUBSCRIBING:
                self._pubsub.confirm(connection, reply, now_ms)
            elif short_only and is_longer(reply, SHORT_BYTES):
                return False
            else:
                connection.reply(reply)
        except CommandError as error:
            connection.reply(error.failure)
        return True

    def answer_after_read(self, connection: Connection, command: ConnectionCommand, deadline_ms: int) -> None:
        """Execute a command once the state is current."""
        execute_after_read(self._issuer, connection, partial(self._execute, connection, command), deadline_ms)

    def _execute(self, connection: Connection, command: ConnectionCommand) -> Reply:
        if not (command.name in INDEPENDENT or is_caching(command)):
            connection.order.end_cover()
        if not (command.name in _FAST or is_connection_setup(command) or is_caching(command)):
            self._budget.left -= 1 + len(command.args) // _ARGUMENTS_PER_SLOW_COMMAND
        try:
            if command.name in self._pubsub.names:
                self._budget.left -= self._pubsub.all_patterns // _PATTERNS_PER_SLOW_COMMAND
                return self._pubsub.execute(connection, command)
            return self.users.execute_audited(connection, command, self.commands.execute)
        except CommandError, RaftkvError, MemoryError, OSError:  # an error reply, or a failure of the node itself
            raise
        except Exception as error:
            return self._close_after_bug(connection, error)

    def parser_failed(self, connection: Connection, error: Exception) -> None:
        """Answer a request whose parser has a bug."""
        connection.reply(self._close_after_bug(connection, error))

    def _close_after_bug(self, connection: Connection, error: Exception) -> Failure:
        """Log an unexpected exception, close its connection instead of stopping the node, and return the reply."""
        self._report(error)
        connection.closing = True
        return REQUEST_FAILED

    def _report(self, error: Exception) -> None:
        """Have the replica log an unexpected exception from a request."""
        self._replica.machine.faults.append(error)
