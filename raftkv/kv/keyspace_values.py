"""The values of keys, under the clock of the log, as `kv.keyspace` has them read.

What always holds: a value whose expiry has passed by that clock is not there, whether or not its row has been deleted yet.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from xxhash import xxh3_64_digest

from raftkv.kv.encoding import (
    CLEARED_ROW,
    HEADER,
    HEADER_BYTES,
    MAX_MS,
    STRING,
    VALUES,
    Value,
    cut_off,
    decode_value,
    deletion_key,
    value_key,
)
from raftkv.kv.replies import fail
from raftkv.kv.store import Rows
from raftkv.kv.types.collection import Collection, decode_collection

WRONG_TYPE: Final = "Operation against a key holding the wrong kind of value"


class Values:
    """What `kv.keyspace.Keyspace` knows of the values of keys."""

    _rows: Rows
    clock_ms: int
    """The log's clock, which decides what has expired."""
    offset_ms = 0
    """The wall clock minus the log's clock. Stored times are on the log's clock; absolute times of clients are on the wall clock."""
    read_bytes = 0
    """Bytes of the values that were read. Each is read whole, however little of it is asked for."""

    def to_log_time(self, wall_ms: int) -> int:
        """The time on the log's clock for a client's absolute time. An offset never turns it into 0, which stands for "never"."""
        return max(wall_ms - self.offset_ms, 1) if self.offset_ms else wall_ms

    def to_wall_time(self, log_ms: int) -> int:
        """The absolute time to show to a client for a time on the log's clock."""
        return min(max(log_ms + self.offset_ms, 0), MAX_MS) if self.offset_ms else log_ms

    def row(self, name: bytes) -> bytes | None:
        """The value of a row."""
        return self._rows.get(name)

    def long_row(self, name: bytes) -> bytes | None:
        """The value of a row that may be long: of a key, or of an element."""
        row = self.row(name)
        if row is not None:
            self.read_bytes += len(row)
        return row

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """The rows start <= row < end of elements of one collection, in order, or backwards from the last one."""
        return self._rows.scan(start, end, backwards=backwards)

    def collection(self, key: bytes, kind: int) -> Collection | None:
        """The collection of type `kind` at `key`, or None.

        Raises:
            CommandError: WRONGTYPE.
        """
        value = self.value(key)
        if value is None:
            return None
        if value.type != kind:
            fail(WRONG_TYPE, "WRONGTYPE")
        return decode_collection(key, value)

    def revision(self, key: bytes) -> int:
        """A number that is another one after every change of `key`: the entry that wrote its value; or when it has none, one less than
        zero, that tells when it or another key of its bucket was deleted last, or all were.

        A value that expires was deleted by the entry that wrote it, as it were: so the number is the same before and after its row
        goes away, and a key that came and expired is not taken for one that was never there.
        """
        row = self.long_row(value_key(key))
        gone = max(self._number(deletion_key(key)), self._number(CLEARED_ROW))
        if row is None:
            return -1 - gone
        _, _, revision, expiry_ms = HEADER.unpack_from(row)
        return -1 - max(gone, revision) if 0 < expiry_ms < self.clock_ms else int(revision)

    def _number(self, name: bytes) -> int:
        row = self.row(name)
        return 0 if row is None else int.from_bytes(row)

    def value(self, key: bytes) -> Value | None:
        """The value of `key`, whatever its type, or None."""
        row = self.row(value_key(key))
        if row is None:
            return None
        self.read_bytes += len(row)
        value = decode_value(row)
        return None if 0 < value.expiry_ms < self.clock_ms else value

    def string(self, key: bytes) -> bytes | None:
        """The string at `key`, or None.

        Raises:
            CommandError: WRONGTYPE.
        """
        row = self.row(VALUES + xxh3_64_digest(key) + key)
        if row is None:
            return None
        if len(row) < HEADER_BYTES:
            cut_off(row)
        self.read_bytes += len(row)
        kind, _, _, expiry_ms = HEADER.unpack_from(row)
        if 0 < expiry_ms < self.clock_ms:
            return None
        if kind != STRING:
            fail(WRONG_TYPE, "WRONGTYPE")
        return row[HEADER_BYTES:]


def string_of(value: Value) -> bytes:
    """The string that `value` is.

    Raises:
        CommandError: WRONGTYPE.
    """
    if value.type != STRING:
        fail(WRONG_TYPE, "WRONGTYPE")
    return value.data
