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
from typing import TYPE_CHECKING, Final, cast

from raftkv.codec.resp import SKIPPED
from raftkv.kv.command import Command, ConnectionCommand, Kind, Read, Spec, Write
from raftkv.kv.commands.table import encode_commands, parse_as, spec_of
from raftkv.kv.commands.transactions import Revisions, Transaction
from raftkv.kv.replies import NO_ARRAY, OK, CommandError, Failure, Reply, Simple
from raftkv.router.commands.pubsub import PUBLISHING
from raftkv.router.interfaces import ARGUMENT_BYTES, RouterSettings
from raftkv.router.overload.admission_queue import WRITE_SHED
from raftkv.router.overload.quotas import within_quota
from raftkv.router.writes.ack_levels import UNDER_REPLICATED
from raftkv.router.writes.proposer import OVERHEAD_BYTES

if TYPE_CHECKING:
    from raftkv.router.connection import Connection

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
_AT_ONCE: Final = frozenset(("quit", "reset"))
"""Commands that are executed also between MULTI and EXEC."""
_NEVER_INSIDE: Final = frozenset(("hello", "monitor", "raftkv.ack", "raftkv.change", "raftkv.transfer"))
"""Commands that change how the replies before or behind them are to be read (as CLIENT REPLY does, which is told by its arguments), how
safe the writes behind them are to be, or who leads while the transaction is under way."""
_ITEM_BYTES: Final = 16
"""What a queued command or a watched key takes beyond its arguments in an entry, at most."""
_WATCH_BYTES: Final = 160
"""What a watched key takes here."""
_OTHER_SETS: Final = 2
"""Most commands take as long as so many SETs of short values, or some more. What follows from what there is already is bounded by the
budget of an entry (`kv.cost_limits`)."""
_LOCAL_COMMANDS: Final = 20
"""How many commands of a transaction may concern the connection or the node: they are all executed in one turn of the event loop."""

Item = Read | Write | ConnectionCommand | Simple | Failure
"""Something queued: a command, or what will be answered in its place."""


class Account:
    """What all connections of this node have queued and watched, and the memory that it takes."""

    __slots__ = ("commands", "held_bytes")

    def __init__(self) -> None:
        self.commands = 0
        self.held_bytes = 0


class ClientTransaction:
    """What one connection has watched and queued. `items` is None outside of MULTI; `spoilt` says that EXEC will do nothing."""

    __slots__ = (
        "_account",
        "_held_bytes",
        "_size",
        "epoch",
        "items",
        "local",
        "sets",
        "spoilt",
        "watch_lost",
        "watched",
    )

    def __init__(self, account: Account) -> None:
        self._account = account
        self._size = 0
        self._held_bytes = 0
        self.local = 0
        """How many of `items` concern the connection or the node."""
        self.sets = 0
        """How many SETs would take about as long as they do."""
        self.items: list[Item] | None = None
        self.spoilt = False
        self.watched: dict[bytes, int] = {}
        self.watch_lost = False
        """Whether a WATCH failed, so that nothing is known of its keys."""
        self.epoch = 0
        """Grows when everything is forgotten: a WATCH that is answered after that counts for nothing."""

    @property
    def queued(self) -> int:
        """How many commands are queued; -1 outside of MULTI, as in CLIENT LIST."""
        return -1 if self.items is None else len(self.items)

    @property
    def size(self) -> int:
        """The bytes of what is queued and watched, as an entry has them."""
        return self._size

    @property
    def held_bytes(self) -> int:
        """The memory that it takes."""
        return self._held_bytes

    def begin(self) -> None:
        """MULTI."""
        self.items = []

    def queue(self, item: Item, size: int, arguments: int, sets: int) -> None:
        """Keep `item`, whose request has `size` bytes in so many `arguments` and takes as long as so many `sets`, until EXEC."""
        if self.items is None:
            raise TypeError("nothing is queued outside of MULTI")
        self.items.append(item)
        self._account.commands += 1
        self.local += isinstance(item, ConnectionCommand)
        self.sets += sets
        self._take(size + _ITEM_BYTES, size + ARGUMENT_BYTES * arguments)

    def spoil(self) -> None:
        """A request was refused, so EXEC will do nothing, and nothing needs to be kept for it."""
        if self.items is not None:
            self.spoilt = True
            self._drop_items()

    def watch(self, revisions: dict[bytes, int]) -> None:
        """Keys have had these revisions. What was watched before keeps the older one."""
        for key, revision in revisions.items():
            if key not in self.watched:
                self.watched[key] = revision
                self._take(len(key) + _ITEM_BYTES, len(key) + _WATCH_BYTES)

    def abandon(self) -> None:
        """Forget everything: outside of MULTI, nothing watched."""
        self._drop_items()
        self._take(-self._size, -self._held_bytes)
        self.items = None
        self.spoilt = False
        self.watched = {}
        self.watch_lost = False
        self.epoch += 1

    def _take(self, size: int, held_bytes: int) -> None:
        self._size += size
        self._held_bytes += held_bytes
        self._account.held_bytes += held_bytes

    def _drop_items(self) -> None:
        if self.items:
            self._account.commands -= len(self.items)
            keys, count = sum(map(len, self.watched)), len(self.watched)
            self._take(keys + _ITEM_BYTES * count - self._size, keys + _WATCH_BYTES * count - self._held_bytes)
            self.items = []
            self.local = self.sets = 0


