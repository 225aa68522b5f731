"""Applies a committed entry to the state machine: on the event loop, or with a worker thread if it is slow.

Entries are applied one at a time. A worker thread only computes. The result is written atomically on the event loop, so
readers see the old state until then. If the state is discarded meanwhile, so is the result.

The first slice of the next entry may be computed while that entry is still being replicated. A slice changes nothing,
so it is simply dropped if another entry is committed in its place.
"""

from bisect import bisect_left
from collections import deque

from raftkv.errors import RaftkvError
from raftkv.kv.state_machine import Applied, ApplyPhase, ApplySlices, KvMachine
from raftkv.node.replica.interfaces import Runtime
from raftkv.node.replica.statistics import ReplicaStatistics
from raftkv.raft.types import Entry, EntryKind, Index
from raftkv.support.events import EventLogger

LONG_PAYLOAD_BYTES = 256 << 10
"""A larger entry takes milliseconds whatever its commands are. For smaller ones, the state machine decides."""

MAX_PRECOMPUTED_BYTES = 1 << 10
"""Larger entries are mostly those of a busy cluster, whose nodes have no idle time to use."""

_LONG_SECONDS = 0.2
"""The rows of an entry that is computed for longer may block the event loop noticeably when they are written."""


class Applier:
    """Applies one entry at a time, using `runtime` for the slow ones."""

    def __init__(self, runtime: Runtime, events: EventLogger, statistics: ReplicaStatistics) -> None:
        self._runtime = runtime
        self._statistics = statistics
        self._began_s = 0.0
        self._events = events
        self._in_progress: ApplySlices | None = None
        self._expected: Entry | None = None
        self._first_slice: tuple[ApplySlices, ApplyPhase, float] | None = None
        """For `_expected`: the remaining slices, the phase of the next one, and the seconds that the first took."""
        self.computing = False
        """Whether a worker thread is computing an entry. `apply` must not be called meanwhile."""

    def precompute(self, machine: KvMachine, entry: Entry) -> None:
        """Compute the first slice of `entry`, which must follow the last applied one and need not be committed."""
        if entry is self._expected or entry.kind is not EntryKind.BATCH or len(entry.payload) > MAX_PRECOMPUTED_BYTES:
            return
        self._expected, began_s = entry, self._statistics.clock()
        try:
            slices = machine.apply_in_slices(entry.index, entry.term, entry.payload)
            self._first_slice = slices, next(slices), self._statistics.clock() - began_s
        except RaftkvError:  # only a committed entry may stop the node, and `apply` then computes it again
            self._first_slice = None

    def apply(self, machine: KvMachine, entry: Entry) -> Applied | None:
        """Apply `entry`, which must be the next one.

        Returns:
            The result, or None if a worker thread has taken over. Repeat the call once `computing` is false.

        Raises:
            Busy, DiskFull: nothing was applied, and the same call may succeed later.
            StorageError, InvariantBroken: the node must stop.
        """
        first_slice = self._first_slice if entry is self._expected else None
        self._expected = self._first_slice = None
        if entry.kind is not EntryKind.BATCH:
            return _apply_empty(machine, entry)
        slices, self._in_progress = self._in_progress, None
        if first_slice is not None:
            slices, phase, seconds = first_slice
            self._began_s = self._statistics.clock() - seconds
            if phase is ApplyPhase.COMPUTE:
                self._compute(slices)
                return None
        elif slices is None:
            self._began_s = self._statistics.clock()
            slices = machine.apply_in_slices(entry.index, entry.term, entry.payload)
            if len(entry.payload) > LONG_PAYLOAD_BYTES:
                self._compute(slices)
                return None
        try:
            while next(slices) is ApplyPhase.WRITE:
                pass
        except StopIteration as end:
            applied: Applied = end.value
            histogram, seconds = self._statistics.apply, self._statistics.clock() - self._began_s
            histogram.counts[bisect_left(histogram.bounds, seconds)] += 1
            histogram.seconds += seconds
            if applied.faults:
                _report(applied.faults, entry, self._events)
            return applied
        self._compute(slices)
        return None

    def is_long(self) -> bool:
        """Return whether the entry in progress has taken unusually long."""
        return self._statistics.clock() - self._began_s > _LONG_SECONDS

    def forget(self) -> None:
        """Abandon the entry in progress, because the state is being discarded."""
        self._in_progress = self._expected = self._first_slice = None
        self.computing = False

    def _compute(self, slices: ApplySlices) -> None:
        self._in_progress, self.computing = slices, True

        def compute() -> None:
            for phase in slices:
                if phase is ApplyPhase.WRITE:
                    return

        def done(result: BaseException | None) -> None:
            if self._in_progress is not slices:
                return  # `forget` was called meanwhile
            if result is not None:
                raise result
            self.computing = False
            self._runtime.wake()

        self._runtime.background(compute, done)


def apply_entry(machine: KvMachine, entry: Entry, events: EventLogger) -> None:
    """Apply `entry` in the calling thread, however long it takes. Raises the same errors as `Applier.apply`."""
    if entry.kind is EntryKind.BATCH:
        _report(machine.apply(entry.index, entry.term, entry.payload).faults, entry, events)
    else:
        _apply_empty(machine, entry)


def forget_applied(waiting: deque[Entry], index: Index) -> None:
    """Remove the entries up to `index` from the front of `waiting`."""
    while waiting and waiting[0].index <= index:
        waiting.popleft()


def _apply_empty(machine: KvMachine, entry: Entry) -> Applied:
    machine.apply_empty(entry.index, entry.term, entry.payload if entry.kind is EntryKind.CONFIGURATION else None)
    return Applied([])


def _report(faults: tuple[Exception, ...], entry: Entry, events: EventLogger) -> None:
    for fault in faults:
        events.error("command_failed", index=entry.index, reason=repr(fault))
