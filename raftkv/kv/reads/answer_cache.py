"""The answers that an embedding program has read from its node, kept until an entry changes them.

No thread takes a lock, because a signal handler may interrupt a reader and then wait for the node. Instead:

1. A reader inserts an empty `Cell`, then reads the state, and fills the cell unless a write overlapped the read.
2. The state machine removes the cells that an entry changes, before any reader can see that entry.

So a cell that is filled late has been removed already, and every filled cell that can be found is current. A reader may
copy the value of an item's cell into a plain dict, but only while that cell is there, and the copy is removed after it.
`server.clients.local_reads` decides when the state may be read at all.

What each event removes:

- An entry writes fields of a hash that is not packed: those items, and the key's other answers.
- Any other change of a key: the key's items and answers.
- A flush, `SWAPDB` or a change of slots: everything.
- An entry leaves expired data undeleted: everything.
- The state is quarantined, dropped, reopened or replaced; the node fails or stops: everything, until it serves again.
- The node has no leader, and something may expire: everything, until it has a leader.
- A fork: the child's access to the tables (`forks.process_flag`); without `MADV_WIPEONFORK`, every read consults the
  node.
"""

from collections.abc import Callable, Hashable
from itertools import chain
from typing import Any, Final

from msgspec import Struct

from raftkv.kv.rows.databases import SWAPS_ROW, Space
from raftkv.kv.rows.encoding import ELEMENTS, HASH, HEADER_BYTES
from raftkv.kv.rows.store import Writes
from raftkv.kv.shards.state import SHARDS_ROW
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.collection import NUMBER_BYTES, PREFIX_BYTES, VALUE_ROW
from raftkv.kv.types.hash_set import name_of

MAX_BYTES: Final = 64 << 20
"""The cache starts again once it has taken in this much, Python's overhead included."""
MAX_ANSWER_BYTES: Final = 64 << 10
"""A longer answer is not kept."""
MAX_FIELDS_BYTES: Final = MAX_BYTES // 4
"""The same limit for all the field names of a hash."""

_CELL_BYTES: Final = 128
_ARGUMENT_BYTES: Final = 72
_KEY_BYTES: Final = 712
"""The overhead of a cell, of an argument of its request, and of the tables of one key."""
_COPIES_BYTES: Final = 384
_COPY_BYTES: Final = 48
"""The overhead of the plain dict of a hash, and of one value there."""
_FIELD_BYTES: Final = 80
"""The overhead of a field name in a table."""
_ROWS_PER_MISS: Final = 16
"""Reading an item again costs about as much as examining this many rows of an entry."""


class Cell(Struct, gc=False):
    """The `answer` to a read, and for an item of a dict its decoded `value`. Each is `...` unless it is known."""

    answer: Any = ...
    value: Any = ...


class Cells:
    """The cells of one key: `replies` by request, and the `items` of a hash by `item_key(field)`."""

    __slots__ = ("copies", "item_key", "items", "replies")

    def __init__(self) -> None:
        self.replies: dict[Any, Cell] = {}
        self.items: dict[Any, Cell] = {}
        self.item_key: Callable[[bytes], Hashable] = bytes
        self.copies: dict[frozenset[type], dict[Any, Any]] = {}
        """For each set of types that a reader accepts, the values of the items that have one of them, by item key."""

    def drop_item(self, key: Hashable) -> None:
        """Remove an item. Its copies may exist without it, while another thread is in `drop_items`."""
        self.items.pop(key, None)
        if self.copies:
            for copies in self.copies.copy().values():
                copies.pop(key, None)

    def drop_items(self) -> None:
        """Remove all items."""
        self.items.clear()
        for copies in self.copies.copy().values():
            copies.clear()


