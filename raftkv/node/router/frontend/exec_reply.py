"""`ExecReply`: executes the local commands of an applied transaction, and merges their replies with the others.

A transaction may have as many local commands as writes, so they take several loop iterations. The connection's later
requests wait meanwhile, and a disconnect does not stop them.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from raftkv.kv.command import ConnectionCommand
from raftkv.kv.commands.transactions import MAX_REPLY_BYTES, REPLY_OMITTED
from raftkv.kv.replies import Failure, Reply, Verbatim, reply_bytes
from raftkv.node.router.connection import UNFINISHED, Connection
from raftkv.node.router.overload.limits import SHORT_BYTES
from raftkv.node.router.overload.loop_budget import LoopBudget
from raftkv.node.router.overload.reply_budget import ReplyBudget
from raftkv.node.router.replicated.ack_levels import UNDER_REPLICATED
from raftkv.node.router.transaction_state import Item

_UNINTERRUPTED: Final = 20
"""This many local commands run at once, whatever is left of the iteration's budget."""

_COMMAND_BYTES: Final = 1 << 10
_BYTES_PER_SLOW_COMMAND: Final = 64 << 10
"""Even a fast command counts towards the budget, as its arguments plus `_COMMAND_BYTES`. So the messages of one
iteration fit into the queue of a peer connection."""

_SMALL_BYTES: Final = 64
"""A reply up to this size is never omitted."""

NO_MEMORY: Final = Failure(
    "ERR", "the command was executed, but its reply was omitted, because unread replies exceed max_output_bytes"
)


class ExecReply:
    """The conversion (`Connection.convert_next`) of the reply to a transaction's logged commands.

    Args:
        connection: the client.
        items: the queued commands, with None for each that was logged.
        selected: the database in which the connection stays if the transaction was applied.
        execute: returns the reply to one of `items`.
        budget: limits the work of one loop iteration.
        reply_budget: limits the replies that the transactions of all clients collect at the same time.
    """

    def __init__(
        self,
        connection: Connection,
        items: Sequence[Item | None],
        selected: int | None,
        execute: Callable[[Connection, Item], Reply],
        budget: LoopBudget,
        reply_budget: ReplyBudget,
    ) -> None:
        self._connection = connection
        self._items = items
        self._selected = selected
        self._execute = execute
        self._budget = budget
        self._reply_budget = reply_budget
        self._kept_bytes = 0
        self._slices: Iterator[Reply] | None = None

    def __call__(self, logged: Reply) -> Reply:
        """Return the reply to EXEC, or `UNFINISHED`."""
        if self._slices is None:
            self._slices = self._merge(logged)
        reply = next(self._slices)
        if reply is not UNFINISHED:
            self._reply_budget.withhold(self._kept_bytes, 0)
            self._slices = None  # it refers to this object, and would keep the replies until a garbage collection
        return reply

    def _merge(self, logged: Reply) -> Iterator[Reply]:
        if not (isinstance(logged, list) or (isinstance(logged, Failure) and logged.code == UNDER_REPLICATED)):
            yield logged  # the transaction was not applied
            return
        connection, budget = self._connection, self._budget
        if self._selected is not None:
            connection.database = self._selected
        others: Iterator[Reply] = iter(logged if isinstance(logged, list) else ())
        replies: list[Reply] = []
        executed = unpaid_bytes = 0
        for item in self._items:
            if not isinstance(item, ConnectionCommand):
                replies.append(next(others, None) if item is None else self._execute(connection, item))
                continue
            progressed = True
            while executed >= _UNINTERRUPTED and budget.left <= 0:
                budget.postponed.setdefault(connection, progressed)
                progressed = False
                yield UNFINISHED
            reply = self._execute(connection, item)
            executed += 1
            unpaid_bytes += _COMMAND_BYTES + sum(map(len, item.args))
            cost, unpaid_bytes = divmod(unpaid_bytes, _BYTES_PER_SLOW_COMMAND)
            budget.left -= cost
            replies.append(self._keep(reply))
        yield replies if isinstance(logged, list) else logged

    def _keep(self, reply: Reply) -> Reply:
        """Charge for the reply to a local command and return it, or return the error that replaces it."""
        size = len(reply.text) if isinstance(reply, Verbatim) else reply_bytes(reply)
        if size > _SMALL_BYTES:
            if self._kept_bytes + size > MAX_REPLY_BYTES:
                return REPLY_OMITTED
            if self._reply_budget.is_exhausted and self._kept_bytes > SHORT_BYTES:
                return NO_MEMORY
            self._reply_budget.withhold(self._kept_bytes, self._kept_bytes + size)
            self._kept_bytes += size
        return reply
