"""`UnlessExpired`: executes a read on a state whose clock is behind, unless catching up could change the reply.

While a script runs, no entry can advance the log clock. A read must not see what has expired meanwhile. Nor may it
treat that as gone, because the script has an earlier timestamp and can still renew it. So such a read has to wait, and
every other read does not. They are distinguished by the rows that they access.
"""

from collections.abc import Iterator
from typing import Final

from raftkv.kv.apply.expiry import first_due_ms
from raftkv.kv.command import Read
from raftkv.kv.coordination import timers
from raftkv.kv.coordination.rows import CLOCKS
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.rows.databases import space_of_value
from raftkv.kv.rows.encoding import HASH, ORDERED, decode_header, decode_value
from raftkv.kv.rows.store import Rows
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.types.collection import decode_collection

MUST_WAIT: Final = Failure("CLUSTERDOWN", "the read waits for an expiry")
"""Not a reply: the read must be repeated on a later state."""


class _Expired(Exception):
    """The read has reached something that may have expired."""


class UnlessExpired(Read, frozen=True, array_like=True, gc=False):
    """Replies as `command` does, or with `MUST_WAIT` if it depends on what expires by `until_ms`. It is never logged."""

    command: Read
    until_ms: int

    @property
    def slow(self) -> bool:  # type: ignore[override]
        return self.command.slow

    def read(self, keys: Keyspace) -> Reply:
        clocks = timers.TABLE.get(keys) or timers.Clocks()
        keys.intercept(lambda rows: _CheckedRows(rows, keys.clock_ms, self.until_ms, clocks, keys.offset_ms))
        try:
            return self.command.read(keys)
        except _Expired:
            keys.lookups = keys.misses = 0  # the next attempt counts
            return MUST_WAIT


class _CheckedRows:
    """`Rows` that raise `_Expired` at a row which the time from `clock_ms` to `until_ms` may change."""

    def __init__(self, rows: Rows, clock_ms: int, until_ms: int, clocks: timers.Clocks, offset_ms: int) -> None:
        self._rows = rows
        self._clock_ms = clock_ms
        self._until_ms = until_ms
        batch_ms = clocks.next_batch_ms(offset_ms)
        self._lease_clock_lags = batch_ms is not None and batch_ms <= until_ms
        lease_ends = clocks.lease_timers > 0 and clocks.first_lease_ms - clocks.lease_ms <= until_ms - clocks.stamp_ms
        self._timer_fires = lease_ends or clocks.first_due_ms(offset_ms) <= until_ms

    def get(self, key: bytes) -> bytes | None:
        if (self._timer_fires and key.startswith(ORDERED)) or (self._lease_clock_lags and key == CLOCKS):
            raise _Expired
        row = self._rows.get(key)
        if row is not None and space_of_value(key) is not None:
            self._check_value(row)
        return row

    def scan(
        self, start: bytes, end: bytes, *, limit: int | None = None, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        if self._timer_fires and start.startswith(ORDERED):
            raise _Expired
        found = self._rows.scan(start, end, limit=limit, backwards=backwards)
        return found if space_of_value(start) is None else self._checked_values(found)

    def count(self, start: bytes, end: bytes) -> int:
        if space_of_value(start) is not None:
            due_ms = first_due_ms(self._rows, self._clock_ms)
            if due_ms is not None and due_ms < self._until_ms:
                raise _Expired
        elif self._timer_fires and start.startswith(ORDERED):
            raise _Expired
        return self._rows.count(start, end)

    def _checked_values(self, found: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for name, row in found:
            self._check_value(row)
            yield name, row

    def _check_value(self, row: bytes) -> None:
        kind, expiry_ms = decode_header(row)
        if 0 < expiry_ms < self._clock_ms:  # it is invisible already
            return
        first_field_ms = decode_collection(b"", decode_value(row)).first if kind == HASH else 0
        if 0 < expiry_ms < self._until_ms or 0 < first_field_ms < self._until_ms:
            raise _Expired
