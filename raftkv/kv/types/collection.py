"""`Collection`: the decoded value row of a hash, list, set, sorted set or stream, which locates its element rows.

The value, after the header of the value row::

    revision u64, ordinal u32    the collection's ID (`number`): the entry that created it, and a counter within it
    count u64                    the number of elements; never 0
    first u64                    list: the position of the first element
                                 stream: the number of rows of its consumer groups
                                 hash: the earliest expiry of a field in ms, or 0 (`kv.types.hash_ttl`)
                                 sorted set: the number of long members (`kv.types.long_members`)
                                 set: 0
    elements                     only if packed (`kv.types.packed`, `kv.types.packed_zset`), in place of element rows

An ID is never reused. A collection without elements does not exist, and neither does its key.

A long string has the same value row, with its own meaning of the fields (`kv.types.chunked_string`).
"""

import struct
from typing import Final

from xxhash import xxh3_64_digest

from raftkv.kv.rows.encoding import (
    ELEMENTS,
    HASH,
    HEADER,
    LIST,
    SET,
    SORTED_SET,
    STREAM,
    VALUE_FORMAT,
    Value,
    raise_truncated,
)

NUMBER_BYTES: Final = 12
PREFIX_BYTES: Final = 1 + NUMBER_BYTES

PACKED_TYPES: Final = (HASH, SET, SORTED_SET)
"""The types whose elements may be in the value row."""

_VALUE = struct.Struct(">12sQQ")
VALUE_ROW = struct.Struct(HEADER.format + _VALUE.format[1:])
"""The value row up to its packed elements: the header, and then the value."""
_NUMBER = struct.Struct(">QI")
_EXPIRIES: Final = 0x80
"""The top bit of the ordinal, which is free because no entry creates that many collections."""


class Collection:
    """An existing collection, or an empty one that a command is about to fill.

    Args:
        key: its key.
        kind: its type code.
        number: its 12-byte ID.
        count: the number of elements. Code that adds or removes elements must update it.
        first: depends on the type; see the module docstring.
        expiry_ms: when the key expires; 0 for never.
        opened: the row key, the row and the expiry that `Changes.open` found, which spare `Changes.save` a lookup.
        packed: the elements, if they are in the value row; otherwise empty.
    """

    __slots__ = ("count", "expiry_ms", "first", "key", "kind", "number", "opened", "packed", "prefix", "searched_bytes")

    def __init__(
        self,
        key: bytes,
        kind: int,
        number: bytes,
        count: int,
        first: int,
        expiry_ms: int,
        opened: tuple[bytes, bytes | None, int] | None = None,
        packed: bytes = b"",
    ) -> None:
        self.key = key
        self.kind = kind
        self.number = number
        self.prefix = ELEMENTS + number
        self.count = count
        self.first = first
        self.expiry_ms = expiry_ms
        self.opened = opened
        self.packed = packed
        self.searched_bytes = 0
        """How much of `packed` the command has searched without being charged yet."""

    def encode(self) -> bytes:
        """Encode the collection for its value row."""
        return _VALUE.pack(self.number, self.count, self.first) + self.packed

    def encode_row(self, revision: int) -> bytes:
        """Encode the whole value row, as the entry `revision` writes it."""
        row = VALUE_ROW.pack(self.kind, VALUE_FORMAT, revision, self.expiry_ms, self.number, self.count, self.first)
        return row + self.packed

    @property
    def expiries(self) -> Collection:
        """The rows that hold this hash's field TTLs (`kv.types.hash_ttl`), as a collection with its own ID. Its count
        is an upper bound."""
        number = self.number[:8] + bytes([self.number[8] | _EXPIRIES]) + self.number[9:]
        return Collection(self.key, SORTED_SET, number, 2 * self.count, 0, 0)

    @property
    def group_rows(self) -> int:
        """The number of rows of a stream's consumer groups; 0 for other types."""
        return self.first if self.kind == STREAM else 0

    @property
    def rows(self) -> int:
        """The number of element rows, including those of consumer groups, but not those of a rank index."""
        if self.packed:
            return 0
        return (2 * self.count + self.first if self.kind == SORTED_SET else self.count) + self.group_rows

    def hashed(self, name: bytes) -> bytes:
        """Return the row key of the element `name` of an unordered type.

        Rows are ordered by the hash of the name, so a scan cursor is a number, and a random number selects a random
        element.
        """
        return self.prefix + xxh3_64_digest(name) + name

    @property
    def end(self) -> bytes:
        """The exclusive upper bound of the collection's row keys."""
        return prefix_end(self.prefix)

    @property
    def bounds(self) -> tuple[bytes, bytes]:
        """The range of row keys that holds the elements. For a list it is exact, which skips the tombstones of popped
        elements."""
        if self.kind != LIST:
            return self.prefix, self.end
        return self.prefix + self.first.to_bytes(8), self.prefix + (self.first + self.count).to_bytes(8)


RankMove = tuple[bytes, int]
"""An order row of a sorted set, and how the number of members there has changed (`kv.types.rank_index`)."""


def number_of(revision: int, ordinal: int) -> bytes:
    """Return the ID of the `ordinal`th collection that the entry `revision` creates."""
    return _NUMBER.pack(revision, ordinal)


def decode_collection(key: bytes, value: Value) -> Collection:
    """Decode the collection that `value` describes."""
    data = value.data
    packed = data[_VALUE.size :]
    if len(data) < _VALUE.size or (packed and value.type not in PACKED_TYPES):
        raise_truncated(data)
    number, count, first = _VALUE.unpack_from(data)
    return Collection(key, value.type, number, count, first, value.expiry_ms, None, packed)


def prefix_end(prefix: bytes) -> bytes:
    """Return the smallest key above all keys that start with `prefix`, which must not be all 0xFF."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1])
