"""Fills collections without commands."""

from raftkv.kv.rows.encoding import HASH
from raftkv.kv.state.keyspace import Changes


def fill(changes: Changes, key: bytes, elements: dict[bytes, bytes], kind: int = HASH) -> None:
    """Add elements to a collection."""
    collection = changes.open(key, kind)
    for name, value in elements.items():
        row = collection.hashed(name)
        collection.count += changes.row(row) is None
        changes.put_element(collection, row, value)
    changes.save(collection)
