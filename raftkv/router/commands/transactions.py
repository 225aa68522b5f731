"""MULTI, EXEC, DISCARD, WATCH, UNWATCH: what a connection has watched and queued, and how it becomes one write.

What always holds:

- Between MULTI and EXEC nothing is executed. EXEC is a write of its connection like any other: in its order, with its deadline, once.
- If a request after MULTI was refused for whatever reason, also because this node is overloaded, nothing of the transaction is done.
- After a WATCH that was refused, EXEC does nothing and says so, where Redis would watch nothing: a client that did not look at the refusal
  would overwrite what others have written. Who has let go of his transaction says UNWATCH.
- What is queued and watched is bounded for all clients together, of which none may take more than he leaves (`shares`), and for each
  connection by the largest entry.

A command that concerns the connection or the node is executed here when the transaction has been, and answered in its place. Those that
would change how the replies before them are to be read are refused when they are queued.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, cast

from raftkv.codec.resp import SKIPPED
from raftkv.kv.command import Command, ConnectionCommand, Kind, Read, Spec, Write
from raftkv.kv.commands.table import encode_commands, parse_as, spec_of
from raftkv.kv.commands.transactions import Revisions, Transaction
from raftkv.kv.replies import NO_ARRAY, OK, CommandError, Failure, Reply, Simple
from raftkv.router.commands.pubsub import PUBLISHING
from raftkv.router.connection import Connection
from raftkv.router.interfaces import RouterSettings
from raftkv.router.overload.admission_queue import WRITE_SHED
from raftkv.router.overload.limits import ARGUMENT_BYTES
from raftkv.router.overload.quotas import within_quota
from raftkv.router.transaction_state import ITEM_BYTES, WATCH_BYTES, ClientTransaction, Item, TransactionTotals
from raftkv.router.writes.ack_levels import UNDER_REPLICATED
from raftkv.router.writes.proposer import OVERHEAD_BYTES

NAMES: Final = frozenset(("discard", "exec", "multi", "unwatch", "watch"))
"""The commands that are known here."""

QUEUED: Final = Simple("QUEUED")
ABORTED: Final = Failure("EXECABORT", "Transaction discarded because of previous errors.")
UNWATCHED: Final = Failure(
    "EXECABORT", "Transaction discarded because a WATCH before it was refused; nothing of it is done."
)
NOT_INSIDE: Final = Failure("ERR", "Command not allowed inside a transaction")

_NESTED: Final = Failure("ERR", "MULTI calls can not be nested")
_PARSER_FAILED: Final = Failure("ERR", "internal error while parsing the request; the node has logged it")
_WATCH_INSIDE: Final = Failure("ERR", "WATCH inside MULTI is not allowed")
_IMMEDIATE: Final = frozenset(("quit", "reset"))
"""Commands that are executed also between MULTI and EXEC."""
_FORBIDDEN_LOCAL: Final = frozenset(("hello", "monitor", "raftkv.ack", "raftkv.change", "raftkv.transfer"))
"""Commands that change how the replies before or behind them are to be read (as CLIENT REPLY does, which is told by its arguments), how
safe the writes behind them are to be, or who leads while the transaction is under way."""
_OTHER_SETS: Final = 2
"""Most commands take as long as so many SETs of short values, or some more. What follows from what there is already is bounded by the
budget of an entry (`kv.cost_limits`)."""
_LOCAL_COMMANDS: Final = 20
"""How many commands of a transaction may concern the connection or the node: they are all executed in one turn of the event loop."""


class Transactions:
    """Takes up these commands, and every request between MULTI and EXEC.

    Args:
        settings: the bounds.
        local: the names of the commands that `execute_local` executes.
        attend: executes a command that concerns the connection or the node.
        write: takes up a write of a connection, of so many bytes, with a deadline.
        read: takes up reads of a connection, with a deadline.
        draw: draws a random number of 63 bits, for a command that needs one.
        report: logs an unexpected exception.
    """

    def __init__(
        self,
        settings: RouterSettings,
        local: frozenset[str],
        execute_local: Callable[[Connection, ConnectionCommand], Reply],
        write: Callable[[Connection, Command, int, int], None],
        read: Callable[[Connection, list[Command], int], None],
        draw: Callable[[], int],
        report: Callable[[Exception], None],
    ) -> None:
        self.totals = TransactionTotals()
        self._settings = settings
        self._allowed_local = (local | {"unwatch"}) - _FORBIDDEN_LOCAL
        self._execute_local = execute_local
        self._write = write
        self._read = read
        self._draw = draw
        self._report = report
        limit = settings.max_entry_bytes
        self._too_large = Failure(
            "ERR", f"the transaction has more than {limit} bytes, which is max_entry_bytes; nothing of it is done"
        )
        limits = f"{settings.transaction_sets} SETs or {settings.transaction_sets // _OTHER_SETS} other commands"
        self._too_long = Failure(
            "ERR", f"the transaction takes longer than {limits}, which is the most; nothing of it is done"
        )
        self._too_many_local = Failure(
            "ERR",
            f"the transaction has more than {_LOCAL_COMMANDS} commands like PING and INFO, which is the most; nothing of it is done",
        )
        self._over_quota = Failure(
            "OVERLOADED", "the transaction exceeds the per-client memory quota; it was not executed"
        )

    def open(self) -> ClientTransaction:
        """For a new connection."""
        return ClientTransaction(self.totals)

    # Outside of MULTI.

    def dispatch(
        self, connection: Connection, command: ConnectionCommand, deadline_ms: int, refusal: Failure | None
    ) -> bool:
        """Take up one of the commands of this module outside of MULTI; False when it has to wait. With `refusal` nothing is asked."""
        transaction = connection.transaction
        match command.name:
            case "multi":
                transaction.begin()
                connection.reply(OK)
            case "unwatch":
                transaction.abandon()
                connection.reply(OK)
            case "watch":
                return self._watch(connection, command.args, deadline_ms, refusal)
            case name:
                connection.reply(Failure("ERR", f"{name.upper()} without MULTI"))
        return True

    def _watch(
        self, connection: Connection, keys: tuple[bytes, ...], deadline_ms: int, refusal: Failure | None
    ) -> bool:
        transaction = connection.transaction
        size = sum(len(key) + ITEM_BYTES for key in keys)
        if refusal is None and transaction.size + size > self._settings.max_entry_bytes:
            refusal = self._too_large
        if refusal is None and not self._within_quota(transaction, 0, sum(map(len, keys)) + WATCH_BYTES * len(keys)):
            refusal = self._over_quota
        if refusal is not None:
            transaction.watch_lost = True
            connection.reply(refusal)
            return True
        if not connection.may_read:
            return False
        epoch = transaction.epoch

        def remember(reply: Reply) -> Reply:
            current = transaction.epoch == epoch
            if isinstance(reply, list) and len(reply) == len(keys):
                if current:
                    transaction.watch(dict(zip(keys, cast("list[int]", reply), strict=True)))
                return OK
            transaction.watch_lost = transaction.watch_lost or current
            return reply

        connection.convert_next(remember)
        self._read(connection, [Revisions(keys)], deadline_ms)
        return True

    @staticmethod
    def refused(connection: Connection, args: Sequence[bytes], error: CommandError) -> Failure:
        """The reply to a request that is no command, or has wrong arguments, or was skipped. Such an EXEC is the end of everything, as in
        Redis."""
        if args is SKIPPED:
            return WRITE_SHED
        if args[0].lower() == b"exec":
            connection.transaction.abandon()
            return Failure("EXECABORT", f"Transaction discarded because of: {error.failure.message}")
        return error.failure

    # Between MULTI and EXEC.

    def dispatch_in_multi(
        self, connection: Connection, args: Sequence[bytes], size: int, deadline_ms: int, refusal: Failure | None
    ) -> bool:
        """Take up a request of `size` bytes; False when it has to wait. With `refusal` nothing of the transaction will be done."""
        transaction = connection.transaction
        try:
            spec = spec_of(args)
        except CommandError as error:
            transaction.abort()
            connection.reply(self.refused(connection, args, error))
            return True
        match spec.name:
            case "exec":
                return self._exec(connection, deadline_ms, refusal)
            case "discard":
                transaction.abandon()
                connection.reply(OK)
            case "multi":
                connection.reply(_NESTED)
            case "watch":
                connection.reply(_WATCH_INSIDE)
            case name if name in _IMMEDIATE:
                if not connection.idle:
                    return False
                if (
                    name == "reset" and not connection.delivered
                ):  # replies may be written in another way than those before it
                    connection.awaits_delivery = True
                    return False
                connection.reply(self._execute(connection, parse_as(spec, args)))
            case _:
                connection.reply(self._queue(transaction, spec, args, size, refusal))
        return True

    def _queue(
        self, transaction: ClientTransaction, spec: Spec, args: Sequence[bytes], size: int, refusal: Failure | None
    ) -> Reply:
        """QUEUED, or why nothing of the transaction will be done."""
        sets = _sets(spec, args)
        if refusal is None and self._forbidden_in_multi(spec, args):
            refusal = NOT_INSIDE
        if refusal is None and not transaction.aborted:
            if transaction.size + size > self._settings.max_entry_bytes:
                refusal = self._too_large
            elif transaction.sets + sets > self._settings.transaction_sets:
                refusal = self._too_long
            elif transaction.local >= _LOCAL_COMMANDS and spec.kind is Kind.CONNECTION:
                refusal = self._too_many_local
            elif not self._within_quota(transaction, 1, size + ARGUMENT_BYTES * len(args)):
                refusal = self._over_quota
        if refusal is not None:
            transaction.abort()
            return refusal
        if not transaction.aborted:
            try:
                item = OK if spec.name == "unwatch" else self._item(spec, args)
            except Exception as error:  # a bug in a parser fails this transaction, not the node
                self._report(error)
                transaction.abort()
                return _PARSER_FAILED
            transaction.queue(item, size, len(args), sets)
        return QUEUED

    def _within_quota(self, transaction: ClientTransaction, commands: int, held_bytes: int) -> bool:
        """Whether `transaction` may hold so much more."""
        settings, totals = self._settings, self.totals
        queued, held = len(transaction.items or ()), transaction.held_bytes
        return within_quota(queued + commands, totals.commands - queued, settings.max_commands) and within_quota(
            held + held_bytes, totals.held_bytes - held, settings.max_bytes
        )

    def _forbidden_in_multi(self, spec: Spec, args: Sequence[bytes]) -> bool:
        """Whether the request can be no part of a transaction."""
        if "no_multi" in spec.flags:
            return True
        if spec.kind is not Kind.CONNECTION:
            return False
        return spec.name not in self._allowed_local or (spec.name == "client" and args[1].lower() == b"reply")

    def _item(self, spec: Spec, args: Sequence[bytes]) -> Item:
        """What a request comes to. What is wrong with its arguments is told by EXEC, as Redis does."""
        try:
            return cast("Item", parse_as(spec, args, self._draw))
        except CommandError as error:
            return error.failure

    def _exec(self, connection: Connection, deadline_ms: int, refusal: Failure | None) -> bool:
        transaction = connection.transaction
        items = transaction.items or []
        if transaction.aborted:
            refusal = ABORTED
        if refusal is not None:
            transaction.abandon()
            connection.reply(refusal)
            return True
        members = [item for item in items if isinstance(item, (Read, Write))]
        if not connection.may_write:  # also until what is watched is known
            return False
        connection.run_conversions()  # a local read has been answered at once, and what it watches must not be missed
        if transaction.watch_lost:
            answer = (
                NO_ARRAY if transaction.watched else UNWATCHED
            )  # who watches nothing expects no nil, and others begin again by it
            transaction.abandon()
            connection.reply(answer)
            return True
        if not members and not transaction.watched:
            if not connection.idle:
                return False
            transaction.abandon()
            connection.reply(self._merge(connection, items, []))
            return True
        commands = encode_commands(members)
        size = len(commands) + sum(len(key) + ITEM_BYTES for key in transaction.watched)
        watches = tuple(transaction.watched.items())
        transaction.abandon()
        limit = self._settings.max_entry_bytes
        if size > limit + OVERHEAD_BYTES // 2:  # an entry has room for what the encoding of one command adds to it
            connection.reply(self._too_large)
            return True
        if len(members) < len(items):
            rest = [None if isinstance(item, (Read, Write)) else item for item in items]
            connection.convert_next(lambda reply: self._merge(connection, rest, reply))
        self._write(connection, Transaction(watches, commands), min(size, limit), deadline_ms)
        return True

    def _merge(self, connection: Connection, items: Sequence[Item | None], replies: Reply) -> Reply:
        """The reply to EXEC: `replies`, which are those of the reads and writes, and between them what is answered here: `items`, with None
        in the places of those."""
        if (
            isinstance(replies, Failure) and replies.code == UNDER_REPLICATED
        ):  # it has happened all the same, and so does the rest
            for item in items:
                if isinstance(item, ConnectionCommand):
                    self._execute(connection, item)
        if not isinstance(replies, list):
            return replies
        rest = iter(replies)
        return [next(rest) if item is None else self._execute(connection, item) for item in items]

    def _execute(self, connection: Connection, item: Command | Simple | Failure) -> Reply:
        if not isinstance(item, ConnectionCommand):
            return cast("Simple | Failure", item)
        if connection.closed and item.name not in PUBLISHING:
            return None  # it would be done for him
        try:
            return self._execute_local(connection, item)
        except CommandError as error:
            return error.failure


def _sets(spec: Spec, args: Sequence[bytes]) -> int:
    """How many SETs take about as long as a request."""
    return max(1 if spec.name in ("get", "set") else _OTHER_SETS, len(args) // 4)
