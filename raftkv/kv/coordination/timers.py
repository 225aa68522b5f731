"""The lease clock, and deadlines on that clock, the log clock and the wall clock.

The lease clock counts only the time during which the cluster was serving. It follows the log clock from one batch to
the next of the same leader, by at most `MAX_STEP_MS`, and stands still across an election. While leases exist, the
leader proposes a batch at least every `TICK_MS`. So an outage does not run a lease out, an election does not reset it,
and it lasts at least its TTL in real time. Each election or pause may prolong a lease by the outage and by up to
`TICK_MS`.

The wall clock is the log clock plus the offset that the log has recorded, so it follows steps of the voters' clocks.

Timers are rows in the order of their deadlines. What a timer does when it fires is in `expiry`.
"""

import enum
from collections.abc import Iterator
from typing import Final

from msgspec import Struct, msgpack, structs

from raftkv.kv.coordination.rows import CLOCKS, TIMERS, Table, prefix_end, u64
from raftkv.kv.state.keyspace import Changes, Keyspace

TICK_MS: Final = 500
MAX_STEP_MS: Final = 1_000
"""A longer gap between two batches is an outage: the leader or its majority was not running."""

_NEVER: Final = (1 << 64) - 1


class Clock(bytes, enum.Enum):
    """The clock that a deadline refers to."""

    LEASE = b"e"
    LOG = b"l"
    WALL = b"w"


_LEASE_TIMERS: Final = TIMERS + Clock.LEASE.value


class Clocks(Struct, array_like=True):
    """The lease clock as of the batch with `stamp_ms` and `term`, how many timers run on it, and a lower bound for the
    first deadline on each clock. Scans start at these bounds, so they do not visit the tombstones of earlier timers."""

    lease_ms: int = 0
    stamp_ms: int = 0
    term: int = 0
    lease_timers: int = 0
    first_lease_ms: int = _NEVER
    first_log_ms: int = _NEVER
    first_wall_ms: int = _NEVER

    def first_due_ms(self, offset_ms: int) -> int:
        """The log time before which no timer on the log clock or the wall clock fires. `offset_ms` is their offset."""
        return min(
            self.first_log_ms, _NEVER if self.first_wall_ms == _NEVER else max(self.first_wall_ms - offset_ms, 1)
        )

    def next_batch_ms(self, offset_ms: int) -> int | None:
        """The log time from which the leader must propose a batch, even an empty one; None if no timer is set."""
        due_ms = self.first_due_ms(offset_ms)
        if self.lease_timers:
            due_ms = min(due_ms, self.stamp_ms + min(max(self.first_lease_ms - self.lease_ms, 1), TICK_MS))
        return None if due_ms == _NEVER else due_ms


class _ClocksTable(Table[Clocks]):
    def put(self, changes: Changes, name: bytes, record: Clocks | None) -> None:
        """Without a timer on the wall clock, the row is that of machine version 8, which lacks the last field."""
        if record is not None and record.first_wall_ms == _NEVER:
            changes.put_ordered(self.prefix + name, msgpack.encode(structs.astuple(record)[:-1]))
        else:
            super().put(changes, name, record)


TABLE: Final = _ClocksTable(CLOCKS, Clocks)
_FIRST: Final = {Clock.LEASE: "first_lease_ms", Clock.LOG: "first_log_ms", Clock.WALL: "first_wall_ms"}


def _load(keys: Keyspace) -> Clocks:
    return TABLE.get(keys) or Clocks()


def lease_now(keys: Keyspace) -> int:
    """The lease clock, in milliseconds."""
    return _load(keys).lease_ms


def advance(changes: Changes) -> Clocks:
    """Move the lease clock to the batch of `changes`."""
    clocks = _load(changes)
    if clocks.lease_timers and clocks.term == changes.term:
        clocks.lease_ms += min(changes.clock_ms - clocks.stamp_ms, MAX_STEP_MS)
    clocks.stamp_ms, clocks.term = changes.clock_ms, changes.term
    TABLE.put(changes, b"", clocks)
    return clocks


def skip_pause(changes: Changes) -> None:
    """Keep the lease clock from counting the time since it last advanced, because no lease could be renewed."""
    if (clocks := TABLE.get(changes)) is not None:
        clocks.stamp_ms = changes.clock_ms
        TABLE.put(changes, b"", clocks)


def schedule(changes: Changes, clock: Clock, due_ms: int, kind: bytes, name: bytes) -> None:
    """Set a timer; on the lease clock, one that is not set yet. `kind` is one byte, which selects its handler in
    `expiry`; `name` is passed to that."""
    clocks = _load(changes)
    if clock is Clock.LEASE:
        clocks.stamp_ms, clocks.term = changes.clock_ms, changes.term  # the clock does not run while there is no lease
        clocks.lease_timers += 1
    setattr(clocks, _FIRST[clock], min(getattr(clocks, _FIRST[clock]), due_ms))
    TABLE.put(changes, b"", clocks)
    changes.put_ordered(TIMERS + clock.value + u64(due_ms) + kind + name, b"")


def cancel(changes: Changes, clock: Clock, due_ms: int, kind: bytes, name: bytes) -> None:
    """Remove a timer that is set. A handler cancels its own timer, too."""
    if clock is Clock.LEASE:
        clocks = _load(changes)
        clocks.lease_timers -= 1
        TABLE.put(changes, b"", clocks)
    changes.put_ordered(TIMERS + clock.value + u64(due_ms) + kind + name, None)


def is_set(keys: Keyspace, clock: Clock, due_ms: int, kind: bytes, name: bytes) -> bool:
    """Whether the timer is set, and has not been handled yet."""
    return keys.row(TIMERS + clock.value + u64(due_ms) + kind + name) is not None


def postpone(changes: Changes, old_ms: int, due_ms: int, kind: bytes, name: bytes) -> None:
    """Move a timer on the lease clock from `old_ms` to `due_ms`, which is not earlier. `Clocks` stays as it is."""
    changes.put_row(_LEASE_TIMERS + u64(old_ms) + kind + name, None)
    changes.put_ordered(_LEASE_TIMERS + u64(due_ms) + kind + name, b"")


def first_of_kind(keys: Keyspace, kind: bytes) -> int | None:
    """The earliest deadline of a timer of `kind` on the log clock, if any. It visits all earlier timers."""
    prefix = TIMERS + Clock.LOG.value
    found = (row[len(prefix) :] for row, _ in keys.ordered_rows(prefix, prefix_end(prefix)))
    return next((int.from_bytes(row[:8]) for row in found if row[8:9] == kind), None)


def due(changes: Changes, clock: Clock) -> Iterator[tuple[int, bytes, bytes]]:
    """The deadline, kind and name of each timer that has fired, earliest first. The caller cancels each one before it
    asks for the next, sets none that is already due, and may stop early."""
    prefix = start = TIMERS + clock.value
    while True:
        clocks = _load(changes)
        now_ms = clocks.lease_ms if clock is Clock.LEASE else changes.clock_ms
        now_ms += changes.offset_ms if clock is Clock.WALL else 0
        first_ms = getattr(clocks, _FIRST[clock])
        if first_ms > now_ms:
            return
        start = max(start, prefix + u64(first_ms))  # many timers may share one deadline
        start, _ = next(changes.ordered_rows(start, prefix_end(prefix)), (prefix + u64(_NEVER), b""))
        row = start[len(prefix) :]
        due_ms = int.from_bytes(row[:8])
        setattr(clocks, _FIRST[clock], due_ms)
        TABLE.put(changes, b"", clocks)
        if due_ms > now_ms:
            return
        yield due_ms, row[8:9], row[9:]
