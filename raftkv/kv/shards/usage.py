"""Estimates how many keys and bytes each slot holds, a page at a time, for the plan of a split.

Value rows are ordered by the hash of their key, so the first pages of a database are a random sample of it. The size of
a collection is extrapolated from its first elements. Sizes are those of the rows before compression.
"""

from typing import Final

from msgspec import Struct

from raftkv.kv.coordination.rows import HOME_TABLES
from raftkv.kv.rows.databases import SPACES, SWAPS_ROW, placements
from raftkv.kv.rows.encoding import CHUNKED_STRING, HASH_BYTES, HEADER_BYTES, STRING, decode_header, decode_value
from raftkv.kv.rows.store import Rows
from raftkv.kv.shards.state import SHARDS_ROW, decode_state
from raftkv.kv.types import chunked_string
from raftkv.kv.types.collection import decode_collection, prefix_end
from raftkv.support.slots import HOME_SLOT, SLOTS, routing_slot

_PAGE_ROWS: Final = 1_000
_PAGE_BYTES: Final = 1 << 20
"""A page is read on the event loop, so it ends after this many rows or bytes."""
_SAMPLED_ELEMENTS: Final = 8


class UsagePage(Struct, frozen=True):
    """The reply to RAFTKV.SHARD USAGE.

    Attributes:
        slots: The number of keys and of bytes that this page has found in each slot.
        cursor: Where the next page begins, in hexadecimal; empty after the last.
        fraction: The part of all keys that lies before `cursor`; 1 if that is unknown, or after the last page.
    """

    slots: dict[int, tuple[int, int]]
    cursor: str = ""
    fraction: float = 1.0


def database_usage(rows: Rows, database: int, cursor: bytes) -> UsagePage:
    """Return the page of `database` that begins at `cursor`. It omits the keys of other groups."""
    space, state = SPACES[placements(rows.get(SWAPS_ROW))[database][0]], decode_state(rows.get(SHARDS_ROW))
    owned = range(SLOTS) if state is None else state.slots
    slots: dict[int, tuple[int, int]] = {}
    read_rows = read_bytes = 0
    for name, row in rows.scan(space.values + cursor, space.values_end):
        if read_rows >= _PAGE_ROWS or read_bytes >= _PAGE_BYTES:
            following = name[len(space.values) :]
            return UsagePage(slots, following.hex(), int.from_bytes(following[:HASH_BYTES]) / (1 << 8 * HASH_BYTES))
        read_rows, read_bytes, key = read_rows + 1, read_bytes + len(name) + len(row), space.key_of(name)
        if (slot := HOME_SLOT if database else routing_slot(key)) not in owned:
            continue
        size = len(key) + len(row) - HEADER_BYTES
        kind, _ = decode_header(row)
        if kind == CHUNKED_STRING:
            size = len(key) + chunked_string.length_of(row)
        elif kind != STRING and (collection := decode_collection(key, decode_value(row))).rows:
            sample = _element_sizes(rows, *collection.bounds)
            size += collection.rows * sum(sample) // max(len(sample), 1)
            read_rows, read_bytes = read_rows + _SAMPLED_ELEMENTS, read_bytes + sum(sample)
        keys_before, bytes_before = slots.get(slot, (0, 0))
        slots[slot] = keys_before + 1, bytes_before + size
    return UsagePage(slots)


def _element_sizes(rows: Rows, start: bytes, end: bytes) -> list[int]:
    sizes = []
    for name, value in rows.scan(start, end, limit=_SAMPLED_ELEMENTS):
        sizes.append(len(name) + len(value))
        if sum(sizes) >= _PAGE_BYTES:
            break
    return sizes


def coordination_usage(rows: Rows, cursor: bytes) -> UsagePage:
    """Like `database_usage`, for the tasks, locks and registry. They have no keys, and a page is no sample of them."""
    read_rows = size = 0
    for prefix in sorted(HOME_TABLES):
        if cursor >= (end := prefix_end(prefix)):
            continue
        for name, row in rows.scan(max(prefix, cursor), end):
            if read_rows >= _PAGE_ROWS or size >= _PAGE_BYTES:
                return UsagePage({HOME_SLOT: (0, size)}, name.hex())
            read_rows, size = read_rows + 1, size + len(name) + len(row)
    return UsagePage({HOME_SLOT: (0, size)})
