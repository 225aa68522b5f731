"""COPY of a collection: each element becomes a row of a new collection.

Every element is visited and written, so what a copy may cost is bounded together with the other commands of its entry: a short command
may name a collection of any size, and nodes do nothing else while they apply it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from raftkv.kv.encoding import HASH, LIST, STREAM, Value, cut_off
from raftkv.kv.keyspace import Changes
from raftkv.kv.types.collection import PREFIX_BYTES, Collection
from raftkv.kv.types.hash_ttl import copy_times
from raftkv.kv.types.list import row_at
from raftkv.kv.types.stream_groups import all_rows


def copy_collection(changes: Changes, source: Collection, to: bytes, displaced: Value | None) -> None:
    """Make a copy of `source` the value of `to`, where `displaced` was, with its expiry.

    Raises:
        CommandError: the commands of this entry visit too many elements.
        StateDamaged: an element is missing.
    """
    count = source.rows
    changes.expect(count)
    # No row behind the last one is asked for: the way to the next that is there may lead past a million that have been deleted.
    rows = list(islice(_rows_of(changes, source), count))
    if len(rows) != count:
        cut_off(b"")
    if displaced is not None:
        changes.delete(to, displaced)
    made = changes.open(to, source.kind)
    made.count, made.expiry_ms = source.count, source.expiry_ms
    for name, value in rows:
        changes.put_element(made, made.prefix + name[PREFIX_BYTES:], value)
    if source.kind != HASH:
        made.first = source.first
    elif source.first:
        copy_times(changes, source, made)
    changes.save(made)
    changes.pushed[to] = None


def _rows_of(changes: Changes, source: Collection) -> Iterator[tuple[bytes, bytes]]:
    """Every row of `source`, and none that this batch has cut off from it."""
    if source.kind == LIST:
        return changes.elements(row_at(source, 0), row_at(source, source.count))
    if source.kind == STREAM:
        return all_rows(changes, source)
    return changes.elements(source.prefix, source.end)
