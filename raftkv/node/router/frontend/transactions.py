"""MULTI, EXEC, DISCARD, WATCH and UNWATCH: turns a connection's queued commands into one write.

Invariants:

- Nothing is executed between MULTI and EXEC. EXEC is an ordinary write: ordered, with a deadline, and applied once.
- If any request after MULTI is refused, even for overload, none of the transaction is executed.
- After a refused WATCH, EXEC fails. Redis would run it unwatched, and a client that ignored the refusal would overwrite
  other clients' writes. UNWATCH clears this state.
- Queued commands and watched keys are limited by a per-client quota (transaction_quota.py) and by `max_entry_bytes`.

Local commands in a transaction are executed on this node after the write has been applied, and their replies are merged
into the EXEC reply (exec_reply.py). Those that would change how earlier replies must be read are refused when they are queued. SELECT
applies to the commands that are queued after it, and to the connection once the write has been applied.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, cast

from raftkv.codec.resp import SKIPPED, Oversized
from raftkv.kv import arguments
from raftkv.kv.acl.users import DEFAULT
from raftkv.kv.command import Command, ConnectionCommand, Kind, Read, Spec, UserChange, Write
from raftkv.kv.commands.table import encode_commands, in_database, parse_as, parse_in
from raftkv.kv.commands.transactions import Revisions, transaction_of
from raftkv.kv.replies import NO_ARRAY, OK, CommandError, Failure, Reply, Simple
from raftkv.kv.scripts.requests import for_user
from raftkv.kv.shards.ownership import MISROUTED
from raftkv.node.router.connection import Connection, OpenReads
from raftkv.node.router.frontend.exec_reply import ExecReply
from raftkv.node.router.frontend.transaction_quota import TransactionQuota
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.long_requests import LongRequest
from raftkv.node.router.overload.admission_queue import WRITE_SHED
from raftkv.node.router.overload.limits import ARGUMENT_BYTES
from raftkv.node.router.overload.loop_budget import LoopBudget
from raftkv.node.router.overload.reply_budget import ReplyBudget
from raftkv.node.router.pubsub.feature import PUBLISHING
from raftkv.node.router.replicated.encoded_size import OVERHEAD_BYTES
from raftkv.node.router.stats import CommandStatistics
from raftkv.node.router.transaction_state import (
    ITEM_BYTES,
    OTHER_SETS,
    QUEUED,
    WATCH_BYTES,
    ClientTransaction,
    Item,
    sets_in,
)

NAMES: Final = frozenset(("discard", "exec", "multi", "unwatch", "watch"))
"""The commands that this module handles."""

ABORTED: Final = Failure("EXECABORT", "Transaction discarded because of previous errors.")
UNWATCHED: Final = Failure("EXECABORT", "Transaction discarded because a WATCH before it was refused.")
NOT_INSIDE: Final = Failure("ERR", "Command not allowed inside a transaction")

_CONNECTION: Final = Kind.CONNECTION  # a global is faster to look up than an enum member
_NESTED: Final = Failure("ERR", "MULTI calls can not be nested")
_PARSER_FAILED: Final = Failure("ERR", "internal error while parsing the request; the node has logged it")
_WATCH_INSIDE: Final = Failure("ERR", "WATCH inside MULTI is not allowed")
_FORBIDDEN_LOCAL: Final = frozenset(("hello", "monitor", "raftkv.ack", "raftkv.change", "raftkv.transfer", "sentinel"))
"""Local commands that cannot be queued, because they change how the surrounding replies must be read, the ack level of
later writes, or the leader. CLIENT REPLY is refused too, by its arguments."""


class Transactions:
    """Dispatches the transaction commands, and every request between MULTI and EXEC. routes.py decides when.

    Args:
        settings: the limits.
        quota: limits the memory of all transactions.
        local: the names of the commands that `execute_local` knows.
        execute_local: executes a local command.
        write: issues a write, given its size and deadline.
        read: issues reads, given their deadline.
        budget: limits the local commands of one loop iteration.
        reply_budget: limits their replies.
        draw: returns a 63-bit random number, for commands that need one.
        report: logs an unexpected exception.
        statistics: has the counters of the queued commands.
    """

    def __init__(
        self,
        settings: RouterSettings,
        quota: TransactionQuota,
        local: frozenset[str],
        execute_local: Callable[[Connection, ConnectionCommand], Reply],
        write: Callable[[Connection, Command, int, int], None],
        read: Callable[[Connection, list[Command], int], None],
        budget: LoopBudget,
        reply_budget: ReplyBudget,
        draw: Callable[[], int],
        report: Callable[[Exception], None],
        statistics: CommandStatistics,
    ) -> None:
        self.quota = quota
        self._settings = settings
        self._allowed_local = (local | {"unwatch"}) - _FORBIDDEN_LOCAL
        # Local commands run after the transaction, which is too late to decide whether its reads are tracked.
        self._forbidden_client = (b"reply", b"caching", b"tracking") if settings.emulates_redis else (b"reply",)
        self._execute_local = execute_local
        self._write = write
        self._read = read
        self._exec_reply = partial(ExecReply, execute=self._execute, budget=budget, reply_budget=reply_budget)
        self._draw = draw
        self._report = report
        self._statistics = statistics
        limit = settings.max_entry_bytes
        self._too_large = Failure(
            "ERR", f"the transaction has more than {limit} bytes (max_entry_bytes); it was not executed"
        )
        limits = f"{settings.transaction_sets} SETs or {settings.transaction_sets // OTHER_SETS} other commands"
        self._too_long = Failure("ERR", f"the transaction exceeds the limit of {limits}; it was not executed")

    def open(self) -> ClientTransaction:
        """Return the transaction state for a new connection."""
        return ClientTransaction(self.quota.totals)

    # Outside MULTI.

    def dispatch(self, connection: Connection, command: ConnectionCommand, deadline_ms: int) -> None:
        """Dispatch a transaction command outside MULTI."""
        transaction = connection.transaction
        match command.name:
            case "multi":
                transaction.begin()
                connection.reply(OK)
            case "unwatch":
                transaction.abandon()
                connection.reply(OK)
            case "watch":
                self._watch(connection, command.args, deadline_ms)
            case name:
                connection.reply(Failure("ERR", f"{name.upper()} without MULTI"))

    def check_watch(self, connection: Connection, keys: tuple[bytes, ...]) -> Failure | None:
        """Return None if `keys` may be watched, and otherwise an error or the quota's `WAIT`."""
        key_bytes = sum(map(len, keys))
        if connection.transaction.size + key_bytes + ITEM_BYTES * len(keys) > self._settings.max_entry_bytes:
            return self._too_large
        return self.quota.check(connection, 0, key_bytes + WATCH_BYTES * len(keys))

    def _watch(self, connection: Connection, keys: tuple[bytes, ...], deadline_ms: int) -> None:
        transaction = connection.transaction
        epoch, database = transaction.epoch, connection.database

        def remember(reply: Reply) -> Reply:
            current = transaction.epoch == epoch
            if isinstance(reply, list) and len(reply) == len(keys):
                if current:
                    transaction.watch(database, dict(zip(keys, cast("list[int]", reply), strict=True)))
                return OK
            if current and not (isinstance(reply, Failure) and reply.code in MISROUTED):
                transaction.watch_lost = True
            return reply

        connection.convert_next(remember)
        self._read(connection, [in_database(Revisions(keys), database)], deadline_ms)

    @staticmethod
    def refused(connection: Connection, args: Sequence[bytes], error: CommandError) -> Failure:
        """Return the reply to a request that was shed, was too large or did not parse. As in Redis, a malformed EXEC ends the
        transaction."""
        connection.transaction.abort()
        if args is SKIPPED:
            return WRITE_SHED
        if isinstance(args, Oversized):
            if args.name is None or args.name.lower() == b"watch":
                connection.transaction.watch_lost = True
            return args.failure
        if args[0].lower() == b"exec":
            connection.transaction.abandon()
            return Failure("EXECABORT", f"Transaction discarded because of: {error.failure.message}")
        return error.failure

    # Between MULTI and EXEC.

    def dispatch_in_multi(self, connection: Connection, spec: Spec, args: Sequence[bytes], deadline_ms: int) -> None:
        """Dispatch a command that is not queued."""
        match spec.name:
            case "exec":
                self._exec(connection, deadline_ms)
            case "discard":
                connection.transaction.abandon()
                connection.reply(OK)
            case "multi":
                connection.reply(_NESTED)
            case "watch":
                connection.reply(_WATCH_INSIDE)
            case _:
                connection.reply(self._execute(connection, parse_as(spec, args)))

    def check_queue(self, connection: Connection, spec: Spec, args: Sequence[bytes], size: int) -> Failure | None:
        """Return None if a request of `size` bytes may be queued, and otherwise an error or the quota's `WAIT`."""
        transaction = connection.transaction
        if self._forbidden_in_multi(spec, args):
            return NOT_INSIDE
        if transaction.aborted:
            return None
        limit = self._settings.max_entry_bytes
        if size > limit or (transaction.size + size > limit and spec.kind is not _CONNECTION):
            return self._too_large
        if transaction.sets + sets_in(args) > self._settings.transaction_sets:
            return self._too_long
        return self.quota.check(connection, 1, size + ARGUMENT_BYTES * len(args))

    def queue(self, connection: Connection, spec: Spec, args: Sequence[bytes], size: int) -> Reply:
        """Queue a command and return QUEUED, or abort the transaction and return the reason."""
        transaction = connection.transaction
        if not transaction.aborted:
            try:
                item = OK if spec.name == "unwatch" else self._item(connection, spec, args)
            except Exception as error:  # a bug in a parser fails this transaction, not the node
                self._report(error)
                transaction.abort()
                return _PARSER_FAILED
            if isinstance(item, Failure) and "guard" in spec.flags:  # the rest must not run unguarded
                transaction.abort()
                return item
            if spec.group == "scripting" and isinstance(item, Write):  # now, so that EXEC need not rewrite them all
                item = cast("Item", for_user(item, connection.user or DEFAULT))
            transaction.queue(item, args, size, logged=spec.kind is not _CONNECTION)
            transaction.counters.append(self._statistics.counters_for(args))
        transaction.uncounted += 1
        return QUEUED

    def _forbidden_in_multi(self, spec: Spec, args: Sequence[bytes]) -> bool:
        """Return whether the request is not allowed in a transaction."""
        if "no_multi" in spec.flags:
            return True
        if spec.kind is not _CONNECTION:
            return False
        if spec.name == "acl" and isinstance(spec.parse(args), UserChange):
            return True
        if spec.name == "client" and args[1].lower() in self._forbidden_client:
            return True
        return spec.name not in self._allowed_local

    def _item(self, connection: Connection, spec: Spec, args: Sequence[bytes]) -> Item:
        """Parse a request. As in Redis, an error in its arguments is reported by EXEC."""
        transaction = connection.transaction
        database = connection.next_database
        try:
            if spec.name == "select":
                transaction.database = arguments.database(args[1])
                return OK
            if isinstance(args, LongRequest):
                return cast("Item", args.command())
            command = parse_in(database, spec, args, self._draw) if database else parse_as(spec, args, self._draw)
            return cast("Item", command)
        except CommandError as error:
            return error.failure

    def _exec(self, connection: Connection, deadline_ms: int) -> None:
        transaction = connection.transaction
        items, selected = transaction.items or [], transaction.database
        transaction.executing[connection.next_ticket] = transaction.counters if items else []
        if transaction.watch_lost:
            # Nil makes a client retry, but one that watches no key does not expect it.
            answer = NO_ARRAY if transaction.watched else UNWATCHED
            transaction.abandon()
            connection.reply(answer)
            return
        if not needs_log(connection):
            transaction.abandon()
            connection.convert_next(self._exec_reply(connection, items, selected))
            connection.reply([])
            connection.run_conversions()
            return
        members = [item for item in items if isinstance(item, (Read, Write))]
        commands = encode_commands(members)
        if len(transaction.reads) < len(members):  # it may delete what it has read, or what was read before it
            connection.open_reads.clear()
        elif members:
            connection.open_reads.append(OpenReads(connection.next_ticket, transaction.reads))
        size, watches = len(commands) + transaction.watched_size, transaction.watched
        transaction.abandon()
        if size > self._settings.max_entry_bytes + OVERHEAD_BYTES // 2:  # allow for encoding one command
            connection.reply(self._too_large)
            return
        if len(members) < len(items):
            rest = [None if isinstance(item, (Read, Write)) else item for item in items]
            connection.convert_next(self._exec_reply(connection, rest, selected))
            if selected is not None:
                connection.order.context_may_change()
            if publishes(items):
                connection.order.transaction_publishes()
        self.quota.executing(connection)
        self._write(
            connection,
            transaction_of({database: its.items() for database, its in watches.items()}, commands),
            min(size, self._settings.max_entry_bytes),
            deadline_ms,
        )

    def _execute(self, connection: Connection, item: Command | Simple | Failure) -> Reply:
        if not isinstance(item, ConnectionCommand):
            return cast("Simple | Failure", item)
        if connection.closed and item.name not in PUBLISHING:
            return None  # the other local commands affect only the closed connection
        try:
            return self._execute_local(connection, item)
        except CommandError as error:
            return error.failure


def needs_log(connection: Connection) -> bool:
    """Return whether the connection's EXEC is a write. Otherwise it only executes local commands."""
    items = connection.transaction.items or ()
    for item in items:
        if isinstance(item, (Read, Write)):
            return True
    return bool(connection.transaction.watched or (connection.logged_index and publishes(items)))


def publishes(items: Sequence[Item]) -> bool:
    """Return whether any item publishes, and so must wait for the writes that were acknowledged before it."""
    return any(isinstance(item, ConnectionCommand) and item.name in PUBLISHING for item in items)
