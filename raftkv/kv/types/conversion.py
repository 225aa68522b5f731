"""Decides when a packed collection that has outgrown its row is converted to element rows.

Normally the write that makes it too large converts it. But one short command then writes hundreds of rows, and a
transaction of such commands tens of millions. So a transaction or script that has many rows already leaves the
collection packed, and a later write converts it.

Invariant: from then on, the transaction converts only what it has about doubled itself, or what exceeds `MAX_BYTES`.
All numbers here are machine rules, since version 4.
"""

from typing import Final

from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.collection import Collection

MANY_ROWS: Final = 50_000
"""Conversions are postponed once an entry has changed this many rows."""

MAX_BYTES: Final = 64 << 10
"""A collection is never left packed beyond this size."""

_BYTES_PER_ELEMENT: Final = 64
"""Adding this many bytes for each element counts as doubling a collection."""


def is_postponed(changes: Changes, collection: Collection, added_bytes: int) -> bool:
    """Return whether `collection` stays packed, although it has no room for an element of `added_bytes`."""
    if not (changes.rules.limits_ignore_layout and changes.in_transaction and len(changes.rows) >= MANY_ROWS):
        return False
    sizes, number = changes.outgrown_at, collection.number
    if number not in sizes:
        sizes[number] = collection.count, len(collection.packed)
        changes.on_rollback(lambda: sizes.__delitem__(number))
    count, size = sizes[number]
    max_bytes = min(size + _BYTES_PER_ELEMENT * count, MAX_BYTES)
    return collection.count < 2 * count and len(collection.packed) + added_bytes <= max_bytes
