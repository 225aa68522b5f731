"""When single fields of a hash are due.

Only few hashes have such fields, so this is not in the rows of fields, which everybody reads, but beside them, under a number that belongs
to that of the hash (`Collection.expiries`)::

    e  number (12)  d  due_ms u64  field   ->  (empty)       what is due next
    e  number (12)  f  field               ->  due_ms u64    when a field is due

What always holds: of each field that expires both rows are there, and of no other; no field is due before `Collection.first`, which is 0
if none ever is. The time may have passed: until `kv.expiry`, which asks here which are next, deletes a field, who names it finds it gone,
and who goes through all fields finds it there.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from raftkv.kv.keyspace import Changes, Keyspace
from raftkv.kv.types.collection import PREFIX_BYTES, Collection, following

_DUE: Final = b"d"
_FIELD: Final = b"f"
_FIELD_AT: Final = PREFIX_BYTES + 9
"""Where the name of a field begins, behind its time."""


def due_ms(keys: Keyspace, collection: Collection, field: bytes) -> int:
    """When `field`, which is there, is due, in ms since the epoch; 0 for never."""
    return int.from_bytes(keys.row(collection.expiries.prefix + _FIELD + field) or b"") if collection.first else 0


def is_due(keys: Keyspace, collection: Collection, field: bytes) -> bool:
    """Whether the time of `field` is over, be it there or not: `kv.expiry` may not have come to it yet."""
    return 0 < collection.first < keys.clock_ms and 0 < due_ms(keys, collection, field) < keys.clock_ms


def let_expire(changes: Changes, collection: Collection, field: bytes, due_ms: int) -> None:
    """Let `field`, which is there, be due at `due_ms` since the epoch; 0 is never. The collection is to be saved."""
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


def keep_for_ever(changes: Changes, collection: Collection, fields: Iterable[bytes]) -> None:
    """None of `fields` expires any more, be it that they are new or that they are gone. The collection is to be saved."""
    if collection.first:
        for field in fields:
            let_expire(changes, collection, field, 0)


def copy_times(changes: Changes, source: Collection, made: Collection) -> None:
    """Let the fields of `made`, which are those of `source`, be due when those are. The collection is to be saved.

    Raises:
        CommandError: the commands of this entry visit too many elements.
    """
    times, copies = source.expiries, made.expiries
    for name, value in changes.elements(times.prefix, times.end):
        changes.put_element(copies, copies.prefix + name[PREFIX_BYTES:], value)
    changes.note_first_due(made, source.first)


def next_due(changes: Changes, collection: Collection, limit: int) -> tuple[list[bytes], int]:
    """The first `limit` fields that are due by the clock of `changes`, and when the next one is; 0 when none ever is."""
    start = collection.expiries.prefix + _DUE
    fields: list[bytes] = []
    for row, _ in changes.walk(start, following(start)):
        due_ms = int.from_bytes(row[PREFIX_BYTES + 1 : _FIELD_AT])
        if len(fields) == limit or due_ms >= changes.clock_ms:
            return fields, due_ms
        fields.append(row[_FIELD_AT:])
    return fields, 0
