"""Collections whose elements have names, and are in the order of the hashes of these: hashes and sets."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from raftkv.kv.encoding import HASH_BYTES
from raftkv.kv.keyspace import Changes
from raftkv.kv.replies import fail
from raftkv.kv.types.collection import PREFIX_BYTES, Collection
from raftkv.kv.types.hash_ttl import is_due, keep_for_ever

MAX_NAME_BYTES: Final = 64 << 10
"""The longest field of a hash and the longest member of a set. Each is part of the name of a row, as a key is."""

_NAME_AT: Final = PREFIX_BYTES + HASH_BYTES


def check_names(what: str, names: Iterable[bytes]) -> None:
    """Check that no name is too long.

    Raises:
        CommandError: one is.
    """
    if any(len(name) > MAX_NAME_BYTES for name in names):
        fail(f"{what} is longer than {MAX_NAME_BYTES} bytes")


def name_of(row: bytes) -> bytes:
    """The name of the element at `row`."""
    return row[_NAME_AT:]


def put_named(changes: Changes, collection: Collection, row: bytes, value: bytes) -> bool:
    """Give an element its value; whether it is a new one. The collection is to be saved."""
    new = changes.long_row(row) is None
    collection.count += new
    changes.put_element(collection, row, value)
    return new


def add_named(changes: Changes, collection: Collection, row: bytes) -> None:
    """Add an element without a value, if it is not there. The collection is to be saved if its count has grown."""
    if changes.row(row) is None:
        changes.budget.look(row)
        changes.put_element(collection, row, b"")
        collection.count += 1


def remove_named(changes: Changes, collection: Collection, names: Sequence[bytes]) -> int:
    """Remove the elements called `names`, and save the collection if there were any; how many there were."""
    there = [name for name in dict.fromkeys(names) if changes.long_row(collection.hashed(name)) is not None]
    if there:
        remove_present(changes, collection, there)
        changes.save(collection)
    return len(there)


def forget_due(changes: Changes, collection: Collection, fields: Iterable[bytes]) -> bool:
    """Remove those of `fields` of a hash whose time is over, before they are written. If there were any, the hash is another one now."""
    if not 0 < collection.first < changes.clock_ms:
        return False
    return remove_named(changes, collection, [field for field in fields if is_due(changes, collection, field)]) > 0


def remove_present(changes: Changes, collection: Collection, names: Sequence[bytes]) -> None:
    """Remove the elements called `names`, which are there, without reading them. The collection is to be saved."""
    for row in sorted(map(collection.hashed, names)):
        changes.put_element(collection, row, None)
    keep_for_ever(changes, collection, names)
    collection.count -= len(names)
