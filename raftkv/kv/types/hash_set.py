"""The element rows of hashes and sets, which are keyed by name and ordered by the hash of the name."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftkv.kv.algorithms.sorting import sorted_in_runs
from raftkv.kv.coordination import hash_feeds
from raftkv.kv.encoding import HASH, HASH_BYTES
from raftkv.kv.keyspace import Changes
from raftkv.kv.replies import fail
from raftkv.kv.types.collection import PREFIX_BYTES, Collection
from raftkv.kv.types.hash_ttl import is_expired, persist_fields

MAX_NAME_BYTES: Final = 64 << 10
"""The maximum length of a hash field or set member. Like a key, it is part of a row key."""

_NAME_AT: Final = PREFIX_BYTES + HASH_BYTES


def check_names(what: str, names: Iterable[bytes]) -> None:
    """Raise `CommandError` if any of `names` is too long. `what` names them in the message."""
    for name in names:
        if len(name) > MAX_NAME_BYTES:
            fail(f"{what} is longer than {MAX_NAME_BYTES} bytes")


def name_of(row: bytes) -> bytes:
    """Return the element name inside a row key."""
    return row[_NAME_AT:]


def put_named(changes: Changes, collection: Collection, row: bytes, value: bytes) -> bool:
    """Set an element's value and return whether the element is new. The caller must save the collection."""
    new = changes.long_row(row) is None
    if collection.kind == HASH and changes.has_feeds:
        hash_feeds.record(changes, collection, name_of(row), value, collection.count, collection.count + new)
    collection.count += new
    changes.put_element(collection, row, value)
    return new


def add_named(changes: Changes, collection: Collection, row: bytes) -> None:
    """Add an element without a value, unless it exists. The caller must save the collection if its count grew."""
    if changes.row(row) is None:
        changes.budget.check_read(row)
        changes.put_element(collection, row, b"")
        collection.count += 1


def remove_named(changes: Changes, collection: Collection, names: Sequence[bytes]) -> int:
    """Remove the elements `names`, save the collection if any existed, and return how many did."""
    there = [name for name in dict.fromkeys(names) if changes.long_row(collection.hashed(name)) is not None]
    if there:
        remove_present(changes, collection, there)
        changes.save(collection)
    return len(there)


def remove_expired(changes: Changes, collection: Collection, fields: Iterable[bytes]) -> bool:
    """Remove the expired ones among `fields` before they are written. If this returns True, the caller must reopen the
    hash."""
    if not 0 < collection.first < changes.clock_ms:
        return False
    return remove_named(changes, collection, [field for field in fields if is_expired(changes, collection, field)]) > 0


def remove_present(changes: Changes, collection: Collection, names: Sequence[bytes]) -> None:
    """Remove the elements `names`, which must exist, without reading them. The caller must save the collection."""
    for row in sorted_in_runs(map(collection.hashed, names)):
        changes.put_element(collection, row, None)
    persist_fields(changes, collection, names)
    if collection.kind == HASH and changes.has_feeds:
        for left, name in zip(range(collection.count, 0, -1), names, strict=False):
            if not hash_feeds.record(changes, collection, name, None, left, left - 1):
                break
    collection.count -= len(names)
