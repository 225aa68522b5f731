"""Deletes expired keys and hash fields by the log clock, a bounded number per batch.

An expired key is invisible to commands immediately (`kv.keyspace`); this module only reclaims its rows. The expiry
index lists candidates in time order, and an index row that no longer matches its key's value is dropped.

An expired hash field is invisible to commands that name it. Commands that iterate over the hash still see it until it
is deleted here, which saves them a lookup per field. If many fields expire together, some are deleted later.

Each batch runs this before its commands. On an idle cluster the leader proposes empty batches until nothing is left to
expire (`KvMachine.next_expiry_ms`).
"""

from __future__ import annotations

from typing import Final

from raftkv.kv.encoding import (
    EXPIRIES_END,
    FIELD_EXPIRIES_END,
    HASH,
    decode_expiry_key,
    decode_header,
    expiry_key,
    field_expiry_key,
    value_key,
)
from raftkv.kv.keyspace import Changes
from raftkv.kv.store import Rows
from raftkv.kv.types.collection import decode_collection
from raftkv.kv.types.hash_set import remove_present
from raftkv.kv.types.hash_ttl import expired_fields

MAX_PER_BATCH: Final = 256
"""How many keys, and how many fields, one batch expires. A machine rule: the same on every node."""

MAX_BYTES: Final = 8 << 20
"""A batch stops expiring keys after reading this many bytes, since a value must be read to check that its index row is
not stale. Also a machine rule."""


def delete_due(changes: Changes, rows: Rows, since_ms: int, limit: int = MAX_PER_BATCH) -> None:
    """Delete up to `limit` expired keys (fewer if their values are long) and up to `limit` expired fields. Call before
    any other change.

    Nothing expires before `since_ms`. Starting there skips the tombstones of earlier deletions, which are slow to scan
    until the store compacts them.
    """
    for name, _ in rows.scan(expiry_key(since_ms, b""), expiry_key(changes.clock_ms, b""), limit=limit):
        due_ms, key = decode_expiry_key(name)
        row = changes.long_row(value_key(key))
        if row is not None and decode_header(row)[1] == due_ms:
            changes.expire(key, row)
        changes.put_row(name, None)
        if changes.read_bytes > MAX_BYTES:
            return
    for name, _ in rows.scan(field_expiry_key(since_ms, b""), field_expiry_key(changes.clock_ms, b""), limit=limit):
        if limit > 0:
            limit -= _delete_fields(changes, name, limit)


def _delete_fields(changes: Changes, name: bytes, limit: int) -> int:
    """Delete up to `limit` expired fields of the hash that the index row `name` refers to. Return how many were
    examined."""
    due_ms, key = decode_expiry_key(name)
    value = changes.value(key)
    found = None if value is None or value.type != HASH else decode_collection(key, value)
    if found is None or found.first != due_ms:
        changes.put_row(name, None)
        return 1
    fields, next_ms = expired_fields(changes, found, limit)
    if fields:
        remove_present(changes, found, fields)
        changes.save(found)
    if found.count:
        changes.note_first_due(found, next_ms)
        changes.keep(found)
    return len(fields) + 1


def first_due_ms(rows: Rows, since_ms: int = 0) -> int | None:
    """Return the earliest time from `since_ms` on at which a key or field may expire, or None."""
    ranges = ((expiry_key(since_ms, b""), EXPIRIES_END), (field_expiry_key(since_ms, b""), FIELD_EXPIRIES_END))
    found = [name for start, end in ranges for name, _ in rows.scan(start, end, limit=1)]
    return min((decode_expiry_key(name)[0] for name in found), default=None)
