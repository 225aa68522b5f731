"""Spares a plain SET the read of its key, which in a large store costs more than the rest of applying it.

A SET reads its key only to find a collection or a TTL, whose other rows it must delete, or a long string, for which it
is charged. This Bloom filter holds the value rows of those kinds. It is local to a node and is not stored. Instead,
SETs pay for a scan that builds it in small steps, so a node that serves none spends nothing on it.

Invariant: in the part of a space that the scan has passed, each row of those kinds is in the filter. Leaving out the
read of any other row changes no result and no cost, so replicas need not have the same filter.

Among a million keys, that read costs three times as much as the write with its flushes and compactions. A `SET` with a
TTL always reads, because it must find the old entry in the expiry index.

After a start or a snapshot, each `SET` advances a scan of the keys by 8 rows, and an entry by at most 2,048. Keys that
the scan has not reached are read as usual. The filter is also rebuilt after about 4 million new such keys, which drops
the deleted ones.
"""

from collections.abc import Collection, Iterable
from typing import Final

from xxhash import xxh32_intdigest

from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.rows.databases import SPACES, Space
from raftkv.kv.rows.encoding import EXPIRY_FIELD, NO_EXPIRY, STRING
from raftkv.kv.rows.store import Rows
from raftkv.kv.types.collection import prefix_end

FILTER_BYTES: Final = 2 << 20
"""With a million such rows, 6% of the SETs of other keys still read."""

_ROWS_PER_SET: Final = 8
"""How far each SET advances the scan. That costs about as much as one read."""

_MIN_STEP_ROWS: Final = 64
_MAX_STEP_ROWS: Final = 2_048
"""A step runs on the event loop, and takes 2 to 5 ms."""

_SEEK_ROWS: Final = 16
_BYTES_PER_ROW: Final = 512
"""A seek, and this many bytes of a value, count as rows of a step."""

_VALUE_PREFIXES: Final = tuple({space.values[:2] for space in SPACES})


class OverwriteFilter:
    """The filter of one store, whose writer calls `written` after each batch."""

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self.bits = bytearray()
        """Empty until the scan begins. Until then, batches need not be added."""
        self.credit = 0
        """The rows that the next step may scan in `_space`. Negative until SETs have paid for a long value."""
        self._space = SPACES[0]
        self._scanned_until = [space.values for space in SPACES]
        self._bits_set = 0
        """By batches, not by the scan."""

    def must_read(self, names: Collection[bytes], space: Space) -> list[bytes]:
        """Return those of the value rows `names` in `space` that may hold a collection, a TTL or a long string."""
        bits, until = self.bits, self._scanned_until[space.number]
        if until != space.values_end:
            self._space, self.credit = space, min(self.credit + _ROWS_PER_SET * len(names), _MAX_STEP_ROWS)
        return [
            name
            for name in names
            if name >= until or bits[((slot := xxh32_intdigest(name)) >> 3) % FILTER_BYTES] >> (slot & 7) & 1
        ]

    def written(self, names: Iterable[bytes], rows: Rows) -> None:
        """Add `names`, the `members` of a batch that was written to `rows`. Then scan as far as SETs have paid for.

        Raises:
            StorageError: the store cannot be read.
        """
        self._bits_set += self._set_bits(names)
        if self._bits_set > 2 * FILTER_BYTES:  # a quarter of all bits; only a new scan drops those of deleted keys
            self._reset()
        elif self.credit >= _MIN_STEP_ROWS:
            self._scan(rows)

    def _set_bits(self, names: Iterable[bytes]) -> int:
        bits, count = self.bits, 0
        for slot in map(xxh32_intdigest, names):
            at, bit = (slot >> 3) % FILTER_BYTES, 1 << (slot & 7)
            if not bits[at] & bit:
                bits[at] |= bit
                count += 1
        return count

    def _scan(self, rows: Rows) -> None:
        self.bits = self.bits or bytearray(FILTER_BYTES)
        space, credit = self._space, self.credit
        start = self._scanned_until[space.number]
        while credit > 0 and start != space.values_end:
            # Stay within 1/256 of the hashes, because a scan cannot count the deleted rows that it steps over.
            end = prefix_end((start + b"\0")[: len(space.values) + 1])
            found = []
            for row in rows.scan(start, end):
                found.append(row)
                credit -= 1 + len(row[1]) // _BYTES_PER_ROW
                if credit <= 0:
                    end = row[0] + b"\0"
                    break
            self._set_bits(members(found))
            self._scanned_until[space.number] = start = end
            credit -= _SEEK_ROWS
        self.credit = 0 if start == space.values_end else credit


NO_FILTER: Final = OverwriteFilter()
"""A filter that never scans, so every row must be read."""


def members(rows: Iterable[tuple[bytes, bytes | None]]) -> list[bytes]:
    """Return the names of the `rows` that belong in the filter."""
    return [
        name
        for name, row in rows
        if row
        and (row[0] != STRING or len(row) > LONG_BYTES or row[EXPIRY_FIELD] != NO_EXPIRY)
        and name.startswith(_VALUE_PREFIXES)
    ]
