"""Deleting what has expired, by the log's clock and a bounded number at a time.

A value that has expired is gone for every command at once (`kv.keyspace`); this only makes its rows go away. The index says which
keys may be due, in order; a row of it that no longer matches the value of its key means nothing and is dropped. A field of a hash is gone
for every command that names it. Who goes through all fields finds it until it is deleted here, so that he has not to ask of each: of many
that are due together some go later.

Each batch deletes some before its commands; when nothing is written the leader proposes empty batches until nothing is due
(`KvMachine.next_expiry_ms`).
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
from raftkv.kv.types.hash_ttl import next_due

MAX_PER_BATCH: Final = 256
"""How many keys, and how many fields, one batch handles. A rule of the machine, the same on every node."""

MAX_BYTES: Final = 8 << 20
"""When it has read more of them it leaves the others to the next batch: a value has to be read to be told from one that came in its place.
This is such a rule too."""


def delete_due(changes: Changes, rows: Rows, since_ms: int, limit: int = MAX_PER_BATCH) -> None:
    """Delete the first `limit` values that are due by the clock of `changes`, and as many fields, before anything else is changed. None was
    due before `since_ms`: what was deleted there costs time to pass for as long as the store has not forgotten it. Of long values it
    deletes fewer."""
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
    """Delete at most `limit` fields of the hash that `name`, a row of the index, is about; how many were looked at."""
    due_ms, key = decode_expiry_key(name)
    value = changes.value(key)
    found = None if value is None or value.type != HASH else decode_collection(key, value)
    if found is None or found.first != due_ms:
        changes.put_row(name, None)
        return 1
    fields, next_ms = next_due(changes, found, limit)
    if fields:
        remove_present(changes, found, fields)
        changes.save(found)
    if found.count:
        changes.note_first_due(found, next_ms)
        changes.keep(found)
    return len(fields) + 1


def first_due_ms(rows: Rows, since_ms: int = 0) -> int | None:
    """The first moment from `since_ms` on at which a value or a field may be due; None when none ever is."""
    ranges = ((expiry_key(since_ms, b""), EXPIRIES_END), (field_expiry_key(since_ms, b""), FIELD_EXPIRIES_END))
    found = [name for start, end in ranges for name, _ in rows.scan(start, end, limit=1)]
    return min((decode_expiry_key(name)[0] for name in found), default=None)
