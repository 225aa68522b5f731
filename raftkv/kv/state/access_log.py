"""The keys that an entry has changed and read, in order, for the clients that cache them (`router.tracking`).

Every change of a key rewrites or deletes its value row, so the entry's rows name the keys. If the entry holds commands
of this node's tracking clients, an `AccessLog` divides the rows between those commands and all others. As in Redis, a
name stands for that key in every database. Nothing here affects a row or a reply.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from msgspec import Struct

from raftkv.kv.rows.databases import space_of_value
from raftkv.kv.rows.store import Writes

ANYONE: Final = -1
"""The writer of a change that every client must hear of."""

Writers = dict[bytes, int]
"""For each changed key, the NOLOOP client that alone has changed it, or `ANYONE`."""


class Author(Struct, frozen=True, gc=False):
    """The `client` that sent a command. `writer` marks its changes. With a `ticket`, its reads are recorded too.

    With `only_keys`, nothing needs to be recorded unless the entry changes one of them.
    """

    client: int
    writer: int
    ticket: int | None = None
    only_keys: Collection[bytes] | None = None


_OTHERS: Final = Author(ANYONE, ANYONE)

Authors = Mapping[tuple[bytes, int], Mapping[int, Author]]
"""By the session and first sequence number of a session batch, and then by a command's position in it."""


class Access(Struct, gc=False):
    """What consecutive commands of one `author` did.

    Attributes:
        read: the keys that were read, each with whether it was left unchanged after its last read.
        overwritten: the keys that were changed after any read of them.
    """

    author: Author
    changed: Writers
    read: dict[bytes, bool]
    overwritten: list[bytes]


def changed_keys(names: Iterable[bytes], writer: int = ANYONE) -> Writers:
    """Return the keys whose value rows are among `names`."""
    return {space.key_of(name): writer for name in names if (space := space_of_value(name)) is not None}


def unattributed(rows: Writes) -> Access:
    """Return all changes of an entry with `rows`, without their authors."""
    return Access(_OTHERS, changed_keys(rows), {}, [])


def inferred_accesses(rows: Writes, authors: list[Author]) -> list[Access] | None:
    """Return the accesses of an entry with `rows`, or None if only an `AccessLog` can show what `authors` need."""
    if any(author.only_keys is None for author in authors):
        return None
    everything = unattributed(rows)
    changed = everything.changed.keys()
    if not all(changed.isdisjoint(author.only_keys or ()) for author in authors):
        return None
    return [*(Access(author, {}, {}, []) for author in authors), everything]


def keys_read_by(read: object) -> Iterator[bytes]:
    """Yield the keys in the fields of `read`. A test compares them with the key specifications of all reads."""
    yield from getattr(read, "keys", ())
    for field in ("key", "other"):
        if (key := getattr(read, field, None)) is not None:
            yield key
    for field in ("command", "combination", "request"):
        if (inner := getattr(read, field, None)) is not None:
            yield from keys_read_by(inner)


class AccessLog:
    """Records the `accesses` of one entry. Its methods take the entry's rows, just after a savepoint.

    Rows are in the order of their first change. So the changes since some moment are the rows that were added since
    then, and those that were `rewritten`. That does not hold across a flush, which invalidates everything anyway.
    """

    def __init__(self, authors: Authors) -> None:
        self.accesses: list[Access] = []
        self.rewritten: list[bytes] = []
        """The rows of the entry that the current author has changed again. Each savepoint adds to them."""
        self.records_reads = False
        self._authors = authors
        self._in_batch: Mapping[int, Author] = {}
        self._position = 0
        self._author = _OTHERS
        self._first_row = 0
        self._rewritten_before_transaction = 0
        self._reads: list[tuple[object, int, int]] = []
        """The current author's reads, each with the numbers of rows that it had added and rewritten before."""

    def begin_batch(self, session: bytes, first: int, duplicates: int) -> None:
        """Expect the commands of a session batch, except the leading `duplicates`."""
        self._in_batch, self._position = self._authors.get((session, first), {}), duplicates

    def next_has_other_author(self) -> bool:
        """Advance to the batch's next command, and return whether it needs `begin_access`."""
        self._position += 1
        return self._in_batch.get(self._position - 1, _OTHERS) is not self._author

    def begin_access(self, rows: Writes) -> None:
        """Attribute what follows to the author of the current command."""
        self.end_access(rows)
        self._author = self._in_batch.get(self._position - 1, _OTHERS)
        self.records_reads = self._author.ticket is not None

    def add_sets(self, keys: list[bytes], rows: Writes) -> None:
        """Record that the batch's first commands have set `keys` without savepoints (`kv.apply.set_runs`)."""
        if not keys:
            return
        changed: Writers = {}
        for position, key in enumerate(keys, self._position):
            writer = self._in_batch.get(position, _OTHERS).writer
            if changed.setdefault(key, writer) != writer:
                changed[key] = ANYONE
        self.accesses.append(Access(_OTHERS, changed, {}, []))
        self._position += len(keys)
        self._first_row = len(rows)

    def add_read(self, read: object, rows: Writes) -> None:
        """Record a read, which may be part of a transaction or script."""
        self._reads.append((read, len(rows) - self._first_row, len(self.rewritten)))

    def begin_transaction(self) -> None:
        """Set the point that `undo_transaction` returns to."""
        self._rewritten_before_transaction = len(self.rewritten)

    def undo_transaction(self) -> None:
        """Discard the changes of the current transaction or script. Its reads may still have decided its reply."""
        del self.rewritten[self._rewritten_before_transaction :]

    def end_batch(self, applied: int, rows: Writes) -> None:
        """Finish a batch, of which all but the first `applied` commands were deferred."""
        if applied < self._position and self.records_reads:
            self._author = _OTHERS
        self.end_access(rows)

    def end_access(self, rows: Writes) -> None:
        """Finish the current author's part of the entry."""
        added: list[bytes] = []
        if len(rows) > self._first_row:
            added += islice(reversed(rows), len(rows) - self._first_row)
            added.reverse()
        changed = changed_keys(self.rewritten + added, self._author.writer) if added or self.rewritten else {}
        if changed or self.records_reads:
            self.accesses.append(Access(self._author, changed, {}, []))
        if self._reads:
            self._order_reads(self.accesses[-1], added)
        self.rewritten.clear()
        self._author, self.records_reads, self._first_row = _OTHERS, False, len(rows)

    def _order_reads(self, access: Access, added: list[bytes]) -> None:
        """Move the reads into `access`. Going backwards shows which changes followed each."""
        later: Writers = {}
        while self._reads:
            read, added_before, rewritten_before = self._reads.pop()
            if len(added) > added_before or len(self.rewritten) > rewritten_before:
                later |= changed_keys(added[added_before:] + self.rewritten[rewritten_before:])
                del added[added_before:], self.rewritten[rewritten_before:]
            for key in keys_read_by(read):
                access.read.setdefault(key, key not in later)
                if key in later:
                    access.overwritten.append(key)
