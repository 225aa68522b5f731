"""What a command sees of the state: keys with values, under the clock of the log.

`Keyspace` reads. `Changes` also writes: it collects what a batch of commands does, as rows, so that all of it goes to the store in
one atomic write. Each command is a savepoint: `rollback` undoes what was done since `mark`.

What always holds: a value whose expiry has passed by the log's clock is not there, whether or not its row has been deleted yet. The
rows of `Changes` depend on the commands and the rows before them only, also in their order, because a digest is taken over them.

A hash, list, set or sorted set is a `Collection`, and each of its elements a row of its own, which only the commands of its type
understand. What is made the value of a key takes the place of whatever was there, also of a collection and its elements, whether or not
it had expired.

No command touches the rows of keys itself, and nothing here knows a command.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import Final, NoReturn

from xxhash import xxh3_64_digest

from raftkv.kv.cost_limits import LONG_BYTES, PASSED_ROWS, Budget, TakesLong
from raftkv.kv.encoding import (
    CLEARED_ROW,
    COLLECTIONS_ROW,
    DELETIONS,
    ELEMENTS,
    ELEMENTS_END,
    EXPIRIES,
    EXPIRIES_END,
    FIELD_EXPIRIES,
    FIELD_EXPIRIES_END,
    HASH,
    HEADER,
    HEADER_BYTES,
    SORTED_SET,
    STREAM,
    STRING,
    VALUES,
    VALUES_END,
    Value,
    decode_expiry_key,
    decode_header,
    decode_value,
    deletion_key,
    expiry_key,
    field_expiry_key,
    header,
    key_of_value,
    value_key,
    value_start,
)
from raftkv.kv.keyspace_values import WRONG_TYPE, Values
from raftkv.kv.pending_keys import PutNames
from raftkv.kv.replies import fail
from raftkv.kv.store import Rows, Writes
from raftkv.kv.types.collection import PREFIX_BYTES, Collection, decode_collection, number_of
from raftkv.kv.types.zset_bounds_cache import Edges, Ends
from raftkv.kv.v1_rules import SharedBudget
from raftkv.kv.versions import FIRST_VERSION

ELEMENTS_PER_TURN: Final = 2_000
"""So many elements a read may visit on the event loop."""

ELEMENTS_PER_COMMAND: Final = 100_000
"""So many elements a write may visit. `kv.cost_limits` has its other limits."""

_STEP_SHIFT: Final = 9
"""An element counts once more for each 512 bytes of it."""

_LONG_STEP_SHIFT: Final = 12
"""A value that is only looked at counts once more for each 4 KiB of it."""

STEPS_PER_TURN: Final = 20_000
"""After so many steps (`kv.cost_limits`) of applying an entry, others have their turn: some hundredths of a second."""

ROW_STEPS: Final = 8
"""As many steps as it takes to change a row, with what a command does around that."""

_SEEK_BYTES: Final = 64 << 10
"""Finding the first of several elements takes as long as reading so many bytes."""

_STEPS_PER_VISIT: Final = 4
"""A read pays for this many steps of work as for one visit."""

SEEK_STEPS: Final = 5
"""The work of finding the first of several elements."""

NAME_SHIFT: Final = 9
"""Building, hashing and looking up the name of a row is one step of work for every 2**9 bytes."""

_LOAD_PER_ROW: Final = 2
"""What a changed row adds to the load of its entry."""

FEW_ELEMENTS: Final = 64
"""Up to so many elements are deleted one by one, rather than as a range, which each later read has to skip for a while."""

_FEW_BYTES: Final = 64 << 10
"""So they are if they have no more bytes: to learn their names is to read them."""

_CLEARED: Final = (VALUES, ELEMENTS, EXPIRIES, FIELD_EXPIRIES)
"""The rows that go away with all keys."""


class Keyspace(Values):
    """The keys at one moment, for reading.

    Args:
        rows: the rows of the store.
        clock_ms: the log's clock, which decides what has expired.
        now_ms: the time to tell a client how long a key has left; the later of it and `clock_ms` is used. It decides nothing.
        visits: how many elements may be visited before `TakesLong` is raised; None for as many as there are.
    """

    _unpaid_work = 0

    def __init__(self, rows: Rows, clock_ms: int, now_ms: int = 0, visits: int | None = None) -> None:
        self._rows = rows
        self.clock_ms = clock_ms
        self.now_ms = max(clock_ms, now_ms)
        self._visits = visits

    @property
    def visits_left(self) -> int:
        """How many more elements may be visited, if that is bounded."""
        return self._visits or 0

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        self.read_bytes += _SEEK_BYTES
        found = super().elements(start, end, backwards=backwards)
        return found if self._visits is None else self._counted(found)

    def visit(self, size: int = 0) -> None:
        """Another element, of so many bytes, is visited: what goes through elements by their names says so here.

        Raises:
            TakesLong: these are too many.
        """
        self.spend(1 + (size >> _STEP_SHIFT))

    def look_up(self, count: int) -> None:
        """So many names are looked up that the command has brought along. Raises what `visit` does, for a read."""
        self.spend(count)

    def visit_value(self, size: int) -> None:
        """A value of so many bytes was read, which is not answered. Raises what `visit` does."""
        self.spend(1 + (size >> _LONG_STEP_SHIFT))

    def spend(self, steps: int) -> None:
        """Something takes as long as visiting so many elements.

        Raises:
            TakesLong: it is too much.
        """
        if self._visits is not None:
            if self._visits < steps:
                self._refuse()
            self._visits -= steps
            self._step(steps)

    def work(self, steps: int) -> None:
        """Count computation, in steps of about a microsecond, that does not follow from the number of elements visited. Raises what
        `spend` does."""
        visits, self._unpaid_work = divmod(self._unpaid_work + steps, _STEPS_PER_VISIT)
        self.spend(visits)

    def expect(self, count: int) -> None:
        """At least so many elements are going to be visited: who may not learns it before he begins. Raises what `visit` does."""
        if self._visits is not None and self._visits < count:
            self._refuse()

    def _counted(self, found: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for row in found:
            self.visit(len(row[0]) + len(row[1]))
            yield row

    def _refuse(self) -> NoReturn:
        raise TakesLong

    def _step(self, steps: int) -> None:
        """So many of the visits that are left have been used up."""

    def count(self) -> int:
        """How many keys there are. Visits every row, without its value."""
        rows = self._rows
        count = rows.count(VALUES, VALUES_END)
        for row, _ in rows.scan(EXPIRIES, expiry_key(self.clock_ms, b"")):
            due_ms, key = decode_expiry_key(row)
            value = rows.get(value_key(key))
            if value is not None and decode_header(value)[1] == due_ms:
                count -= 1
        return count

    def lives_ms(self) -> Iterator[int]:
        """How long each key that will expire still has."""
        rows = self._rows
        for row, _ in rows.scan(expiry_key(self.clock_ms, b""), EXPIRIES_END):
            due_ms, key = decode_expiry_key(row)
            value = rows.get(value_key(key))
            if value is not None and decode_header(value)[1] == due_ms:
                yield due_ms - self.clock_ms

    def scan(self, hashed: int) -> Iterator[tuple[bytes, bytes]]:
        """Value rows in the order of the hash of their key, from hash `hashed`, also those that have expired."""
        return self._rows.scan(value_start(hashed), VALUES_END)


class Changes(Keyspace):
    """The keys as a batch changes them. There is no counting and no scanning: no entry of the log may cost a visit of every key.

    Args:
        rows: the rows of the store before the batch.
        index: the index of the entry, which becomes the revision of what it writes.
        clock_ms: the log's clock for this batch.
        version: the version of the machine's rules to follow.
        collections: how many collections there are.
        ends: what `kv.types.zset_bounds_cache` remembers of those before.
        steps_per_turn: see `turn_is_over`.
    """

    cleared = False
    first_due_ms: int | None = None
    _made = 0
    """The numbers that this batch has given."""
    _mark = 0
    _transaction: dict[object, tuple[bytes, bytes | None] | Callable[[], None]] | None = None
    """What undoes the transaction under way, up to the last mark. Of a row that is changed again and again it has the first value alone:
    each may be long."""
    _transaction_mark = 0
    _changed_again = 0
    """How often a row was changed that had been changed before, or a change was undone."""
    _turn = 0
    """How many steps had been taken when this turn began."""

    def __init__(
        self,
        rows: Rows,
        index: int,
        clock_ms: int,
        version: int,
        collections: int = 0,
        ends: dict[bytes, Ends] | None = None,
        steps_per_turn: int = STEPS_PER_TURN,
    ) -> None:
        super().__init__(rows, clock_ms, visits=ELEMENTS_PER_COMMAND)
        self.index = index
        self.version = version
        self.rows: Writes = {}
        self.faults: list[Exception] = []
        """Commands that failed for a reason that is a bug here."""
        self.budget = SharedBudget() if version == FIRST_VERSION else Budget()
        self.collections = collections
        """How many there are now."""
        self._dropped: list[tuple[bytes, bytes]] = []
        """Ranges of elements that go away."""
        self._cut: set[bytes] = set()
        """The prefixes of the collections that had such a range: its rows are still found, so what is left is not gone through."""
        self._undo: list[tuple[bytes, bytes | None] | Callable[[], None]] = []
        self._steps_per_turn = steps_per_turn
        self.pushed: dict[bytes, None] = {}
        """Keys of collections that have gained elements, or were moved to, and of streams that are gone, in order: what blocked clients may
        wait for. It is not undone, so that the element may be gone, or never have been there."""
        self._plain_header = header(STRING, index, 0)
        self._ends = ends or {}

    @cached_property
    def edges(self) -> Edges:
        """Where sorted sets begin and end."""
        return Edges(self._ends)

    @cached_property
    def _put_names(self) -> PutNames:
        return PutNames()

    def row(self, name: bytes) -> bytes | None:
        """The value of a row, as changed so far."""
        if len(name) >> NAME_SHIFT:
            self.budget.work(len(name) >> NAME_SHIFT)
        if name in self.rows:
            return self.rows[name]
        return None if self.cleared and name[:1] in _CLEARED else self._rows.get(name)

    def value(self, key: bytes) -> Value | None:
        """As changed so far.

        Raises:
            CommandError: the commands of this entry have read too much of long values.
        """
        self.budget.look(key)
        value = super().value(key)
        if value is not None:
            self.budget.read(key, len(value.data))
        return value

    def string(self, key: bytes) -> bytes | None:
        """As changed so far.

        Raises:
            CommandError: WRONGTYPE; or as `value`.
        """
        self.budget.look(key)
        data = super().string(key)
        if data is not None:
            self.budget.read(key, len(data))
        return data

    def long_row(self, name: bytes) -> bytes | None:
        """As changed so far.

        Raises:
            CommandError: the commands of this entry have read too much of long values.
        """
        self.budget.look(name)
        data = self.row(name)
        if data is not None and len(data) > LONG_BYTES:  # what most writes look at is short
            self.read_bytes += len(data)
            self.budget.read(name, len(data))
        return data

    def count(self) -> int:
        return fail("the number of keys cannot be told inside of a transaction")

    def scan(self, hashed: int) -> Iterator[tuple[bytes, bytes]]:
        return fail("the keys cannot be visited inside of a transaction")

    # Values of keys.

    def put_string(self, key: bytes, data: bytes) -> None:
        """Make `data` the value of `key`, for ever, whatever was there. Unless there are collections it reads nothing, and calls nothing
        of ours: it is hot."""
        name = VALUES + xxh3_64_digest(key) + key
        rows = self.rows
        if self.collections:
            self._displace(name)
        if name in rows:
            self._undo.append((name, rows[name]))
        rows[name] = self._plain_header + data

    def put_strings(self, strings: Mapping[bytes, bytes]) -> None:
        """As `put_string` for each of `strings`, where there are no collections: nothing can fail there, so nothing will be undone."""
        start = self._plain_header
        self.rows.update({VALUES + xxh3_64_digest(key) + key: start + data for key, data in strings.items()})
        self.mark()

    def put(self, key: bytes, kind: int, data: bytes, expiry_ms: int, before: Value | None) -> None:
        """Make `data` of type `kind` the value of `key` until `expiry_ms` (0: for ever). `before` is its value until now. A collection
        that is there stays when it is what is put."""
        name = value_key(key)
        if self.collections and (before is None or before.type != STRING):
            self._displace(name, None if kind == STRING else data)
        self.put_row(name, header(kind, self.index, expiry_ms) + data)
        due_before_ms = 0 if before is None else before.expiry_ms
        if due_before_ms == expiry_ms:
            return
        if due_before_ms:
            self.put_row(expiry_key(due_before_ms, key), None)
        if expiry_ms:
            self.put_row(expiry_key(expiry_ms, key), b"")
            self._is_due(expiry_ms)

    def _is_due(self, due_ms: int) -> None:
        if self.first_due_ms is None or due_ms < self.first_due_ms:
            self.first_due_ms = due_ms

    def put_anew(self, key: bytes, kind: int, data: bytes, expiry_ms: int, before: Value | None) -> None:
        """As `put`, for `data` that was there already, or was made of what was, so that a short command may write a long value.

        Raises:
            CommandError: the commands of this entry have written too much so.
        """
        self.budget.write(key, len(data))
        self.put(key, kind, data, expiry_ms, before)

    def delete(self, key: bytes, before: Value) -> None:
        """Delete `key`, whose value until now is `before`."""
        self._remove(value_key(key), before.type)
        self.put_row(deletion_key(key), self.index.to_bytes(8))
        if before.expiry_ms:
            self.put_row(expiry_key(before.expiry_ms, key), None)

    def _remove(self, name: bytes, kind: int) -> None:
        """Delete the value row `name`, which need not be that of a live key, and what belongs to a value of type `kind`."""
        if self.collections and kind != STRING:
            self._displace(name)
        self.put_row(name, None)

    def expire(self, key: bytes, row: bytes) -> None:
        """Delete the value row of `key`, which is `row` and has expired. For `revision` nothing changes."""
        kind, _, revision, _ = HEADER.unpack_from(row)
        self._remove(value_key(key), kind)
        name = deletion_key(key)
        if revision > self._number(name):
            self.put_row(name, int(revision).to_bytes(8))

    def move(self, key: bytes, to: bytes, before: Value, displaced: Value | None) -> None:
        """Make the value `before` of `key` that of `to`, where `displaced` was, with its expiry. Costs the same for every size."""
        name = value_key(key)
        self.put_row(name, None)
        self.put_row(deletion_key(key), self.index.to_bytes(8))
        if before.expiry_ms:
            self.put_row(expiry_key(before.expiry_ms, key), None)
        self.put_anew(to, before.type, before.data, before.expiry_ms, displaced)
        if before.type == HASH and (due_ms := decode_collection(key, before).first):
            self.put_row(field_expiry_key(due_ms, key), None)
            self.put_row(field_expiry_key(due_ms, to), b"")
        if before.type != STRING:
            self.pushed[to] = None
        if before.type == STREAM:
            self.pushed[key] = None

    def clear(self) -> None:
        """Delete every key, at the same cost for one and for a million. Only what this batch has changed is gone through.

        Raises:
            CommandError: others of this entry have done so too often.
        """
        self.budget.overhead(len(self.rows) >> 1)
        before = self.rows, self.cleared, self.collections, self._dropped
        empty = self._is_empty()

        def undo() -> None:
            self.rows, self.cleared, self.collections, self._dropped = before

        self._undo.append(undo)
        self.rows = {name: row for name, row in self.rows.items() if name.startswith(DELETIONS) or name == CLEARED_ROW}
        self._dropped = []
        self.cleared = True
        self._count(-self.collections)
        if not empty:
            self.put_row(CLEARED_ROW, self.index.to_bytes(8))

    def _is_empty(self) -> bool:
        """Whether there is no value row. It may say no where only this batch has deleted the last one."""
        changed = any(row is not None and name.startswith(VALUES) for name, row in self.rows.items())
        return not changed and (self.cleared or next(self._rows.scan(VALUES, VALUES_END, limit=1), None) is None)

    # Collections.

    def open(self, key: bytes, kind: int) -> Collection:
        """The collection of type `kind` at `key`, or a new one, which is there when it has elements and has been saved.

        Raises:
            CommandError: WRONGTYPE.
        """
        row = self.long_row(value_key(key))
        if row is not None:
            found, expiry_ms = decode_header(row)
            if not 0 < expiry_ms < self.clock_ms:
                return decode_collection(key, decode_value(row)) if found == kind else fail(WRONG_TYPE, "WRONGTYPE")
            self.expire(key, row)  # with all that belongs to it, before the same is made for the new one
        return Collection(key, kind, self.new_number(), 0, 0, 0)

    def new_number(self) -> bytes:
        """A number that no collection has had, and nothing in one."""
        self._made += 1
        return number_of(self.index, self._made)

    def save(self, collection: Collection) -> None:
        """Keep what was done to a collection: its key is written, or deleted with the last element."""
        key = collection.key
        before = self.value(key)
        if collection.count:
            if before is None:
                self._count(1)
            self.put(key, collection.kind, collection.encode(), collection.expiry_ms, before)
        elif before is not None:
            self._count(-1)
            self.note_first_due(collection, 0)
            self.put_row(value_key(key), None)
            self.put_row(deletion_key(key), self.index.to_bytes(8))
            if before.expiry_ms:
                self.put_row(expiry_key(before.expiry_ms, key), None)

    def note_first_due(self, collection: Collection, due_ms: int) -> None:
        """No field of a hash is due before `due_ms`, and none ever if that is 0. The collection is to be saved."""
        if collection.kind != HASH or collection.first == due_ms:
            return
        if collection.first:
            self.put_row(field_expiry_key(collection.first, collection.key), None)
        if due_ms:
            self.put_row(field_expiry_key(due_ms, collection.key), b"")
            self._is_due(due_ms)
        collection.first = due_ms

    def keep(self, collection: Collection) -> None:
        """As `save`, for a collection that is there, where nothing was done that concerns who watches its key."""
        name = value_key(collection.key)
        row = self.row(name)
        if row is not None and row[HEADER_BYTES:] != collection.encode():
            self.put_row(name, row[:HEADER_BYTES] + collection.encode())

    def put_element(self, collection: Collection, name: bytes, value: bytes | None) -> None:
        """Change the row `name` of an element of `collection`; None deletes it."""
        if value is None:
            gone = self._put_names.gone
            gone[collection.prefix] = gone.get(collection.prefix, 0) + 1
        elif self.rows.get(name) is None:
            self._put_names.new.setdefault(collection.prefix, []).append(name)
        self.put_row(name, value)
        if value is not None and collection.kind == SORTED_SET:
            self._remember(self.edges.added(name))

    def _remember(self, undo: Callable[[], None] | None) -> None:
        if undo is not None:
            self._undo.append(undo)

    def put_elements(self, collection: Collection, rows: Sequence[tuple[bytes, bytes]]) -> None:
        """As `put_element` for each of `rows`."""
        for name, value in rows:
            self.put_element(collection, name, value)

    def drop_elements(self, collection: Collection) -> None:
        """Delete the rows of all elements of `collection`, at the same cost for many and for a million, and whatever their size."""
        start, end = collection.prefix, collection.end
        if max(collection.count, collection.group_rows) <= FEW_ELEMENTS and collection.prefix not in self._cut:
            names = self._few_names(collection)
            if names is not None:
                for name in names:
                    self.put_row(name, None)
                return
        self.drop_range(collection, start, end)

    def _few_names(self, collection: Collection) -> list[bytes] | None:
        """The rows of the elements of `collection`, which are few; None if they are long."""
        self.budget.look(collection.prefix)
        names: list[bytes] = []
        size = 0
        for name, value in self.walk(*collection.bounds):
            names.append(name)
            size += len(value)
            if size > _FEW_BYTES:
                break
        self.read_bytes += size
        self.budget.read(collection.prefix, size)
        return names if size <= _FEW_BYTES else None

    def has_cut(self, collection: Collection) -> bool:
        """Whether a range of elements of `collection` has been deleted by this batch: see `drop_range`."""
        return collection.prefix in self._cut

    def drop_range(self, collection: Collection, start: bytes, end: bytes) -> None:
        """Delete the rows start <= row < end of elements of `collection`, at the same cost for few and for a million. None of them may
        be looked for by this batch, until it is put again."""
        for name in self._put_names.between(self.rows, collection.prefix, start, end):
            if name in self.rows:
                self.put_row(name, None)  # ranges go away before rows are written
        self._cut.add(collection.prefix)
        dropped = self._dropped
        dropped.append((start, end))

        def undo() -> None:
            dropped.pop()  # what was dropped later has been undone

        self._undo.append(undo)

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """As changed so far, and also by what is done to rows while they are gone through.

        Raises:
            CommandError: while it goes through them: the command, or those of this entry together, would visit too many.
        """
        self.budget.step(
            0
        )  # an element is read before its length is known, so not even one is when too many steps were taken
        return self._counted(self.walk(start, end, backwards=backwards))

    def expect(self, count: int) -> None:
        """As for any `Keyspace`. Raises what `elements` would in the end."""
        super().expect(count)
        self.budget.expect(count)

    def work(self, steps: int) -> None:
        """See `Budget.work`."""
        self.budget.work(steps)

    def look_up(self, count: int) -> None:
        """An entry has time for as many names as it holds."""

    def _refuse(self) -> NoReturn:
        fail(
            f"the command would visit more than {ELEMENTS_PER_COMMAND} elements, the limit for one write; split it into smaller commands"
        )

    def _step(self, steps: int) -> None:
        self.budget.step(steps)

    def walk(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """As `elements`, uncounted but for the rows that it passes over: for what is bounded otherwise, so that nothing counts twice."""
        self.budget.work(SEEK_STEPS)
        looking = self.edges.looking(start, end)
        if looking is not None:
            return self._from_edge(looking, start, self._walk(*self.edges.within(start, end), backwards), backwards)
        return self._walk(*self.edges.within(start, end), backwards)

    def _from_edge(
        self, looking: int, area: bytes, found: Iterator[tuple[bytes, bytes]], backwards: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        for row in found:
            self._remember(self.edges.found(looking, area, row[0], backwards=backwards))
            yield row
            break
        yield from found

    def _walk(self, start: bytes, end: bytes, backwards: bool) -> Iterator[tuple[bytes, bytes]]:
        stored = iter(()) if self.cleared or start >= end else self._rows.scan(start, end, backwards=backwards)
        prefix = start[:PREFIX_BYTES]
        if not self._put_names.has(prefix):
            return stored
        return self._merged(
            stored, self._put_names.between(self.rows, prefix, start, end, backwards=backwards), backwards
        )

    def _merged(
        self, stored: Iterator[tuple[bytes, bytes]], put: Iterator[bytes], backwards: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        next_put = next(put, None)
        passed = 0
        for name, value in stored:
            while next_put is not None and (next_put > name if backwards else next_put < name):
                new = self.rows.get(next_put)
                if new is not None:
                    yield next_put, new
                next_put = next(put, None)
            if next_put == name:
                next_put = next(put, None)
            now = self.rows.get(name, value)
            if now is not None:
                yield name, now
                continue
            passed += 1
            if passed % PASSED_ROWS == 0:
                self.budget.overhead(1)
        while next_put is not None:
            new = self.rows.get(next_put)
            if new is not None:
                yield next_put, new
            next_put = next(put, None)

    def _displace(self, name: bytes, stays: bytes | None = None) -> None:
        """The value row `name` is about to be written: if it is that of a collection other than `stays`, its elements go away."""
        row = self.long_row(name)
        if row is None or row[0] == STRING:
            return
        value = decode_value(row)
        collection = decode_collection(key_of_value(name), value)
        if stays is None or not stays.startswith(collection.number):
            self.drop_elements(collection)
            if value.type == HASH and collection.first:
                self.drop_elements(collection.expiries)
                self.note_first_due(collection, 0)
            self._count(-1)
            if value.type == STREAM:
                self.pushed[collection.key] = None

    def _count(self, difference: int) -> None:
        """There are more or fewer collections."""
        before = self.collections

        def undo() -> None:
            self.collections = before

        self._undo.append(undo)
        self.collections += difference
        self.put_row(COLLECTIONS_ROW, self.collections.to_bytes(8) if self.collections else None)

    # Rows.

    def put_row(self, name: bytes, value: bytes | None) -> None:
        """Change a row; None deletes it."""
        rows = self.rows
        if name in rows:
            self._undo.append((name, rows[name]))
        rows[name] = value

    def mark(self) -> None:
        """Here is where `rollback` goes back to."""
        if self._undo:
            self._changed_again += len(self._undo)
            if self._transaction is not None:
                for each in self._undo:
                    self._transaction.setdefault(each if callable(each) else each[0], each)
            self._undo.clear()
        self._mark = len(self.rows)
        self._visits = ELEMENTS_PER_COMMAND

    def begin_transaction(self) -> None:
        """Here is where `undo_transaction` goes back to, over what is marked in between."""
        self.mark()
        self._transaction, self._transaction_mark = {}, self._mark

    def end_transaction(self) -> None:
        """Everything since `begin_transaction` stays."""
        self._transaction = None

    def undo_transaction(self) -> None:
        """Undo every change since `begin_transaction`."""
        self.mark()
        self._changed_again += self._mark - self._transaction_mark
        self._undo, self._transaction, self._mark = [*(self._transaction or {}).values()], None, self._transaction_mark
        self.rollback()

    @property
    def steps_of_turn(self) -> int:
        """How many steps this turn has taken."""
        return self.budget.total_steps + ROW_STEPS * (self._mark + self._changed_again) - self._turn

    @property
    def load(self) -> int:
        """What the entry has cost so far, in steps. A machine rule: it decides which commands are deferred (`kv.deferral`)."""
        return self.budget.load + _LOAD_PER_ROW * len(self.rows)

    def turn_is_over(self) -> bool:
        """A command has been applied: whether it is somebody else's turn before the next. Then the next turn of this begins."""
        self.mark()
        steps = self.steps_of_turn
        if steps < self._steps_per_turn:
            return False
        self._turn += steps
        return True

    def rollback(self) -> None:
        """Undo every change since `mark`. Rows are in the order in which they were first changed, so the new ones are the last."""
        while self._undo:
            last = self._undo.pop()
            if callable(last):
                last()
            else:
                name, value = last
                self.rows[name] = value
                if value is not None and name.startswith(ELEMENTS):  # its name may have been removed while it was gone
                    self._put_names.new.setdefault(name[:PREFIX_BYTES], []).append(name)
        while len(self.rows) > self._mark:
            self.rows.popitem()

    @property
    def ranges(self) -> tuple[tuple[bytes, bytes], ...]:
        """The ranges of rows that go away before `rows` are written."""
        cleared = (
            ((VALUES, VALUES_END), (ELEMENTS, ELEMENTS_END), (EXPIRIES, FIELD_EXPIRIES_END)) if self.cleared else ()
        )
        return (*cleared, *self._dropped)
