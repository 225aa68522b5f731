"""The TTLs of individual hash fields.

Few hashes use them, so they are not stored in the field rows that every hash command reads. They have their own rows,
under an ID derived from that of the hash (`Collection.expiries`)::

    e  ID (12)  d  due_ms u64  field   ->  (empty)       the fields in expiry order
    e  ID (12)  f  field               ->  due_ms u64    the expiry time of a field

A field has both rows if it has a TTL, and neither otherwise. No field expires before `Collection.first`, which is 0 if
none has a TTL. Until `kv.apply.expiry` deletes an expired field, commands treat it as missing. In entries before version 7,
HDEL and the reads of a whole hash still see it.

Functions that change TTLs leave `Changes.save` to the caller.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from raftkv.kv.state.cleanup_debt import weight
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.types.collection import PREFIX_BYTES, Collection, prefix_end

_DUE: Final = b"d"
_FIELD: Final = b"f"
_FIELD_AT: Final = PREFIX_BYTES + 9
"""The offset of the field name in a `d` row key."""


def due_ms(keys: Keyspace, collection: Collection, field: bytes) -> int:
    """Return when the existing `field` expires, in ms on the log clock; 0 for never."""
    return int.from_bytes(keys.row(collection.expiries.prefix + _FIELD + field) or b"") if collection.first else 0


def is_expired(keys: Keyspace, collection: Collection, field: bytes) -> bool:
    """Return whether `field` has expired. Its row may still exist until `kv.apply.expiry` deletes it."""
    return 0 < collection.first < keys.clock_ms and 0 < due_ms(keys, collection, field) < keys.clock_ms


def may_hide_fields(keys: Keyspace, collection: Collection) -> bool:
    """Return whether the hash may have `hidden_fields`, without reading a row."""
    return 0 < collection.first < keys.clock_ms and keys.rules.hides_expired_fields


def hidden_fields(keys: Keyspace, collection: Collection) -> Iterator[bytes]:
    """Iterate over the expired fields that a read must skip. Call it only if `may_hide_fields`."""
    return map(field_of, keys.overdue_rows(*overdue_range(keys, collection)))


def overdue_range(keys: Keyspace, collection: Collection) -> tuple[bytes, bytes]:
    """Return the start and end of the `d` rows of the expired fields."""
    prefix = collection.expiries.prefix + _DUE
    return prefix + collection.first.to_bytes(8), prefix + keys.clock_ms.to_bytes(8)


def field_of(row: bytes) -> bytes:
    """Return the field in the key of a `d` row."""
    return row[_FIELD_AT:]


def set_field_expiry(changes: Changes, collection: Collection, field: bytes, due_ms: int) -> None:
    """Set the existing `field` to expire at `due_ms` on the log clock; 0 removes its TTL."""
    expiries = collection.expiries
    name = expiries.prefix + _FIELD + field
    before = changes.row(name) if collection.first else None
    if before is not None:
        changes.put_element(expiries, expiries.prefix + _DUE + before + field, None)
    if due_ms:
        due = due_ms.to_bytes(8)
        changes.put_element(expiries, name, due)
        changes.put_element(expiries, expiries.prefix + _DUE + due + field, b"")
        if not 0 < collection.first <= due_ms:
            changes.note_first_due(collection, due_ms)
    elif before is not None:
        changes.put_element(expiries, name, None)


def persist_fields(changes: Changes, collection: Collection, fields: Iterable[bytes]) -> None:
    """Remove the TTLs of `fields`, which were overwritten or deleted."""
    if collection.first:
        for field in fields:
            set_field_expiry(changes, collection, field, 0)


def copy_field_ttls(changes: Changes, source: Collection, made: Collection) -> None:
    """Copy the field TTLs of `source` to its copy `made`.

    Raises:
        CommandError: the budget is exhausted.
    """
    times, copies = source.expiries, made.expiries
    for name, value in changes.elements(times.prefix, times.end):
        changes.put_element(copies, copies.prefix + name[PREFIX_BYTES:], value)
    changes.note_first_due(made, source.first)


def expired_fields(changes: Changes, collection: Collection, limit: int) -> tuple[list[bytes], int]:
    """Return expired fields up to the `weight` `limit`, and the expiry time of the next field (0 if there is none)."""
    start = collection.expiries.prefix + _DUE
    fields: list[bytes] = []
    for row, _ in changes.walk(start, prefix_end(start)):
        due_ms = int.from_bytes(row[PREFIX_BYTES + 1 : _FIELD_AT])
        if limit <= 0 or due_ms >= changes.clock_ms:
            return fields, due_ms
        fields.append(row[_FIELD_AT:])
        limit -= weight(changes.rules, row)
    return fields, 0
