"""When the state is flushed, and the log cut behind it (paper, section 7).

What always holds: the log is cut only behind what a flush has made durable in the state that is still the live one.
"""

from __future__ import annotations

from typing import Protocol

from structlog.typing import FilteringBoundLogger

from raftkv.errors import Busy, DiskFull
from raftkv.kv.state_machine import KvMachine
from raftkv.raft import Raft
from raftkv.replica.disk_space import DiskSpace
from raftkv.replica.interfaces import DurableLog, ReplicaSettings, Runtime
from raftkv.replica.log_retention import LogRetention
from raftkv.replica.quarantine import PAUSE_TICKS
from raftkv.storage.state.directory import StateDirectory


class CompactedReplica(Protocol):
    """The part of `Replica` that compaction uses."""

    raft: Raft
    machine: KvMachine
    events: FilteringBoundLogger

    @property
    def ready_to_serve(self) -> bool:
        """False while the state is being rebuilt."""

    def is_live(self, machine: KvMachine) -> bool:
        """Return whether `machine` is the current state machine and is not being replaced."""


class Compaction:
    """That of one replica.

    Args:
        replica: has the core and the state machine.
        log: its durable log.
        state: its state directory.
        shell: runs the flush.
        settings: the bounds of the log.
        catching_up: says what of the log has to stay for other nodes.
        space: says whether the store can be written.
    """

    def __init__(
        self,
        replica: CompactedReplica,
        log: DurableLog,
        state: StateDirectory,
        runtime: Runtime,
        settings: ReplicaSettings,
        catching_up: LogRetention,
        space: DiskSpace,
    ) -> None:
        self._replica = replica
        self._log = log
        self._state = state
        self._runtime = runtime
        self._settings = settings
        self._catching_up = catching_up
        self._space = space
        self._flushing = False
        self._flushed_size = 0
        self._ticks = 0
        self._not_before = 0

    def if_due(self, ticks: int) -> None:
        """`ticks` have passed since the start. Flush the state when the log has grown by a quarter of its bound, so that a restart replays
        no more than that; cut the log when it has reached the bound, forgetting most of what is durable in the state."""
        self._ticks = ticks
        entries = self._replica.machine.applied_index - self._replica.raft.log.begin.index
        size = self._log.size_bytes
        cut = (
            size > self._settings.compact_bytes or entries > self._settings.compact_entries
        ) and self._catching_up.lets_cut(size)
        flush = abs(size - self._flushed_size) > self._settings.compact_bytes // 4
        if (cut or flush) and ticks >= self._not_before:
            self._flush(size, cut)

    def now(self) -> None:
        """Flush and cut, whatever the size of the log."""
        self._flush(self._log.size_bytes, True)

    def _flush(self, size: int, cut: bool) -> None:
        """Flush the state when the log has `size` bytes and, if it is to be `cut`, do that behind it."""
        replica, raft = self._replica, self._replica.raft
        machine, begin = replica.machine, raft.log.begin.index
        durable = machine.applied_index
        if durable - begin < 2 or self._flushing or not replica.ready_to_serve or self._space.store_failed:
            return
        self._flushing = True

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
            self._flushed_size = size
            if not replica.ready_to_serve or not cut:
                return
            index = durable - (durable - begin) // 4  # what followers lag behind by is often in the rest
            index = min(index, self._catching_up.floor(durable, size), raft.applied_index)
            if index > raft.log.begin.index:
                meta = raft.compacted(index)
                self._log.compact(meta)
                replica.events.info("log_compacted", begin=meta.index, durable=durable)

        self._runtime.background(self._state.flush, flushed)
