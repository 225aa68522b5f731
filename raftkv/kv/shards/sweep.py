"""Deletes the keys that a split has given to another group, in one pass over database 0.

Each entry continues the pass in proportion to the time since the last one, so the sweep takes the same share of a busy
node as of an idle one. Meanwhile `ownership` hides those keys. A feed of a foreign hash ends with its lifetime.

All numbers here are machine rules.
"""

from typing import Final

from raftkv.kv.rows.encoding import HASH_BYTES
from raftkv.kv.shards.ownership import ShardedChanges
from raftkv.support.slots import routing_slot

CURSOR_ROW: Final = b"mshardsweep"
"""The hash and the key at which the pass continues; absent if the group has no foreign keys."""

START: Final = bytes(HASH_BYTES)

INTERVAL_MS: Final = 20
"""How often an idle leader proposes an entry for the sweep."""

_MAX_STEP_MS: Final = 25
"""Bounds the work of one entry, for which all requests wait."""
_ROWS_PER_MS: Final = 40
"""Rows that are visited or deleted. `_BYTES_PER_ROW` of a value count as one more."""
_BYTES_PER_ROW: Final = 2 << 10


def advance(changes: ShardedChanges, cursor: bytes, passed_ms: int) -> None:
    """Take one step from `cursor`. Call before the entry's commands."""
    if passed_ms:
        with changes.budget.unlimited():
            changes.put_row(CURSOR_ROW, _step(changes, cursor, _ROWS_PER_MS * min(passed_ms, _MAX_STEP_MS)))


def _step(changes: ShardedChanges, cursor: bytes, most_rows: int) -> bytes | None:
    """Return the next cursor, or None at the end."""
    space, slots = changes.space, changes.shards.slots
    limit = len(changes.rows) + most_rows
    for name, stored in changes.stored.scan(space.values + cursor, space.values_end):
        if len(changes.rows) >= limit:
            return name[len(space.values) :]
        limit -= 1 + (len(name) + len(stored)) // _BYTES_PER_ROW
        if routing_slot(space.key_of(name)) not in slots and (row := changes.rows.get(name, stored)) is not None:
            changes.discard(name, row)
    return None


def fraction(cursor: bytes) -> float:
    """Return how much of the pass lies before `cursor`."""
    return int.from_bytes(cursor[:HASH_BYTES]) / (1 << 8 * HASH_BYTES)
