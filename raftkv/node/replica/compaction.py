"""Decides when to flush the state and compact the log (Raft paper, section 7).

The log is compacted only up to an entry that a flush has made durable, and only if the flushed state is still the live
one. No checkpoint is taken: that happens only when a peer needs a snapshot.
"""

from typing import Final, Protocol

from raftkv.errors import Busy, DiskFull
from raftkv.kv.state_machine import KvMachine
from raftkv.node.replica.disk_space import DiskSpace
from raftkv.node.replica.interfaces import DurableLog, ReplicaSettings, Runtime
from raftkv.node.replica.log_retention import LogRetention
from raftkv.node.replica.quarantine import PAUSE_TICKS
from raftkv.node.replica.statistics import ReplicaStatistics
from raftkv.raft import Raft
from raftkv.storage.state.directory import StateDirectory
from raftkv.support.events import EventLogger

REPLAY_SECONDS: Final = 1.0
"""The state is flushed once the entries since the last flush have taken this long to apply. After a crash they take as
long again, and their size says nothing about that: a few bytes can visit a million elements."""

TRIM_TICKS: Final = 50
"""The interval between attempts to shorten the log on a full disk."""


class CompactedReplica(Protocol):
    """The part of `Replica` that compaction uses."""

    raft: Raft
    machine: KvMachine
    events: EventLogger
    statistics: ReplicaStatistics

    @property
    def ready_to_serve(self) -> bool:
        """False while the state is being rebuilt."""

    def is_live(self, machine: KvMachine) -> bool:
        """Return whether `machine` is the current state machine and is not being replaced."""


class Compaction:
    """Flushes and compacts for one replica.

    Args:
        replica: has the core and the state machine.
        log: its durable log.
        state: its state directory.
        runtime: runs the flush.
        settings: the size limits of the log.
        retention: says which entries lagging peers still need.
        space: says whether the store is writable.
    """

    def __init__(
        self,
        replica: CompactedReplica,
        log: DurableLog,
        state: StateDirectory,
        runtime: Runtime,
        settings: ReplicaSettings,
        retention: LogRetention,
        space: DiskSpace,
    ) -> None:
        self._replica = replica
        self._log = log
        self._state = state
        self._runtime = runtime
        self._settings = settings
        self._retention = retention
        self._space = space
        self._flushing = False
        self._flushed_size = 0
        self._compacted_size = 0
        """About how much of the log's only segment has been compacted. That part stays until the segment is full."""
        self._flushed_apply_seconds = 0.0
        self._flushed_as_sharded = replica.machine.shards is not None
        self._was_sweeping = False
        self._ticks = 0
        self._not_before = 0
        self._trimmed_ticks = -TRIM_TICKS
        self.unwanted = 0
        """The entries up to this index are compacted as soon as no connected peer needs them."""

    def if_due(self, ticks: int) -> None:
        """Flush or compact if that is due. `ticks` counts from the start of the node.

        The state is flushed whenever the log has grown by a quarter of its limit, or by entries that took
        `REPLAY_SECONDS`. That bounds the replay at a restart. The log is compacted when it exceeds the limit,
        and on a nearly full disk whenever that may free a segment.
        """
        if self._space.files_lost:
            return
        self._ticks = ticks
        entries = self._replica.machine.applied_index - self._replica.raft.log.begin.index
        size = self._log.size_bytes
        if self._log.segments > 1 or size < self._compacted_size:
            self._compacted_size = 0
        compact = (
            size - self._compacted_size > self._settings.compact_bytes or entries > self._settings.compact_entries
        ) and self._retention.worth_compacting(size)
        flush = abs(size - self._flushed_size) > self._settings.compact_bytes // 4
        slow = self._replica.statistics.apply.seconds - self._flushed_apply_seconds > REPLAY_SECONDS
        is_sharded = self._replica.machine.shards is not None
        flush |= is_sharded != self._flushed_as_sharded  # an embedded node checks this before it replays the log
        if is_sharded and self._replica.ready_to_serve:
            self._reclaim_after_sweep()
        if self._should_trim and ticks >= self._trimmed_ticks + TRIM_TICKS:
            flush, self._trimmed_ticks = True, ticks
        if (
            compact or flush or slow or self._discardable(self._replica.machine.applied_index)
        ) and ticks >= self._not_before:
            self._flush(size, compact)

    def _reclaim_after_sweep(self) -> None:
        """Free the space of another group's keys. The store would wait until half of all rows are deleted."""
        is_sweeping = self._replica.machine.swept is not None
        if self._was_sweeping and not is_sweeping:
            self._state.store.erase_deleted()
        self._was_sweeping = is_sweeping

    @property
    def _should_trim(self) -> bool:
        return (self._space.disk_is_full or self._space.tight) and self._log.segments > 1

    def _discardable(self, durable: int) -> int:
        """Return `unwanted` if the log still has it, and a state at `durable` lets it go; otherwise 0."""
        if self.unwanted <= self._replica.raft.log.begin.index:
            return 0
        needed = self._retention.floor(self._retention.replicated(durable), self._log.size_bytes)
        return self.unwanted if self.unwanted <= needed else 0

    def now(self) -> None:
        """Flush and compact, whatever the size of the log."""
        self._flush(self._log.size_bytes, True)

    def _flush(self, size: int, compact: bool) -> None:
        """Flush the state and, if `compact` is set, compact the log afterwards. `size` is the log's size in bytes."""
        replica, raft = self._replica, self._replica.raft
        machine, begin = replica.machine, raft.log.begin.index
        durable, apply_seconds = machine.applied_index, replica.statistics.apply.seconds
        too_short = durable - begin < 2 and not self._discardable(durable)
        if too_short or self._flushing or not replica.ready_to_serve or self._space.store_failed:
            return
        self._flushing, is_sharded = True, machine.shards is not None

        def flushed(result: object) -> None:
            self._flushing = False
            if not replica.is_live(machine):
                return
            if isinstance(result, DiskFull | Busy):
                self._not_before = self._ticks + PAUSE_TICKS
                replica.events.warning("flush_failed", reason=str(result))
                return
            if isinstance(result, BaseException):
                raise result
            self._flushed_size, self._flushed_apply_seconds = size, apply_seconds
            self._flushed_as_sharded = is_sharded
            if not replica.ready_to_serve or not (compact or self._should_trim or self._discardable(durable)):
                return
            index = durable - (durable - begin) // 4 if compact else begin  # keep a quarter for lagging followers
            if self._should_trim:  # keep only what peers lack, since they may have no room for a snapshot
                index = max(index, self._retention.replicated(durable))
            index = min(
                max(index, self._discardable(durable)), self._retention.floor(durable, size), raft.applied_index
            )
            if index > raft.log.begin.index:
                if self._log.segments == 1:
                    self._compacted_size += (size - self._compacted_size) * (index - begin) // (durable - begin)
                meta = raft.compacted(index)
                self._log.compact(meta)
                replica.events.info("log_compacted", begin=meta.index, durable=durable)

        self._runtime.background(self._state.flush, flushed)
