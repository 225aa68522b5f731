"""Checks that the chunks in a store are exactly those of its strings."""

from raftkv.kv.rows.databases import SPACES
from raftkv.kv.rows.encoding import CHUNKED_STRING, COLLECTIONS_ROW, ELEMENTS, ELEMENTS_END, STRING, decode_value
from raftkv.kv.rows.store import Rows
from raftkv.kv.types import chunked_string
from raftkv.kv.types.collection import PREFIX_BYTES, decode_collection
from raftkv.sim.trace import Violation


def check_chunks(rows: Rows) -> None:
    """Check a whole state.

    Raises:
        Violation: a chunk is missing, shared, in the wrong space or left over, or the collections are miscounted.
    """
    expected: list[bytes] = []
    other_prefixes: set[bytes] = set()
    count = 0
    for space in SPACES:
        for name, row in rows.scan(space.values, space.values_end):
            if row[0] == STRING:
                continue
            count += 1
            collection = decode_collection(space.key_of(name), decode_value(row))
            if row[0] != CHUNKED_STRING:
                other_prefixes |= {collection.prefix, collection.expiries.prefix}
            elif collection.prefix.startswith(space.elements):
                expected += chunked_string.chunk_names(collection)
    stored = [name for name, _ in rows.scan(ELEMENTS, ELEMENTS_END) if name[:PREFIX_BYTES] not in other_prefixes]
    if stored != sorted(expected):
        raise Violation("string chunks", f"the {len(stored)} stored chunks are not the {len(expected)} of the strings")
    if count != int.from_bytes(rows.get(COLLECTIONS_ROW) or b""):
        raise Violation("string chunks", f"the state has miscounted its {count} collections and chunked strings")
