"""The requests of a connection are taken up in their order: which of them may be now, and who gets it.

A run of writes is issued together (runs.py). A read waits until the writes before it are answered, a write until the reads are, and
everything else until all is. What concerns a connection or the node is executed here and now; where that takes long, only so much of it in
one turn of the node.
"""

from __future__ import annotations

from collections.abc import Callable, Container

from raftkv.errors import RaftkvError
from raftkv.kv.command import Command, ConnectionCommand, Kind
from raftkv.kv.commands.table import SPECS, parse_request
from raftkv.kv.replies import CommandError, Failure, Reply
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.router.blocked_clients import blocking_in
from raftkv.router.commands.client import changes_replies, is_greeting
from raftkv.router.commands.dispatch import LocalCommands
from raftkv.router.commands.pubsub import PUBLISHING, PubSub, refusal_in_context
from raftkv.router.commands.transactions import NAMES as TRANSACTION_NAMES
from raftkv.router.commands.transactions import Transactions
from raftkv.router.connection import Connection
from raftkv.router.delayed_replies import DelayedReplies
from raftkv.router.interfaces import RouterSettings
from raftkv.router.issuer import Issuer
from raftkv.router.overload.control import REFUSED
from raftkv.router.overload.limits import SLOW_COMMANDS_PER_ITERATION
from raftkv.router.pipeline_batching import collect_run
from raftkv.router.version_gate import WAIT, VersionGate, refused_in_session

_CONNECTION, _WRITE = Kind.CONNECTION, Kind.WRITE  # members of an enum cost more to look up than names

REQUEST_FAILED = Failure(
    "ERR", "internal error while handling the request; the node has logged it and closes the connection"
)

_FAST = frozenset(spec.name for spec in SPECS.values() if spec.kind is _CONNECTION and "fast" in spec.flags)

_ARGUMENTS_PER_SLOW_COMMAND = 20
"""So many arguments more count as one more."""
_PATTERNS_PER_SLOW_COMMAND = 2_000
"""A message that is compared with so many patterns counts as one of them."""


