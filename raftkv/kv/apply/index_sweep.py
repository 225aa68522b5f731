"""Deletes the stale rows of the expiry indexes, which would otherwise stay until their time, perhaps for years.

A write deletes the index row of the value that it replaces, with two exceptions. Before version 4, a plain SET did not.
And FLUSHDB of a large database cannot, in the indexes that databases share. So the upgrade and such a FLUSHDB each
start a pass over the indexes. Each entry continues it before its commands, and an idle leader proposes empty batches
until it ends. From version 5 on, a pass after FLUSHDB skips the rows of other databases (`SWEPT_SPACES_ROW`).

`SWEEP_ROW` holds one byte, which says whether another pass must follow, and the index row at which this one continues.

Invariant: a row that matches its value is never deleted. All numbers here are machine rules, since version 4.
"""

from collections.abc import Iterator
from typing import Final

from raftkv.kv.rows.databases import SPACES, decode_index_row, index_start
from raftkv.kv.rows.encoding import HASH, SWEEP_AGAIN, SWEEP_ROW, SWEPT_SPACES_ROW, decode_header, decode_value
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.types.collection import decode_collection, prefix_end

INTERVAL_MS: Final = 25
"""An idle leader takes a step this often, and no step counts more time."""

_ROWS_PER_MS: Final = 10
_BYTES_PER_MS: Final = 64 << 10
"""The rate on the log clock, which leaves most of the time to requests. Writers add to it (`kv.state.cleanup_debt`)."""

_SKIPPED_PER_ROW: Final = 16
"""Skipping this many rows counts as checking one."""

_INDEXES: Final = (SPACES[0].expiries, SPACES[1].expiries, SPACES[1].field_expiries)
"""In the order of a pass. The field index of space 0 never has stale rows."""

_LAST_PASS: Final = b"\0"
_ALL_SPACES: Final = b"\xff\xff"

AFTER_UPGRADE: Final = _LAST_PASS + _INDEXES[0]
_AFTER_FLUSH: Final = _LAST_PASS + _INDEXES[1]


def advance(changes: Changes, state: bytes, elapsed_ms: int) -> None:
    """Continue from `state`, `elapsed_ms` after the previous entry. Call before the entry's commands."""
    if state == SWEEP_AGAIN:
        state = _AFTER_FLUSH
    spaces = changes.stored.get(SWEPT_SPACES_ROW)
    cursor = _step(changes, state[1:], min(elapsed_ms, INTERVAL_MS), int.from_bytes(spaces or _ALL_SPACES))
    again = SWEEP_AGAIN if state.startswith(SWEEP_AGAIN) else None
    following = again if cursor is None else state[:1] + cursor
    if following != changes.stored.get(SWEEP_ROW):
        changes.put_row(SWEEP_ROW, following)
    if following is not None:
        changes.has_backlog = True
    elif spaces is not None:
        changes.put_row(SWEPT_SPACES_ROW, None)


def _step(changes: Changes, cursor: bytes, elapsed_ms: int, spaces: int) -> bytes | None:
    """Check the rows of the `spaces` whose bits are set. Return the next cursor, or None at the end."""
    skips_left = _SKIPPED_PER_ROW * (_ROWS_PER_MS * elapsed_ms + changes.debt.index_rows)
    bytes_left = _BYTES_PER_MS * elapsed_ms + changes.debt.size_bytes
    for name in _index_rows(changes, cursor):
        if skips_left <= 0 or bytes_left <= 0:
            return name
        due_ms, space, key = decode_index_row(name)
        if not spaces >> space.number & 1:
            skips_left -= 1
            bytes_left -= len(key)
            continue
        row = changes.long_row(space.value_key(key))
        if row is None or _due_ms(key, row, of_fields=name.startswith(space.field_expiries)) != due_ms:
            changes.put_row(name, None)
        skips_left -= _SKIPPED_PER_ROW
        bytes_left -= len(key) + len(row or b"")
    return None


def _index_rows(changes: Changes, cursor: bytes) -> Iterator[bytes]:
    """Iterate from `cursor` on. The rows that are due, and their many tombstones, are left to `kv.apply.expiry`."""
    for index in _INDEXES:
        if not cursor or cursor.startswith(index):
            start, cursor = max(cursor, index_start(index, changes.clock_ms)), b""
            yield from (name for name, _ in changes.stored.scan(start, prefix_end(index)))


def _due_ms(key: bytes, row: bytes, *, of_fields: bool) -> int:
    """Return the time under which an index must list the value `row`; 0 for none."""
    kind, expiry_ms = decode_header(row)
    if not of_fields:
        return expiry_ms
    return decode_collection(key, decode_value(row)).first if kind == HASH else 0
