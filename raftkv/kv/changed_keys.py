"""The keys that an applied entry has changed, for the clients that cache them (`router.tracking`).

Every change of a key rewrites or deletes its value row, so the entry's rows name the keys. That also holds for an entry
that was applied from the effects of its scripts. As in Redis, a name stands for that key in every database.
"""

from __future__ import annotations

from typing import Final

from raftkv.kv.databases import SPACES, decode_index_row, space_of_value
from raftkv.kv.store import Writes

_EXPIRY_INDEXES: Final = tuple(index for space in SPACES[:2] for index in (space.expiries, space.field_expiries))


def changed_keys(rows: Writes) -> list[bytes]:
    """Return the keys whose value rows are among `rows`, in the order of their first change."""
    return [space.key_of(name) for name in rows if (space := space_of_value(name)) is not None]


def expired_keys(rows: Writes, clock_ms: int) -> set[bytes]:
    """Return the keys that an entry with `rows` may have changed because they or their fields expired by `clock_ms`."""
    indexed = (decode_index_row(name) for name in rows if name.startswith(_EXPIRY_INDEXES))
    return {key for due_ms, _, key in indexed if due_ms < clock_ms}