class PipelineDispatcher:
    """Takes up requests, for all connections of a node.

    Args:
        settings: the bounds.
        issuing: gets reads and writes.
        desk: executes what concerns a connection or the node.
        channels: executes what concerns published messages.
        postponed: says when a request that was asked to wait may be answered.
        draw: draws a random number, for commands that need one.
        size_of: about how many bytes a read would answer at present.
        report: logs an unexpected exception.
        gate: holds back commands that the cluster's machine version does not know.
    """

    def __init__(
        self,
        settings: RouterSettings,
        issuer: Issuer,
        local_commands: LocalCommands,
        pubsub: PubSub,
        delayed: DelayedReplies,
        blocked: Container[Connection],
        draw: Callable[[], int],
        size_of: Callable[[Command], int],
        report: Callable[[Exception], None],
        gate: VersionGate,
    ) -> None:
        self._issuer = issuer
        self._local = local_commands
        self._pubsub = pubsub
        self._delayed = delayed
        self._blocked = blocked
        self._draw = draw
        self._size_of = size_of
        self._report = report
        self._gate = gate
        local = local_commands.names | PUBLISHING
        self.transactions = Transactions(
            settings, local, self._execute_local, issuer.write_transaction, issuer.read, draw, report
        )
        self.slow_commands = 0
        """How many have been executed in this turn; the router begins the next."""
        self.next_iteration: dict[Connection, bool] = {}
        """Whose next request has to wait for that, and who of them had something of this turn: the others come first in the next."""

    def dispatch(
        self,
        connection: Connection,
        requests: list[list[bytes]],
        sizes: list[int],
        position: int,
        deadline_ms: int,
        now_ms: int,
        refusal: Failure | None,
    ) -> int:
        """Take up requests from `position` on until one has to wait; its position is returned.

        With `refusal`, nothing is taken up but what concerns the connection or the node.
        """
        begin, end = position, len(requests)
        connection.run_conversions()
        transaction, version = connection.transaction, self._gate.version
        while position < end and not connection.closing and connection not in self._blocked:
            if self.slow_commands >= SLOW_COMMANDS_PER_ITERATION:
                self.next_iteration.setdefault(connection, position > begin)
                break
            failure = refusal
            if version < MACHINE_VERSION and refusal is None:
                failure = self._gate.check(connection, requests[position], now_ms)
                if failure is WAIT:
                    break
            if transaction.items is not None:
                if not self.transactions.dispatch_in_multi(
                    connection, requests[position], sizes[position], deadline_ms, failure
                ):
                    break
                position += 1
                continue
            if (
                connection.subscribed
                and connection.protocol == 2
                and self._refuse_subscriber(connection, requests[position], refusal)
            ):
                position += 1
                continue
            try:
                command = parse_request(requests[position], self._draw)
            except CommandError as error:
                connection.reply(self.transactions.refused(connection, requests[position], error))
                position += 1
                continue
            except Exception as error:
                if connection.idle:  # otherwise the replies to earlier requests are delivered first
                    connection.reply(self._close_after_bug(connection, error))
                    position += 1
                break
            if command.kind is _CONNECTION:
                if not self._dispatch_local(connection, command, deadline_ms, now_ms, refusal):
                    break
                position += 1
                continue
            if failure is not None:
                if refusal is not None or (substitute := refused_in_session(command, failure)) is None:
                    connection.reply(failure)
                    position += 1
                    continue
                command = substitute
            if not (connection.may_write if command.kind is _WRITE else connection.may_read):
                break
            if command.kind is _WRITE and (blocking := blocking_in(command)) is not None:
                self._issuer.block(connection, command, blocking, sizes[position], deadline_ms, now_ms)
                return position + 1
            if command.kind is _WRITE:
                commands = self._collect_run(connection, requests, position, command, version)
                self._issuer.write(connection, commands, sizes[position : position + len(commands)], deadline_ms)
            else:
                commands = (
                    [command] if command.slow else self._collect_run(connection, requests, position, command, version)
                )
                self._issuer.read(connection, commands, deadline_ms)
            position += len(commands)
        return position

    @staticmethod
    def _refuse_subscriber(connection: Connection, request: list[bytes], refusal: Failure | None) -> bool:
        """Answer a request that a subscribed RESP2 connection may not make; whether it was one."""
        failure = refusal if request is REFUSED else refusal_in_context(request)
        if failure is not None:
            connection.reply(failure)
        return failure is not None

    def _collect_run(
        self, connection: Connection, requests: list[list[bytes]], position: int, command: Command, version: int
    ) -> list[Command]:
        rewritten_bytes = connection.rewritten_bytes if connection.writes_out else 0
        window = connection.reply_window
        run, connection.rewritten_bytes = collect_run(
            requests, position, command, self._draw, self._size_of, window, rewritten_bytes, version
        )
        return run

    def _dispatch_local(
        self, connection: Connection, command: Command, deadline_ms: int, now_ms: int, refusal: Failure | None
    ) -> bool:
        """Execute a command that concerns the connection or the node, once everything before it has been answered. What changes how replies
        are written also waits until those before it have left; WAIT until what it waits for is there."""
        if not isinstance(command, ConnectionCommand):
            raise TypeError(f"{type(command).__name__} is not a command of a connection")
        if command.name in TRANSACTION_NAMES:
            return self.transactions.dispatch(connection, command, deadline_ms, refusal)
        if not connection.idle:
            return False
        if not connection.delivered and changes_replies(command):
            connection.awaits_delivery = True
            return False
        try:
            if not self._delayed.may_answer(connection, command, now_ms):
                connection.timed_out = (
                    False  # it waits because it was asked to: what is behind it has its time after that
                )
                if connection.ended:
                    self.end_waiting(connection)
                return False
            connection.reply(self._execute_local(connection, command))
        except CommandError as error:
            connection.reply(error.failure)
        return True

    @staticmethod
    def end_waiting(connection: Connection) -> None:
        """The client will ask nothing more, and waits for what may never come: he is taken for gone, as by Redis."""
        connection.closing = True
        connection.mark_dirty()

    def _execute_local(self, connection: Connection, command: ConnectionCommand) -> Reply:
        if not (command.name in _FAST or is_greeting(command)):
            self.slow_commands += 1 + len(command.args) // _ARGUMENTS_PER_SLOW_COMMAND
        try:
            if command.name in self._pubsub.names:
                self.slow_commands += self._pubsub.patterns // _PATTERNS_PER_SLOW_COMMAND
                return self._pubsub.execute(connection, command)
            return self._local.execute(connection, command)
        except (CommandError, RaftkvError, MemoryError, OSError):  # a reply, or a failure of the node itself
            raise
        except Exception as error:
            return self._close_after_bug(connection, error)

    def _close_after_bug(self, connection: Connection, error: Exception) -> Failure:
        """An unexpected exception in one request ends its connection, not the node. Returns the reply to that request."""
        self._report(error)
        connection.closing = True
        return REQUEST_FAILED
