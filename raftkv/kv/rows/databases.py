"""The 16 databases, and the rows that hold the keys of each.

A database's keys are stored in one of 16 *spaces*. Database n uses space n until SWAPDB exchanges two, which changes
one row and no key. Space 0 has the rows that `kv.rows.encoding` describes. Space s > 0 has::

    nk s xxh3_64(key) key    a value
    nx due_ms u64, s, key    the expiry index, shared by these spaces
    ny due_ms u64, s, key    the same for hash fields
    d  bucket u16, s         the last deletions in a hash bucket
    mcleared s               the revision of the last FLUSHDB or FLUSHALL that deleted a key
    mcollections s           the number of collections, which `mcollections` includes

The first byte of a collection's ID is its space. So the values and the elements of a space are one range each, and
FLUSHDB need not visit every key. That of a large database leaves its rows in the shared indexes to `kv.apply.index_sweep`.
"""

import struct
from typing import Final

from xxhash import xxh3_64_digest

from raftkv.kv.rows.encoding import (
    CLEARED_ROW,
    COLLECTIONS_ROW,
    DELETIONS,
    ELEMENTS,
    EXPIRIES,
    FIELD_EXPIRIES,
    HASH_BYTES,
    OTHER_SPACES,
    VALUES,
)
from raftkv.kv.types.collection import prefix_end

DATABASES: Final = 16
"""The number of databases. A machine rule."""

SWAPS_ROW: Final = b"mdatabases"
"""For each database, its space u8 and the revision u64 of its last SWAPDB; absent before the first."""

PLACEMENT: Final = struct.Struct(">BQ")
UNSWAPPED: Final = b"".join(PLACEMENT.pack(database, 0) for database in range(DATABASES))

_DUE_BYTES: Final = 8


class Space:
    """Builds and takes apart the row keys of the space `number`."""

    def __init__(self, number: int) -> None:
        self.number = number
        self._suffix = suffix = bytes([number]) if number else b""
        prefix = OTHER_SPACES if number else b""
        self.values = prefix + VALUES + suffix
        self.values_end = prefix_end(self.values)
        self.elements = ELEMENTS + bytes([number])
        self.expiries = prefix + EXPIRIES
        self.field_expiries = prefix + FIELD_EXPIRIES
        self.cleared_row = CLEARED_ROW + suffix
        self.collections_row = COLLECTIONS_ROW + suffix
        self._key_at = len(self.values) + HASH_BYTES

    def value_key(self, key: bytes) -> bytes:
        """Return the row key of the value of `key`."""
        return self.values + xxh3_64_digest(key) + key

    def key_of(self, name: bytes) -> bytes:
        """Return the user key inside the row key of a value."""
        return name[self._key_at :]

    def expiry_key(self, due_ms: int, key: bytes) -> bytes:
        """Return the expiry index row key for `key` expiring at `due_ms`."""
        return self.expiries + due_ms.to_bytes(_DUE_BYTES) + self._suffix + key

    def field_expiry_key(self, due_ms: int, key: bytes) -> bytes:
        """Return the index row key for the hash at `key`, whose first field may expire at `due_ms`."""
        return self.field_expiries + due_ms.to_bytes(_DUE_BYTES) + self._suffix + key

    def deletion_key(self, key: bytes) -> bytes:
        """Return the row key that records the last deletion in the hash bucket of `key`."""
        return DELETIONS + xxh3_64_digest(key)[:2] + self._suffix


SPACES: Final = tuple(Space(number) for number in range(DATABASES))


def index_start(index: bytes, due_ms: int) -> bytes:
    """Return the lowest row key from `due_ms` on in the expiry index with the prefix `index`."""
    return index + due_ms.to_bytes(_DUE_BYTES)


def decode_index_row(name: bytes) -> tuple[int, Space, bytes]:
    """Return (due_ms, space, key) from a row key of any expiry index."""
    if name.startswith(OTHER_SPACES):
        return int.from_bytes(name[2:10]), SPACES[name[10]], name[11:]
    return int.from_bytes(name[1:9]), SPACES[0], name[9:]


def space_of_value(name: bytes) -> Space | None:
    """Return the space of the row `name` if it is a value row."""
    if name.startswith(VALUES):
        return SPACES[0]
    return SPACES[name[2]] if name.startswith(OTHER_SPACES + VALUES) else None


def placements(row: bytes | None) -> list[tuple[int, int]]:
    """Decode `SWAPS_ROW` into (space, revision of the last swap) for each database."""
    return list(PLACEMENT.iter_unpack(row or UNSWAPPED))
