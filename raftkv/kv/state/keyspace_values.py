"""The base class of `Keyspace`: decodes the values of keys and hides the expired ones.

A value that has expired by the log clock is invisible, whether or not its row has been deleted.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from xxhash import xxh3_64_digest

from raftkv.kv.replies import fail
from raftkv.kv.rows.databases import PLACEMENT, SPACES, SWAPS_ROW, UNSWAPPED
from raftkv.kv.rows.encoding import (
    CHUNKED_STRING,
    HEADER,
    HEADER_BYTES,
    MAX_MS,
    STRING,
    Metadata,
    Value,
    decode_header,
    decode_value,
    raise_truncated,
)
from raftkv.kv.rows.store import Rows
from raftkv.kv.state import deletions
from raftkv.kv.types import chunked_string
from raftkv.kv.types.chunked_string import ChunkedString, Sliceable
from raftkv.kv.types.collection import Collection, decode_collection

WRONG_TYPE: Final = "Operation against a key holding the wrong kind of value"


class Values:
    """Looks up values by key. `kv.state.keyspace.Keyspace` adds the cost accounting."""

    _rows: Rows
    clock_ms: int
    """The log clock, which decides what has expired."""
    offset_ms = 0
    """The wall clock minus the log clock. Stored times use the log clock; clients' absolute times use
    the wall clock."""
    read_bytes = 0
    """Total bytes of the values read."""
    lookups = 0
    """How many values were looked up, and `misses` how many of them did not exist."""
    misses = 0
    database = 0
    """The selected database."""
    space = SPACES[0]
    """Where the keys of the selected database are. After a SWAPDB, even database 0 must be selected first."""

    @property
    def source(self) -> Rows:
        """The rows that are read."""
        return self._rows

    def intercept(self, wrap: Callable[[Rows], Rows]) -> None:
        """From now on, access the rows through what `wrap` returns for them."""
        self._rows = wrap(self._rows)

    def select(self, database: int) -> None:
        """Look up keys in `database` from now on."""
        self.database = database
        self.space = SPACES[self._placement()[0]]

    @contextmanager
    def selected(self, database: int) -> Iterator[None]:
        """Select `database` for a block."""
        before = self.database
        self.select(database)
        try:
            yield
        finally:
            self.select(before)

    def _swaps(self) -> bytes | None:
        """Return `SWAPS_ROW`, free of charge."""
        return self._rows.get(SWAPS_ROW)

    def _placement(self) -> tuple[int, int]:
        """Return the space of the selected database, and the revision of its last swap."""
        return PLACEMENT.unpack_from(self._swaps() or UNSWAPPED, PLACEMENT.size * self.database)

    def to_log_time(self, wall_ms: int) -> int:
        """Convert a client's absolute time to the log clock. The offset never turns it into 0, which means "never"."""
        return max(wall_ms - self.offset_ms, 1) if self.offset_ms else wall_ms

    def to_wall_time(self, log_ms: int) -> int:
        """Convert a time on the log clock to the absolute time shown to clients."""
        return min(max(log_ms + self.offset_ms, 0), MAX_MS) if self.offset_ms else log_ms

    def row(self, name: bytes) -> bytes | None:
        """Return the value of a row, or None."""
        return self._rows.get(name)

    def long_row(self, name: bytes) -> bytes | None:
        """Like `row`, for a value or element row that may be long. Counts the bytes read."""
        row = self.row(name)
        if row is not None:
            self.read_bytes += len(row)
        return row

    def chunk_rows(self, names: list[bytes]) -> list[bytes | None]:
        """Like `long_row` for each of `names`, which are chunks of one string. Charges an entry nothing."""
        chunks = self._look_up_together(names)
        self.read_bytes += sum(map(len, filter(None, chunks)))
        return chunks

    def _look_up_together(self, names: list[bytes]) -> list[bytes | None]:
        return list(map(self.row, names))

    def charge_string_read(self, key: bytes, size: int) -> None:
        """Charge an entry for having read `size` bytes of the string at `key`."""

    def metadata(self, key: bytes) -> Metadata | None:
        """Like `value`, for a command that does not need the data of a string."""
        row = self.row(self.space.value_key(key))
        self.lookups += 1
        if row is not None:
            self.read_bytes += len(row)
            kind, expiry_ms = decode_header(row)
            if not 0 < expiry_ms < self.clock_ms:
                if kind == CHUNKED_STRING:
                    return Metadata(STRING, expiry_ms, chunked_string.length_of(row), row, chunked=True)
                return Metadata(kind, expiry_ms, len(row) - HEADER_BYTES, row)
        self.misses += 1
        return None

    def string_length(self, key: bytes) -> int:
        """Like `string`, but return only the length; 0 for a missing key."""
        found = Values.metadata(self, key)  # as in `string`, a value of another type is not charged
        if found is None:
            return 0
        if found.type != STRING:
            fail(WRONG_TYPE, "WRONGTYPE")
        if not found.chunked:
            self.charge_string_read(key, found.size)
        return found.size

    def sliceable_string(self, key: bytes) -> Sliceable | None:
        """Like `string`, but read the chunks of a long one only when it is sliced."""
        value = Values.value(self, key, joined=False)  # as in `string`, a value of another type is not charged
        if value is None:
            return None
        if value.type != STRING:
            return self.sliceable(key, value)
        self.charge_string_read(key, len(value.data))
        return value.data

    def sliceable(self, key: bytes, value: Value) -> Sliceable:
        """Like `string_of`, for a `value` of `key` that has not been joined."""
        if value.type == CHUNKED_STRING:
            return ChunkedString(self, decode_collection(key, value))
        return string_of(value)

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the element rows start <= row < end of one collection, in ascending or descending order."""
        return self._rows.scan(start, end, backwards=backwards)

    def collection(self, key: bytes, kind: int) -> Collection | None:
        """Return the collection of type `kind` at `key`, or None.

        Raises:
            CommandError: WRONGTYPE.
        """
        value = self.value(key, joined=False)
        if value is None:
            return None
        if value.type != kind:
            fail(WRONG_TYPE, "WRONGTYPE")
        return decode_collection(key, value)

    def revision(self, key: bytes) -> int:
        """Return a number that changes whenever `key` changes, for WATCH.

        For an existing key it is the index of the entry that wrote the value. For a missing key it is -1 minus the
        index of the last deletion in the key's hash bucket, or of the last flush if that is later. A SWAPDB counts as a
        write or deletion of every key.

        An expired value counts as deleted by the entry that wrote it. So the revision is the same before and after its
        row is removed, and a key that was created and then expired differs from one that never existed.
        """
        return self._revision(key, deletions.last_in_bucket(self.row(self.space.deletion_key(key))))

    def _revision(self, key: bytes, deleted: int) -> int:
        """Return the revision of `key`, given that of its last deletion."""
        row = self.long_row(self.space.value_key(key))
        swapped = self._placement()[1]
        gone = max(deleted, self._number(self.space.cleared_row), swapped)
        if row is None:
            return -1 - gone
        _, _, revision, expiry_ms = HEADER.unpack_from(row)
        return -1 - max(gone, revision) if 0 < expiry_ms < self.clock_ms else max(int(revision), swapped)

    def _number(self, name: bytes) -> int:
        row = self.row(name)
        return 0 if row is None else int.from_bytes(row)

    def value(self, key: bytes, joined: bool = True) -> Value | None:
        """Return the value of `key`, of any type, or None.

        Without `joined`, no chunks are read: a long string may have the type `CHUNKED_STRING`, and data that only
        locates it, as that of a collection does.
        """
        row = self.row(self.space.value_key(key))
        self.lookups += 1
        if row is not None:
            self.read_bytes += len(row)
            value = decode_value(row)
            if not 0 < value.expiry_ms < self.clock_ms:
                return self.joined(row) if value.type == CHUNKED_STRING and joined else value
        self.misses += 1
        return None

    def joined(self, row: bytes) -> Value:
        """Return the whole `STRING` for a value row of the type `CHUNKED_STRING`."""
        _, _, revision, expiry_ms = HEADER.unpack_from(row)
        return Value(STRING, revision, expiry_ms, chunked_string.join(row, self.chunk_rows), chunked=True)

    def string(self, key: bytes) -> bytes | None:
        """Return the string at `key`, or None.

        Raises:
            CommandError: WRONGTYPE.
        """
        row = self.row(self.space.values + xxh3_64_digest(key) + key)
        self.lookups += 1
        if row is None:
            self.misses += 1
            return None
        if len(row) < HEADER_BYTES:
            raise_truncated(row)
        self.read_bytes += len(row)
        kind, _, _, expiry_ms = HEADER.unpack_from(row)
        if 0 < expiry_ms < self.clock_ms:
            self.misses += 1
            return None
        if kind == STRING:
            return row[HEADER_BYTES:]
        if kind != CHUNKED_STRING:
            fail(WRONG_TYPE, "WRONGTYPE")
        return chunked_string.join(row, self.chunk_rows)


def string_of(value: Value) -> bytes:
    """Return the data of a string value.

    Raises:
        CommandError: WRONGTYPE.
    """
    if value.type != STRING:
        fail(WRONG_TYPE, "WRONGTYPE")
    return value.data
