"""Copies a collection, row by row, for COPY.

A short command can name a collection of any size, and all other writes wait while it is applied, so every copied row is
charged to the budget.
"""

from collections.abc import Iterator
from itertools import islice

from raftkv.kv.rows.encoding import HASH, LIST, SORTED_SET, STREAM, Metadata, Value, raise_truncated
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.collection import PREFIX_BYTES, Collection
from raftkv.kv.types.hash_ttl import copy_field_ttls
from raftkv.kv.types.list import row_at
from raftkv.kv.types.rank_index import SCORES, moves_of
from raftkv.kv.types.stream_groups import all_rows


def copy_collection(changes: Changes, source: Collection, to: bytes, displaced: Value | Metadata | None) -> None:
    """Copy `source`, with its TTL, to the key `to`, whose current value is `displaced`.

    Raises:
        CommandError: the budget is exhausted.
        StateDamaged: an element row is missing.
    """
    count = source.rows
    changes.expect(count)
    # Never read past the last row: finding the next one may mean skipping millions of tombstones.
    rows = list(islice(_rows_of(changes, source), count)) if count else []
    if len(rows) != count:
        raise_truncated(b"")
    if displaced is not None:
        changes.delete(to, displaced)
    made = changes.open(to, source.kind)
    made.count, made.expiry_ms, made.packed = source.count, source.expiry_ms, source.packed
    for name, value in rows:
        changes.put_element(made, made.prefix + name[PREFIX_BYTES:], value)
    if source.kind != HASH:
        made.first = source.first
    elif source.first:
        copy_field_ttls(changes, source, made)
    if source.kind == SORTED_SET and not made.packed and made.count > changes.bucket_rows:
        moves_of(changes, made).append((made.prefix + SCORES, made.count))  # the source's index rows were not copied
    if changes.exempts_layout:  # a copy is new data, which `save` does not limit
        changes.budget.write(to, len(made.packed))
    changes.save(made)
    changes.pushed[to] = None


def _rows_of(changes: Changes, source: Collection) -> Iterator[tuple[bytes, bytes]]:
    """Iterate over the rows of `source`, skipping those that a pending range deletion of this batch covers."""
    if source.kind == LIST:
        return changes.elements(row_at(source, 0), row_at(source, source.count))
    if source.kind == STREAM:
        return all_rows(changes, source)
    return changes.elements(source.prefix, source.end)
