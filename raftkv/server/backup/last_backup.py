"""The full backup with which a node ends if it has `restore_if_empty` but no history, and so no continuous backup."""

import asyncio
import time
from collections.abc import Callable
from typing import Final

from raftkv.node.replica.replica import Replica
from raftkv.raft import Role
from raftkv.raft.types import Entry, EntryKind
from raftkv.server.backup import uploader
from raftkv.server.backup.bridge import LoopBridge
from raftkv.server.backup.schedule import BackupSchedule
from raftkv.server.backup.upkeep import LogUpkeep

_RETRY_S: Final = 1.0
_POLL_S: Final = 0.01


class LastBackup:
    """Takes the place of `LogUploader` at a stop. Create it before the node applies an entry, and use it on the loop."""

    def __init__(self, replica: Replica, loop: LoopBridge, schedule: BackupSchedule, upkeep: LogUpkeep) -> None:
        self._replica = replica
        self._loop = loop
        self._schedule = schedule
        self._upkeep = upkeep
        self._write_index = 0
        self.incomplete = ""
        """After `finish`, why the backup lacks acknowledged writes; otherwise empty."""
        replica.on_applied = self._applied

    def _applied(self, entry: Entry) -> None:
        if entry.kind == EntryKind.BATCH:
            self._write_index = entry.index

    def backed_up_index(self) -> int:
        """Return the entry of the last full backup of this run, or 0."""
        return self._upkeep.position.backup_index

    async def finish(self, may_extend: Callable[[], bool]) -> None:
        """Back up the present state, within the same time limits as `LogUploader.finish`."""
        if self._replica.role is not Role.LEADER:
            return
        schedule, due_index, write_index = self._schedule, self._replica.applied_index, self._write_index
        started_s = retry_s = time.monotonic()
        failures = schedule.failures
        while self.backed_up_index() < due_index and not self._loop.is_stopping():
            now_s = time.monotonic()
            if now_s >= (max(started_s, schedule.progress_s) if may_extend() else started_s) + uploader.FINISH_S:
                break
            if schedule.failures > failures:
                if self.backed_up_index() >= write_index:
                    break
                failures, retry_s = schedule.failures, now_s + _RETRY_S
            if now_s >= retry_s:
                retry_s = float("inf")
                self._upkeep.request_backup()
            await asyncio.tasks.sleep(_POLL_S)
        if self.backed_up_index() < write_index:
            self.incomplete = schedule.failure or f"the backup had not ended after {time.monotonic() - started_s:.0f} s"
            self._replica.events.error("backup_log_incomplete", index=self.backed_up_index(), reason=self.incomplete)
