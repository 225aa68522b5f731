"""Builds the rank indexes (`kv.types.rank_index`) of the sorted sets that were written at version 1.

The entry that raises the version starts one pass over the value rows. Each entry continues the pass by a bounded step
before its commands, and an idle leader proposes empty batches until it ends (`KvMachine.next_expiry_ms`). Meanwhile all
commands work, and scan the part of a set that is not indexed yet.

Invariant: every set that is not fully indexed has its value row at or after the cursor in `RANKS_ROW`. Version 1 has
only one space of keys, and only RENAME moves a set without rebuilding its index.

All numbers here are machine rules.
"""

from typing import Final

from raftkv.kv.rows.encoding import RANKS_ROW, SORTED_SET, VALUES, VALUES_END, Value, decode_value, key_of_value
from raftkv.kv.rows.store import Rows
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.collection import decode_collection
from raftkv.kv.types.rank_index import divide_oversized, is_indexed

_BUCKETS_PER_STEP: Final = 32
"""A step visits as many keys and members as this many buckets hold: 4,096, which takes a few milliseconds."""

_BYTES_PER_STEP: Final = 2 << 20
"""A step also ends after reading this many bytes."""


def advance(changes: Changes, rows: Rows, cursor: bytes) -> None:
    """Take one step from `cursor`, which is `VALUES` for the first. Call before the entry's commands."""
    following = _step(changes, rows, cursor) if changes.collections else None
    if following != rows.get(RANKS_ROW):
        changes.put_row(RANKS_ROW, following)


def _step(changes: Changes, rows: Rows, cursor: bytes) -> bytes | None:
    """Return the next cursor, or None at the end."""
    left = _BUCKETS_PER_STEP * changes.bucket_rows
    last_byte = changes.read_bytes + _BYTES_PER_STEP
    for name, stored in rows.scan(cursor, VALUES_END):
        if left <= 0 or changes.read_bytes > last_byte:
            return name
        left -= 1
        changes.read_bytes += len(name) + len(stored)
        if stored[0] != SORTED_SET or name in changes.rows:  # the latter has just expired
            continue
        found = decode_collection(key_of_value(name), decode_value(stored))
        left -= 2 if found.count <= changes.bucket_rows else changes.bucket_rows // 4
        if not is_indexed(changes, found):
            divide_oversized(changes, found, left)
            if not is_indexed(changes, found):
                return name
            left -= found.count
    return None


def renamed(changes: Changes, key: bytes, value: Value) -> None:
    """Note that the sorted set `value` is now at `key`, which the pass may have left behind."""
    cursor, name = changes.row(RANKS_ROW), changes.space.value_key(key)
    if cursor is not None and VALUES <= name < cursor and not is_indexed(changes, decode_collection(key, value)):
        changes.put_row(RANKS_ROW, name)
