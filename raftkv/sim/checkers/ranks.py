"""Checks the rank indexes of sorted sets against their order rows."""

from collections.abc import Iterable
from typing import Final

from raftkv.kv.rows.databases import SPACES, space_of_value
from raftkv.kv.rows.encoding import RANKS_ROW, SORTED_SET, decode_value
from raftkv.kv.rows.store import Rows
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.kv.types.rank_index import SCORES, SCORES_END, find_bucket
from raftkv.sim.trace import Violation

TINY_BUCKET_ROWS: Final = 2
"""The bucket size of simulated nodes, at which even their small sets have indexes of several levels."""


def check_indexes(rows: Rows, bucket_rows: int, names: Iterable[bytes] | None = None) -> None:
    """Check the sorted sets among the rows `names`, by default all, in a state of version 2 or later.

    Raises:
        Violation: a count is wrong, a small set has an index, or a large one has none and no migration will reach it.
    """
    if names is None:
        names = [name for space in SPACES for name, _ in rows.scan(space.values, space.values_end)]
    keys = Keyspace(rows, 0)
    keys.bucket_rows = bucket_rows
    for name in names:
        space = space_of_value(name)
        if space is not None and (row := rows.get(name)) is not None and row[0] == SORTED_SET:
            found = decode_collection(space.key_of(name), decode_value(row))
            cursor = rows.get(RANKS_ROW)
            problem = _problem(rows, keys, found, awaits_migration=cursor is not None and cursor <= name)
            if problem:
                raise Violation("rank index", f"the sorted set {found.key!r} {problem}")


def _problem(rows: Rows, keys: Keyspace, found: Collection, *, awaits_migration: bool) -> str:
    if found.packed or found.count <= keys.bucket_rows:
        return "is small and has an index" if rows.count(found.prefix + SCORES_END, found.end) else ""
    order = [name for name, _ in rows.scan(found.prefix + SCORES, found.prefix + SCORES_END)]
    rank = 0
    while rank < len(order):
        bucket = find_bucket(keys, found, order[rank])
        if bucket is None:
            return "" if awaits_migration else f"is not indexed from rank {rank} on"
        if (bucket.rank, bucket.size) != (rank, rows.count(bucket.start, bucket.end)):
            return f"has a wrong count: rank {rank} starts {bucket}"
        rank += bucket.size
    return ""
