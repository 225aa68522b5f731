"""How a committed entry is applied to the state machine: at once, or when it takes long, computed in another thread.

What always holds: entries are applied one after the other; each is written to the state at once, in the event loop's thread, and until then
the state is as before. What was computed on a state that has been given up is forgotten with it.
"""

from __future__ import annotations

from collections import deque

import structlog

from raftkv.kv.state_machine import Applied, ApplyPhase, ApplySlices, KvMachine
from raftkv.raft.types import Entry, EntryKind, Index
from raftkv.replica.interfaces import Runtime

LONG_PAYLOAD_BYTES = 256 << 10
"""An entry of more bytes takes some milliseconds at least, whatever its commands are. Of shorter ones the machine tells."""


class Applier:
    """Applies one entry at a time.

    Args:
        shell: has the threads.
        events: the log of the node.
    """

    def __init__(self, runtime: Runtime, events: structlog.typing.FilteringBoundLogger) -> None:
        self._runtime = runtime
        self._events = events
        self._begun: ApplySlices | None = None
        self.computing = False
        """Whether an entry is being computed in another thread: then none can be applied."""

    def apply(self, machine: KvMachine, entry: Entry) -> Applied | None:
        """Apply `entry`, the next one; None when it takes long: then the same call is to be made again when nothing is being computed.

        Raises:
            Busy, DiskFull: nothing was applied; the same call may succeed later.
            StorageError, InvariantBroken: the node must stop.
        """
        if entry.kind is not EntryKind.BATCH:
            return _apply_empty(machine, entry)
        turns, self._begun = self._begun, None
        if turns is None:
            turns = machine.apply_in_slices(entry.index, entry.term, entry.payload)
            if len(entry.payload) > LONG_PAYLOAD_BYTES:
                self._compute(turns)
                return None
        try:
            while next(turns) is ApplyPhase.WRITE:
                pass
        except StopIteration as end:
            applied: Applied = end.value
            if applied.faults:
                _report(applied.faults, entry, self._events)
            return applied
        self._compute(turns)
        return None

    def forget(self) -> None:
        """The state is given up."""
        self._begun = None
        self.computing = False

    def _compute(self, turns: ApplySlices) -> None:
        self._begun, self.computing = turns, True

        def compute() -> None:
            for turn in turns:
                if turn is ApplyPhase.WRITE:
                    return

        def done(result: BaseException | None) -> None:
            if self._begun is not turns:
                return  # the state has been given up since
            if result is not None:
                raise result
            self.computing = False
            self._runtime.wake()

        self._runtime.background(compute, done)


def apply_entry(machine: KvMachine, entry: Entry, events: structlog.typing.FilteringBoundLogger) -> None:
    """Apply `entry` at once, however long it takes. Raises what `Applier.apply` does."""
    if entry.kind is EntryKind.BATCH:
        _report(machine.apply(entry.index, entry.term, entry.payload).faults, entry, events)
    else:
        _apply_empty(machine, entry)


def forget_applied(waiting: deque[Entry], index: Index) -> None:
    """Take from `waiting`, the next entries in their order, those that a state holds which has applied `index`."""
    while waiting and waiting[0].index <= index:
        waiting.popleft()


def _apply_empty(machine: KvMachine, entry: Entry) -> Applied:
    machine.apply_empty(entry.index, entry.term, entry.payload if entry.kind is EntryKind.CONFIGURATION else None)
    return Applied([])


def _report(faults: tuple[Exception, ...], entry: Entry, events: structlog.typing.FilteringBoundLogger) -> None:
    for fault in faults:
        events.error("command_failed", index=entry.index, reason=repr(fault))