class Transactions:
    """Takes up these commands, and every request between MULTI and EXEC.

    Args:
        settings: the bounds.
        local: the names of the commands that `attend` executes.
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
        attend: Callable[[Connection, ConnectionCommand], Reply],
        write: Callable[[Connection, Command, int, int], None],
        read: Callable[[Connection, list[Command], int], None],
        draw: Callable[[], int],
        report: Callable[[Exception], None],
    ) -> None:
        self.account = Account()
        self._settings = settings
        self._inside = (local | {"unwatch"}) - _NEVER_INSIDE
        self._attend = attend
        self._write = write
        self._read = read
        self._draw = draw
        self._report = report
        limit = settings.max_entry_bytes
        self._too_large = Failure(
            "ERR", f"the transaction has more than {limit} bytes, which is max_entry_bytes; nothing of it is done"
        )
        most = f"{settings.transaction_sets} SETs or {settings.transaction_sets // _OTHER_SETS} other commands"
        self._too_long = Failure(
            "ERR", f"the transaction takes longer than {most}, which is the most; nothing of it is done"
        )
        self._too_many_local = Failure(
            "ERR",
            f"the transaction has more than {_LOCAL_COMMANDS} commands like PING and INFO, which is the most; nothing of it is done",
        )
        self._greedy = Failure("OVERLOADED", "the transaction exceeds the per-client memory quota; it was not executed")

    def open(self) -> ClientTransaction:
        """For a new connection."""
        return ClientTransaction(self.account)

    # Outside of MULTI.

    def take(self, client: Connection, command: ConnectionCommand, deadline_ms: int, refusal: Failure | None) -> bool:
        """Take up one of the commands of this module outside of MULTI; False when it has to wait. With `refusal` nothing is asked."""
        transaction = client.transaction
        match command.name:
            case "multi":
                transaction.begin()
                client.reply(OK)
            case "unwatch":
                transaction.abandon()
                client.reply(OK)
            case "watch":
                return self._watch(client, command.args, deadline_ms, refusal)
            case name:
                client.reply(Failure("ERR", f"{name.upper()} without MULTI"))
        return True

    def _watch(self, client: Connection, keys: tuple[bytes, ...], deadline_ms: int, refusal: Failure | None) -> bool:
        transaction = client.transaction
        size = sum(len(key) + _ITEM_BYTES for key in keys)
        if refusal is None and transaction.size + size > self._settings.max_entry_bytes:
            refusal = self._too_large
        if refusal is None and not self._is_fair(transaction, 0, sum(map(len, keys)) + _WATCH_BYTES * len(keys)):
            refusal = self._greedy
        if refusal is not None:
            transaction.watch_lost = True
            client.reply(refusal)
            return True
        if not client.may_read:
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

        client.convert_next(remember)
        self._read(client, [Revisions(keys)], deadline_ms)
        return True

    @staticmethod
    def refused(client: Connection, args: Sequence[bytes], error: CommandError) -> Failure:
        """The reply to a request that is no command, or has wrong arguments, or was skipped. Such an EXEC is the end of everything, as in
        Redis."""
        if args is SKIPPED:
            return WRITE_SHED
        if args[0].lower() == b"exec":
            client.transaction.abandon()
            return Failure("EXECABORT", f"Transaction discarded because of: {error.failure.message}")
        return error.failure

    # Between MULTI and EXEC.

    def take_inside(
        self, client: Connection, args: Sequence[bytes], size: int, deadline_ms: int, refusal: Failure | None
    ) -> bool:
        """Take up a request of `size` bytes; False when it has to wait. With `refusal` nothing of the transaction will be done."""
        transaction = client.transaction
        try:
            spec = spec_of(args)
        except CommandError as error:
            transaction.spoil()
            client.reply(self.refused(client, args, error))
            return True
        match spec.name:
            case "exec":
                return self._exec(client, deadline_ms, refusal)
            case "discard":
                transaction.abandon()
                client.reply(OK)
            case "multi":
                client.reply(_NESTED)
            case "watch":
                client.reply(_WATCH_INSIDE)
            case name if name in _AT_ONCE:
                if not client.idle:
                    return False
                if (
                    name == "reset" and not client.delivered
                ):  # replies may be written in another way than those before it
                    client.held_back = True
                    return False
                client.reply(self._execute(client, parse_as(spec, args)))
            case _:
                client.reply(self._queue(transaction, spec, args, size, refusal))
        return True

    def _queue(
        self, transaction: ClientTransaction, spec: Spec, args: Sequence[bytes], size: int, refusal: Failure | None
    ) -> Reply:
        """QUEUED, or why nothing of the transaction will be done."""
        sets = _sets(spec, args)
        if refusal is None and self._stands_alone(spec, args):
            refusal = NOT_INSIDE
        if refusal is None and not transaction.spoilt:
            if transaction.size + size > self._settings.max_entry_bytes:
                refusal = self._too_large
            elif transaction.sets + sets > self._settings.transaction_sets:
                refusal = self._too_long
            elif transaction.local >= _LOCAL_COMMANDS and spec.kind is Kind.CONNECTION:
                refusal = self._too_many_local
            elif not self._is_fair(transaction, 1, size + ARGUMENT_BYTES * len(args)):
                refusal = self._greedy
        if refusal is not None:
            transaction.spoil()
            return refusal
        if not transaction.spoilt:
            try:
                item = OK if spec.name == "unwatch" else self._item(spec, args)
            except Exception as error:  # a bug in a parser fails this transaction, not the node
                self._report(error)
                transaction.spoil()
                return _PARSER_FAILED
            transaction.queue(item, size, len(args), sets)
        return QUEUED

    def _is_fair(self, transaction: ClientTransaction, commands: int, held_bytes: int) -> bool:
        """Whether `transaction` may hold so much more."""
        settings, account = self._settings, self.account
        queued, held = len(transaction.items or ()), transaction.held_bytes
        return within_quota(queued + commands, account.commands - queued, settings.max_commands) and within_quota(
            held + held_bytes, account.held_bytes - held, settings.max_bytes
        )

    def _stands_alone(self, spec: Spec, args: Sequence[bytes]) -> bool:
        """Whether the request can be no part of a transaction."""
        if "no_multi" in spec.flags:
            return True
        if spec.kind is not Kind.CONNECTION:
            return False
        return spec.name not in self._inside or (spec.name == "client" and args[1].lower() == b"reply")

    def _item(self, spec: Spec, args: Sequence[bytes]) -> Item:
        """What a request comes to. What is wrong with its arguments is told by EXEC, as Redis does."""
        try:
            return cast("Item", parse_as(spec, args, self._draw))
        except CommandError as error:
            return error.failure

    def _exec(self, client: Connection, deadline_ms: int, refusal: Failure | None) -> bool:
        transaction = client.transaction
        items = transaction.items or []
        if transaction.spoilt:
            refusal = ABORTED
        if refusal is not None:
            transaction.abandon()
            client.reply(refusal)
            return True
        members = [item for item in items if isinstance(item, (Read, Write))]
        if not client.may_write:  # also until what is watched is known
            return False
        client.settle()  # a local read has been answered at once, and what it watches must not be missed
        if transaction.watch_lost:
            answer = (
                NO_ARRAY if transaction.watched else UNWATCHED
            )  # who watches nothing expects no nil, and others begin again by it
            transaction.abandon()
            client.reply(answer)
            return True
        if not members and not transaction.watched:
            if not client.idle:
                return False
            transaction.abandon()
            client.reply(self._merge(client, items, []))
            return True
        commands = encode_commands(members)
        size = len(commands) + sum(len(key) + _ITEM_BYTES for key in transaction.watched)
        watches = tuple(transaction.watched.items())
        transaction.abandon()
        limit = self._settings.max_entry_bytes
        if size > limit + OVERHEAD_BYTES // 2:  # an entry has room for what the encoding of one command adds to it
            client.reply(self._too_large)
            return True
        if len(members) < len(items):
            rest = [None if isinstance(item, (Read, Write)) else item for item in items]
            client.convert_next(lambda reply: self._merge(client, rest, reply))
        self._write(client, Transaction(watches, commands), min(size, limit), deadline_ms)
        return True

    def _merge(self, client: Connection, items: Sequence[Item | None], replies: Reply) -> Reply:
        """The reply to EXEC: `replies`, which are those of the reads and writes, and between them what is answered here: `items`, with None
        in the places of those."""
        if (
            isinstance(replies, Failure) and replies.code == UNDER_REPLICATED
        ):  # it has happened all the same, and so does the rest
            for item in items:
                if isinstance(item, ConnectionCommand):
                    self._execute(client, item)
        if not isinstance(replies, list):
            return replies
        rest = iter(replies)
        return [next(rest) if item is None else self._execute(client, item) for item in items]

    def _execute(self, client: Connection, item: Command | Simple | Failure) -> Reply:
        if not isinstance(item, ConnectionCommand):
            return cast("Simple | Failure", item)
        if client.closed and item.name not in PUBLISHING:
            return None  # it would be done for him
        try:
            return self._attend(client, item)
        except CommandError as error:
            return error.failure


def _sets(spec: Spec, args: Sequence[bytes]) -> int:
    """How many SETs take about as long as a request."""
    return max(1 if spec.name in ("get", "set") else _OTHER_SETS, len(args) // 4)
