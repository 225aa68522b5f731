"""The undo log of `Changes`: `rollback` undoes a command, and `undo_transaction` all commands of a transaction.

The buffered rows are in insertion order, so a new row needs no record: it is undone by truncating them. Whatever
overwrites a buffered row records the old value, and whatever changes other state records a function that undoes it.

This is a base class instead of a separate object, because every write and every command would otherwise cost a further
call.
"""

from collections.abc import Callable, Iterator
from functools import cached_property
from itertools import islice

from raftkv.kv.limits.size_limits import SizeLimits
from raftkv.kv.rows.databases import placements, space_of_value
from raftkv.kv.rows.encoding import ELEMENTS
from raftkv.kv.rows.store import Writes
from raftkv.kv.state.access_log import AccessLog
from raftkv.kv.state.keyspace_values import Values
from raftkv.kv.state.pending_keys import PendingKeys
from raftkv.kv.state.pending_values import PendingValues
from raftkv.kv.types.collection import PREFIX_BYTES


class Savepoints(Values):
    """The buffered rows of a batch, with a savepoint for the current command and one for its transaction."""

    # `Changes` has slots for these, and sets them.
    rows: Writes
    access_log: AccessLog | None
    limits: SizeLimits
    _undo: list[tuple[bytes, bytes | None] | Callable[[], None]]
    _visits: int | None

    cleared: tuple[bytes, ...] = ()
    """The prefixes of the stored rows that this batch has flushed."""
    swapped = False
    """Whether this batch has called `swap`, even if that was undone."""
    _mark = 0
    _transaction: dict[object, tuple[bytes, bytes | None] | Callable[[], None]] | None = None
    """The undo log of the open transaction, up to the last mark. It keeps only the original value of a row that changes
    repeatedly, because values may be large."""
    _transaction_mark = 0
    _changed_again = 0
    """How many changes overwrote an earlier change of this batch, or were undone."""
    _pending_values: PendingValues | None = None

    @cached_property
    def _pending_keys(self) -> PendingKeys:
        return PendingKeys()

    def put_row(self, name: bytes, value: bytes | None) -> None:
        """Set a row. None deletes it."""
        rows = self.rows
        if name in rows:
            self._undo.append((name, rows[name]))
        rows[name] = value

    def on_rollback(self, undo: Callable[[], None] | None) -> None:
        """Have `undo` called if the current command, or the transaction around it, is rolled back."""
        if undo is not None:
            self._undo.append(undo)

    def written_values(self) -> Iterator[tuple[int, bytes, bytes | None, bytes | None]]:
        """Yield (database, key, row before, row now) for each value row written since `mark`, free of charge. Not valid
        after a flush. Of a long string, the row before may be just the header."""
        before: dict[bytes, bytes | None] = {}
        for each in self._undo:
            if not callable(each):
                before.setdefault(*each)
        for name in reversed([*islice(reversed(self.rows), len(self.rows) - self._mark)]):
            if space_of_value(name) is not None:
                before[name] = None if name.startswith(self.cleared) else self._rows.get(name)
        spaces = [number for number, _ in placements(self._swaps())]
        for name, row in before.items():
            if (space := space_of_value(name)) is not None:
                yield spaces.index(space.number), space.key_of(name), row, self.rows[name]

    def mark(self) -> None:
        """Set the savepoint that `rollback` returns to."""
        if self._undo:
            self._changed_again += len(self._undo)
            if self._transaction is not None:
                for each in self._undo:
                    self._transaction.setdefault(each if callable(each) else each[0], each)
            if self.access_log is not None:
                self.access_log.rewritten += [each[0] for each in self._undo if not callable(each)]
            self._undo.clear()
        self._mark = len(self.rows)
        self._visits = self.limits.elements

    @property
    def in_transaction(self) -> bool:
        """Whether the outer savepoint is set."""
        return self._transaction is not None

    def begin_transaction(self) -> None:
        """Set the outer savepoint that `undo_transaction` returns to. Later calls of `mark` do not move it."""
        self.mark()
        self._transaction, self._transaction_mark = {}, self._mark
        if self.access_log is not None:
            self.access_log.begin_transaction()

    def end_transaction(self) -> None:
        """Keep every change since `begin_transaction`."""
        self._transaction = None

    def undo_transaction(self) -> None:
        """Undo every change since `begin_transaction`."""
        self.mark()
        if self.access_log is not None and self._transaction is not None:
            self.access_log.undo_transaction()
        self._changed_again += self._mark - self._transaction_mark
        self._undo, self._transaction, self._mark = [*(self._transaction or {}).values()], None, self._transaction_mark
        self.rollback()

    def rollback(self) -> None:
        """Undo every change since `mark`. `rows` is in insertion order, so the rows added since then are the last."""
        while self._undo:
            last = self._undo.pop()
            if callable(last):
                last()
            else:
                name, value = last
                self.rows[name] = value
                # `PendingKeys` may have pruned the key while the row was deleted
                if value is not None and name.startswith(ELEMENTS):
                    self._pending_keys.new.setdefault(name[:PREFIX_BYTES], []).append(name)
        while len(self.rows) > self._mark:
            self.rows.popitem()
        if self._pending_values is not None:
            self._pending_values.truncated(self._mark)
        if self.swapped:
            self.select(self.database)
