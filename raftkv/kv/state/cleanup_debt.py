"""Makes cleanup keep pace with the writes that cause it.

An entry does a fixed amount of cleanup before its commands: it deletes expired keys and fields (`kv.apply.expiry`), sweeps
the expiry indexes (`kv.apply.index_sweep`) and fires timers (`kv.coordination.expiry`). Its commands can cause any amount. So
an entry that leaves cleanup undone stores what its commands wrote as a *debt*, and the next entry does that much more.

Invariant: while there is a backlog, each entry may clean up more than the one before it added. Writers therefore slow
down instead of outrunning the cleanup. All numbers here are machine rules, since version 4.
"""

import struct
from itertools import islice
from typing import Final, NamedTuple

from raftkv.kv.rows.databases import SPACES
from raftkv.kv.rows.encoding import raise_truncated
from raftkv.kv.rows.store import Writes
from raftkv.kv.versions.rules import Rules

FACTOR: Final = 2
"""Cleanup runs this many times as fast as the writes, so that a backlog shrinks."""

MAX_OVERDUE_ROWS: Final = 50_000
"""The expired fields that commands had to skip are debt too, up to this many, so that few entries have to skip them."""

_WEIGHT_SHIFT: Final = 15

_LAYOUT: Final = struct.Struct(">QQQ")
_INDEXES: Final = tuple(index for space in SPACES[:2] for index in (space.expiries, space.field_expiries))


class Debt(NamedTuple):
    """The cleanup that an entry adds to its fixed amount: rows of the expiry indexes, rows of any kind, and bytes."""

    index_rows: int
    rows: int
    size_bytes: int


NO_DEBT: Final = Debt(0, 0, 0)


def weight(rules: Rules, name: bytes) -> int:
    """Return as how many rows the cleanup counts the row `name`: from version 5 on, one more for each 32 KiB."""
    return 1 + (len(name) >> _WEIGHT_SHIFT) * rules.counts_name_bytes


def encode_debt(rules: Rules, rows: Writes, cleaned: int, overdue_visits: int) -> bytes | None:
    """Return `DEBT_ROW` for an entry's `rows`, of which the cleanup changed the first `cleaned`; None for no debt."""
    written = [name for name, row in islice(rows.items(), cleaned, None) if row is not None]
    if not written and not overdue_visits:
        return None
    index_rows = sum(weight(rules, name) for name in written if name.startswith(_INDEXES))
    all_rows = sum(weight(rules, name) for name in written)
    size_bytes = sum(map(len, filter(None, rows.values())))  # a command may have set a key that had just expired
    overdue_rows = min(overdue_visits, MAX_OVERDUE_ROWS)
    return _LAYOUT.pack(FACTOR * index_rows, FACTOR * all_rows + overdue_rows, FACTOR * size_bytes)


def decode_debt(row: bytes | None) -> Debt:
    """Decode `DEBT_ROW`, which may be absent."""
    if row is None:
        return NO_DEBT
    return Debt(*_LAYOUT.unpack(row)) if len(row) == _LAYOUT.size else raise_truncated(row)