class Generation:
    """The contents of the cache between two calls of `AnswerCache.clear`. Keys are named by their value rows."""

    def __init__(self) -> None:
        self.tables: dict[bytes, Cells] = {}
        self.size_bytes = 0
        self.is_closed = False
        self.successors: list[Generation] = []
        """If several threads clear the cache at once, the first successor counts."""

    def open_reply(self, row: bytes, request: tuple[bytes, ...]) -> Cell:
        """Return the cell for a read that depends only on the key at `row`. A new one is empty."""
        tables = self.tables.get(row) or self._add_tables(row)
        cell = tables.replies.get(request)
        if cell is None:
            self._charge(_CELL_BYTES + _ARGUMENT_BYTES * len(request) + sum(map(len, request)))
            cell = tables.replies[request] = Cell()
        return cell

    def open_item(self, row: bytes, field: bytes, item_key: Callable[[bytes], Hashable]) -> tuple[Cells, Cell]:
        """Return the tables of the hash at `row`, which the caller may keep, and the cell for `field`, empty if new."""
        tables = self.tables.get(row) or self._add_tables(row)
        key = item_key(field)
        if tables.item_key is not item_key:
            self._charge(_COPIES_BYTES)
            tables.item_key = item_key
        cell = tables.items.get(key)
        if cell is None:
            self._charge(_CELL_BYTES + _COPY_BYTES + key.__sizeof__())
            cell = tables.items[key] = Cell()
        return tables, cell

    def fill(self, cell: Cell, answer: bytes | int | None, value: object = ...) -> None:
        """Keep an answer that was read after `cell` had been inserted, unless it is long."""
        size_bytes = answer.__sizeof__()
        if size_bytes <= MAX_ANSWER_BYTES and not self.is_closed:  # nothing would remove the cell any more
            self._charge(size_bytes + value.__sizeof__())
            cell.value, cell.answer = value, answer

    def fill_fields(self, cell: Cell, pages: list[dict[bytes, bytes]]) -> None:
        """Like `fill`, for the field names of a hash, which become one page.

        Only the second read of an unchanged hash keeps them, or a hash that changes would keep displacing other answers.
        """
        is_repeated, cell.value = cell.value is not ..., None
        if not is_repeated:
            return
        size_bytes = sum([_FIELD_BYTES * len(page) + sum(map(len, page)) for page in pages])
        if size_bytes <= MAX_FIELDS_BYTES and not self.is_closed:
            self._charge(size_bytes)
            cell.answer = dict.fromkeys(chain.from_iterable(pages), b"")

    def _add_tables(self, row: bytes) -> Cells:
        self._charge(_KEY_BYTES + len(row))
        return self.tables.setdefault(row, Cells())

    def _charge(self, size_bytes: int) -> None:
        self.size_bytes += size_bytes  # no call comes between the read and the write, so neither does a thread


class AnswerCache:
    """The cached answers of one node, about database 0. Any thread may read, fill and clear it."""

    def __init__(self) -> None:
        self._generation = Generation()

    def _latest(self) -> Generation:
        generation = self._generation
        while generation.successors:
            generation = self._generation = generation.successors[0]
        return generation

    def with_room(self) -> Generation:
        """Return the generation to which a reader adds its cell."""
        generation = self._generation
        if generation.size_bytes <= MAX_BYTES and not generation.is_closed:
            return generation
        if not generation.successors:
            self.clear()
        return self._latest()

    def clear(self) -> None:
        """Remove all cells, also from the tables that readers have kept."""
        generation = self._latest()
        generation.is_closed = True
        for tables in generation.tables.copy().values():
            tables.drop_items()
        generation.successors.append(Generation())  # last: until now, entries must still reach the old tables
        self._latest()

    def drop_changed(self, changes: Changes, space: Space) -> None:
        """Remove the cells that `changes` will outdate. Database 0 is in `space`.

        The cost depends on the size of the entry, and not on how many keys are cached.
        """
        cached, rows = self._latest().tables, changes.rows
        if not cached:
            return
        if SWAPS_ROW in rows or SHARDS_ROW in rows or _flushes(changes, space):
            self.clear()
            return
        edited: dict[bytes, Cells] = {}
        for row in rows.keys() & cached.keys():  # every change of a key rewrites its value row
            tables = cached[row]
            tables.replies.clear()
            prefix = _element_prefix(rows[row]) if len(tables.items) * _ROWS_PER_MISS > len(rows) else None
            if prefix is not None and prefix == _element_prefix(changes.stored.get(row)):
                edited[prefix] = tables
            else:
                tables.drop_items()
        if edited:
            _drop_fields(edited, rows)


def _flushes(changes: Changes, space: Space) -> bool:
    ranges = changes.ranges
    return bool(ranges) and any(start < space.values_end and end > space.values for start, end in ranges)


def _element_prefix(value_row: bytes | None) -> bytes | None:
    """Return the prefix of the element rows of a hash; None for a packed hash, or any other value."""
    if value_row is None or len(value_row) != VALUE_ROW.size or value_row[0] != HASH:
        return None
    return ELEMENTS + value_row[HEADER_BYTES : HEADER_BYTES + NUMBER_BYTES]


def _drop_fields(by_prefix: dict[bytes, Cells], rows: Writes) -> None:
    for row in rows:
        tables = by_prefix.get(row[:PREFIX_BYTES])
        if tables is not None:
            tables.drop_item(tables.item_key(name_of(row)))
