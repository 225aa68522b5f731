"""Deletes expired keys and hash fields by the log clock, a bounded number per batch.

An expired key is invisible to commands immediately (`kv.state.keyspace`); this module only reclaims its rows. The expiry
index lists candidates in time order, and an index row that no longer matches its key's value is dropped.

The same holds for an expired hash field (`kv.types.hash_ttl`). A hash's key exists until its last field is deleted here.

Each batch runs this before its commands. On an idle cluster the leader proposes empty batches until nothing is left to
expire (`KvMachine.next_expiry_ms`).
"""

from collections.abc import Iterable
from typing import Final

from raftkv.kv.rows.databases import SPACES, decode_index_row, index_start
from raftkv.kv.rows.encoding import (
    HASH,
    decode_header,
)
from raftkv.kv.rows.store import Rows
from raftkv.kv.state.cleanup_debt import weight
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.collection import decode_collection, prefix_end
from raftkv.kv.types.hash_set import remove_present
from raftkv.kv.types.hash_ttl import expired_fields
from raftkv.kv.versions.rules import Rules

MAX_PER_BATCH: Final = 256
"""How many keys, and how many fields, one batch expires beyond its debt (`kv.state.cleanup_debt`). A machine rule."""

MAX_BYTES: Final = 8 << 20
"""A batch stops expiring keys after reading this many bytes, since a value must be read to check that its index row is
not stale. Also a machine rule."""

_KEY_INDEXES: Final = (SPACES[0].expiries, SPACES[1].expiries)
_FIELD_INDEXES: Final = (SPACES[0].field_expiries, SPACES[1].field_expiries)


def delete_due(changes: Changes, rows: Rows, since_ms: int, limit: int = MAX_PER_BATCH) -> None:
    """Delete up to `limit` expired keys (fewer if their values are long) and up to `limit` expired fields, plus the
    entry's debt. Call before any other change.

    Nothing expires before `since_ms`. Starting there skips the tombstones of earlier deletions, which are slow to scan
    until the store compacts them.
    """
    _delete_due(changes, rows, since_ms, limit)
    if changes.database:
        changes.select(0)


def _delete_due(changes: Changes, rows: Rows, since_ms: int, limit: int) -> None:
    debt = changes.debt
    names = _due_rows(changes, rows, _KEY_INDEXES, since_ms, limit + debt.index_rows)
    for name in names:
        due_ms, space, key = decode_index_row(name)
        row = changes.long_row(space.value_key(key))
        if row is not None and decode_header(row)[1] == due_ms:
            changes.select_space(space)
            changes.expire(key, row)
        changes.put_row(name, None)
        if changes.read_bytes > MAX_BYTES + debt.size_bytes:
            changes.has_backlog = True
            return
    fields_left = limit + debt.rows
    for name in _due_rows(changes, rows, _FIELD_INDEXES, since_ms, fields_left):
        if fields_left > 0:
            fields_left -= _delete_fields(changes, name, fields_left)
    if fields_left <= 0 or sum(weight(changes.rules, name) for name in names) >= limit + debt.index_rows:
        changes.has_backlog = True


def _due_rows(changes: Changes, rows: Rows, indexes: tuple[bytes, ...], since_ms: int, limit: int) -> list[bytes]:
    """Return the oldest `limit` rows of `indexes` that are due, so that no database has to wait for another."""
    rules, until_ms = changes.rules, changes.clock_ms
    scans = [rows.scan(index_start(index, since_ms), index_start(index, until_ms), limit=limit) for index in indexes]
    first, others = (_leading(rules, (name for name, _ in scan), limit) for scan in scans)
    if not others:
        return first
    return _leading(rules, sorted(first + others, key=lambda name: decode_index_row(name)[0]), limit)


def _leading(rules: Rules, names: Iterable[bytes], limit: int) -> list[bytes]:
    """Return the first `names`, until their weight reaches `limit`."""
    found = []
    for name in names:
        found.append(name)
        if (limit := limit - weight(rules, name)) <= 0:
            break
    return found


def _delete_fields(changes: Changes, name: bytes, limit: int) -> int:
    """Delete up to `limit` expired fields of the hash that the index row `name` refers to. Return how many were
    examined."""
    due_ms, space, key = decode_index_row(name)
    changes.select_space(space)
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
    return sum(weight(changes.rules, each) for each in (name, *fields))


def first_due_ms(rows: Rows, since_ms: int = 0) -> int | None:
    """Return the earliest time from `since_ms` on at which a key or field may expire, or None."""
    ranges = [(index_start(index, since_ms), prefix_end(index)) for index in _KEY_INDEXES + _FIELD_INDEXES]
    found = [name for start, end in ranges for name, _ in rows.scan(start, end, limit=1)]
    return min((decode_index_row(name)[0] for name in found), default=None)
