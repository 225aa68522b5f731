"""The core's view of the log: a bounded window of recent entries, the terms of all entries, and the key indexes.

The runtime owns the durable log. This module keeps the newest entries in memory, and older ones are fetched on demand.
Terms are run-length encoded, so `term_at` never needs the disk.

The indexes satisfy these invariants, which tests verify with `check` after every event::

    begin <= applied <= committed <= last        applied <= persisted <= last

`persisted` is the last entry that would survive a crash now. An append can be overwritten while its write is still in
flight, and that write must not advance `persisted` over the new entries. So each pending write records its last index,
and truncating the log lowers all of these.
"""

from bisect import bisect_right
from collections import deque

from raftkv.errors import InvariantBroken
from raftkv.raft.types import Entry, EntryId, Index, SnapshotMeta, Stored, Term

ENTRY_BYTES = 64
"""The memory overhead of an entry, added to its payload size when bounding the window."""


class _Write:
    """A Ready that is being written. Once it is durable, so are the entries up to `last`."""

    __slots__ = ("last", "number", "size", "term", "tick")

    def __init__(self, number: int, last: Index, term: Term, tick: int, size: int) -> None:
        self.number = number
        self.last = last
        self.term = term
        self.tick = tick
        self.size = size


class Log:
    """One node's log.

    Args:
        stored: The state read from disk.
        window_bytes, window_entries: How much of the durable log to keep in memory.
    """

    def __init__(self, stored: Stored, window_bytes: int, window_entries: int) -> None:
        self.begin = stored.snapshot
        self.last: Index = stored.last.index
        self.last_term: Term = stored.last.term
        self.committed: Index = stored.committed
        self.applied: Index = (
            max(stored.applied, self.begin.index) if stored.quarantined is not None else stored.applied
        )
        self.persisted: Index = self.last
        self.emitted: Index = self.last
        """The newest entry that has been emitted in a Ready for writing."""
        self._runs: list[EntryId] = list(stored.term_runs)
        self._run_starts: list[Index] = [run.index for run in self._runs]
        self._window: list[Entry] = list(stored.tail)
        self.window_first: Index = self.last - len(self._window) + 1
        """The index of the oldest entry in memory; `last + 1` if there is none."""
        self._window_size = sum(len(entry.payload) + ENTRY_BYTES for entry in self._window)
        self._window_bytes = window_bytes
        self._window_entries = window_entries
        self._writes: deque[_Write] = deque()

    # Queries.

    @property
    def window_size(self) -> int:
        """The size of the entries in memory, in bytes."""
        return self._window_size

    @property
    def oldest_write_tick(self) -> int | None:
        """The tick at which the oldest pending write was issued, or None if no write is pending."""
        return self._writes[0].tick if self._writes else None

    @property
    def pending_bytes(self) -> int:
        """The payload bytes of the pending writes."""
        return sum([write.size for write in self._writes])

    def term_at(self, index: Index) -> Term | None:
        """Return the term of the entry at `index`, or None if it is before `begin` or after `last`."""
        if index == self.last:
            return self.last_term
        if index == self.begin.index:
            return self.begin.term
        if index < self.begin.index or index > self.last:
            return None
        return self._runs[bisect_right(self._run_starts, index) - 1].term

    def holds(self, index: Index, term: Term) -> bool:
        """Return whether the entry (`index`, `term`) is in the log or is the snapshot position `begin`."""
        return self.term_at(index) == term

    def is_up_to_date(self, last_index: Index, last_term: Term) -> bool:
        """Return whether a log ending at (`last_index`, `last_term`) is at least as up-to-date as this one (paper,
        section 5.4.1)."""
        return (last_term, last_index) >= (self.last_term, self.last)

    def newest_not_above(self, index: Index, term: Term) -> Index:
        """Return the largest index up to `index` whose term is at most `term`, but no less than `begin`.

        This is the newest position at which this log can match one that has `term` at `index`.
        """
        index = min(index, self.last)
        while index > self.begin.index:
            at = bisect_right(self._run_starts, index) - 1
            if self._runs[at].term <= term:
                return index
            index = self._run_starts[at] - 1
        return self.begin.index

    def entries(self, first: Index, last: Index, max_bytes: int) -> tuple[Entry, ...] | None:
        """Return entries `first` to `last`, limited to `max_bytes` but at least one. Return None if `first` is not in
        memory."""
        if first < self.window_first:
            return None
        start = first - self.window_first
        if first == last:
            return (self._window[start],)
        stop = last - self.window_first + 1
        size = 0
        for at in range(start, stop):
            size += len(self._window[at].payload)
            if size > max_bytes and at > start:
                stop = at
                break
        return tuple(self._window[start:stop])

    # Updates.

    def append(self, entry: Entry) -> None:
        """Append one entry."""
        if entry.index != self.last + 1 or entry.term < self.last_term:
            raise InvariantBroken(
                f"entry {entry.index} of term {entry.term} cannot follow {self.last} of term {self.last_term}"
            )
        if entry.term != self.last_term or not self._runs:
            self._runs.append(EntryId(entry.index, entry.term))
            self._run_starts.append(entry.index)
        self._window.append(entry)
        self._window_size += len(entry.payload) + ENTRY_BYTES
        self.last = entry.index
        self.last_term = entry.term

    def truncate(self, last: Index) -> None:
        """Remove the entries after `last`, which conflict with the leader's (paper, section 5.3)."""
        if last < self.committed:
            raise InvariantBroken(f"cannot truncate the log at {last}, below the committed entry {self.committed}")
        if last >= self.last:
            return
        term = self.term_at(last)
        if term is None:
            raise InvariantBroken(f"cannot truncate the log at {last}, before its start at {self.begin.index}")
        keep = max(0, last - self.window_first + 1)
        self._window_size -= sum(len(entry.payload) + ENTRY_BYTES for entry in self._window[keep:])
        del self._window[keep:]
        self.window_first = min(self.window_first, last + 1)
        while self._runs and self._runs[-1].index > last:
            self._runs.pop()
            self._run_starts.pop()
        self.last = last
        self.last_term = term
        self.emitted = min(self.emitted, last)
        self.persisted = min(self.persisted, last)
        for write in self._writes:
            write.last = min(write.last, last)

    def reset(self, begin: SnapshotMeta) -> None:
        """Replace the whole log with the snapshot `begin`."""
        self.begin = begin
        self.last = self.committed = self.applied = self.persisted = self.emitted = begin.index
        self.last_term = begin.term
        self._runs.clear()
        self._run_starts.clear()
        self._window.clear()
        self.window_first = begin.index + 1
        self._window_size = 0
        for write in self._writes:
            write.last = min(write.last, begin.index)

    def skip_to_snapshot(self, state: SnapshotMeta) -> None:
        """Advance to a snapshot whose last entry is in the log, keeping the log.

        If that entry has not been emitted for writing yet, the log on disk will start after the snapshot, so this log
        is compacted to match.
        """
        self.committed = max(self.committed, state.index)
        self.persisted = max(self.persisted, state.index)  # the snapshot itself makes these entries durable
        self.applied = state.index
        if self.emitted < state.index:
            self.emitted = state.index
            self.compact(state)

    def compact(self, begin: SnapshotMeta) -> None:
        """Discard the entries up to `begin.index`, which must have been applied."""
        if not self.begin.index <= begin.index <= self.applied:
            raise InvariantBroken(
                f"cannot compact the log to {begin.index}: it starts at {self.begin.index} and {self.applied} is "
                "applied"
            )
        at = bisect_right(self._run_starts, begin.index + 1) - 1
        if begin.index == self.last:
            self._runs.clear()
            self._run_starts.clear()
        elif at >= 0:
            self._runs[: at + 1] = [EntryId(begin.index + 1, self._runs[at].term)]
            self._run_starts[: at + 1] = [begin.index + 1]
        self.begin = begin
        gone = begin.index - self.window_first + 1
        if gone > 0:
            self._evict(gone)

    # Persistence.

    def emit_entries(self, number: int, term: Term, tick: int, must_persist: bool) -> tuple[Entry, ...]:
        """Return the entries that Ready `number` must write, and record the write as pending."""
        entries = tuple(self._window[self.emitted + 1 - self.window_first :]) if self.emitted < self.last else ()
        self.emitted = self.last
        if entries or must_persist:
            self._writes.append(_Write(number, self.last, term, tick, sum([len(one.payload) for one in entries])))
        return entries

    def written(self, number: int) -> Term | None:
        """Mark Ready `number` and all earlier ones as durable. Return the term of the last completed write, if any."""
        term = None
        while self._writes and self._writes[0].number <= number:
            write = self._writes.popleft()
            if write.last > self.persisted:
                self.persisted = write.last
            term = write.term
        if self._window_size > self._window_bytes or len(self._window) > self._window_entries:
            self._bound_window()
        return term

    def _bound_window(self) -> None:
        """Evict the oldest durable entries, down to 3/4 of the limits so that eviction does not run on every write."""
        size, count = self._window_size, 0
        while self.window_first + count <= self.persisted and (
            size > self._window_bytes * 3 // 4 or len(self._window) - count > self._window_entries * 3 // 4
        ):
            size -= len(self._window[count].payload) + ENTRY_BYTES
            count += 1
        self._evict(count)

    def _evict(self, count: int) -> None:
        count = min(count, len(self._window))
        self._window_size -= sum(len(entry.payload) + ENTRY_BYTES for entry in self._window[:count])
        del self._window[:count]
        self.window_first += count
        self.window_first = max(self.window_first, self.begin.index + 1)

    def check(self) -> None:
        """Verify the invariants between the indexes.

        Raises:
            InvariantBroken: An invariant does not hold.
        """
        if not self.begin.index <= self.applied <= self.committed <= self.last:
            raise InvariantBroken(f"begin <= applied <= committed <= last does not hold: {self._describe()}")
        if not self.applied <= self.persisted <= self.last:
            raise InvariantBroken(f"applied <= persisted <= last does not hold: {self._describe()}")
        if self.window_first + len(self._window) != self.last + 1 or self.emitted + 1 < self.window_first:
            raise InvariantBroken(f"the window does not reach the end of the log: {self._describe()}")

    def _describe(self) -> str:
        return (
            f"begin {self.begin.index}, applied {self.applied}, committed {self.committed}, persisted "
            f"{self.persisted}, "
            f"handed {self.emitted}, last {self.last}, window from {self.window_first} with {len(self._window)}"
        )
