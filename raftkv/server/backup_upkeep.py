"""Checks that a full backup leads to the uploaded pieces, and deletes old pieces.

Both list the destination, which can take long. They run in the thread of the backup schedule, and delay no upload.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from raftkv.backup.child import only_child_reaches
from raftkv.backup.manifest import Source
from raftkv.continuous.branch import Branch
from raftkv.continuous.header import Ancestor, Header
from raftkv.continuous.requests import Audit, Findings, Open, Prune, Request
from raftkv.continuous.worker import Worker
from raftkv.errors import BackupError
from raftkv.replica.replica import Replica
from raftkv.server.backup_schedule import RETRY_MS, BackupSchedule
from raftkv.server.settings import NodeSettings

TIMEOUT_S = 60.0
AUDIT_EVERY_S = 600.0
"""How often a growing log is checked, in case that files have been deleted or another cluster has appeared."""

_Result = TypeVar("_Result")


class LogUpkeep:
    """The `Upkeep` of `schedule`.

    Args:
        ancestors: the cluster's line of descent, if this node was restored.
        describe: returns the source of the current state, on the event loop.
    """

    def __init__(
        self,
        settings: NodeSettings,
        replica: Replica,
        schedule: BackupSchedule,
        ancestors: tuple[Ancestor, ...],
        describe: Callable[[], Source],
    ) -> None:
        self._settings = settings
        self._events = replica.events
        self._schedule = schedule
        self._ancestors = ancestors
        self._describe = describe
        self._worker = self.new_worker(TIMEOUT_S)
        self._branch: Branch | None = None
        self._based: Branch | None = None
        """The last branch to which a full backup is known to lead."""
        self._before_backup: Branch | None = None
        """A branch that began before the running backup, and so leads through it."""
        self._audited: Branch | None = None
        self._backup_index = self._requested_index = 0
        self._is_requested = False
        self._audited_index = 0
        self._next_audit_s = self._retry_s = 0.0
        self._gap = self._ambiguity = self._failure = ""

    def new_worker(self, timeout_s: float) -> Worker:
        """Return a worker for the node's destination."""
        where, key, schedule = self._settings.backup_to or "", self._settings.backup_key, self._schedule
        return Worker(where, key, timeout_s, schedule.is_stopping, in_child=schedule.uses_child)

    def open_request(self) -> Open:
        """Return the request that opens the node's log. Call it off the event loop."""
        header = Header(self._schedule.on_loop(self._describe), self._ancestors)
        return Open(header, must_exist=self._settings.restore_if_empty)

    def needs_new_child(self) -> bool:
        """Return whether a request would take seconds, because the program is exiting."""
        return only_child_reaches(self._settings.backup_to or "")

    @property
    def backed_up_index(self) -> int:
        """The last entry that this node has made restorable."""
        based = self._based
        return max(self._backup_index, 0 if based is None else based.end.index)

    @property
    def problem(self) -> str:
        """Why a restore may fail although the uploads succeed, or empty."""
        return f"a full backup is needed: {self._gap}" if self._gap else self._failure or self._ambiguity

    def follow(self, branch: Branch | None) -> None:
        """Note that the uploader has caught up on `branch`, or has left its branch. Thread-safe."""
        if branch is not self._branch:
            if branch is not None and (based := self._based) is not None and branch.continues(based):
                self._based = branch  # its audit may have to wait for a full backup that hangs
            self._branch = branch
            self._schedule.wake()

    def forget(self) -> None:
        """Count nothing as backed up until the next audit or full backup. Thread-safe."""
        self._branch = self._based = self._before_backup = None
        self._backup_index = 0

    def request_backup(self, index: int) -> None:
        """Have a full backup made, in place of the entries up to `index` that cannot be read. Thread-safe."""
        if index > max(self._requested_index, self.backed_up_index):
            self._requested_index, self._is_requested = index, True
            self._schedule.wake()

    def is_due(self) -> bool:
        if self._is_requested:
            return True
        if (branch := self._branch) is None:
            return False
        if branch is not self._audited:
            return True
        may_differ = branch.end.index > self._audited_index or bool(self.problem)
        return may_differ and time.monotonic() >= self._next_audit_s

    def needs_backup(self) -> bool:
        branch = self._before_backup = self._branch
        if self._is_requested:
            self._is_requested = False
            return True
        if branch is None or not self.is_due():
            return False
        self._audited, self._audited_index = branch, branch.end.index
        try:
            self._note(branch, self._call(Audit(branch.tip)))
        except BackupError as error:  # it must not prevent a scheduled backup
            self._failure = str(error)
            self._events.error("backup_log_failed", reason=self._failure)
        self._retry_s = min(2 * self._retry_s or 1.0, RETRY_MS / 1000) if self.problem else 0.0
        self._next_audit_s = time.monotonic() + (self._retry_s or AUDIT_EVERY_S)
        return bool(self._gap)

    def _note(self, branch: Branch, found: Findings) -> None:
        if found.ambiguity and not self._ambiguity:
            self._events.error("backup_log_ambiguous", reason=found.ambiguity)
        if found.gap and not self._gap:
            self._events.warning("backup_log_gap", reason=found.gap)
        self._gap, self._ambiguity, self._failure = found.gap, found.ambiguity, ""
        if not found.gap:
            self._based = branch
        elif branch is self._based:  # files have been deleted
            self._based, self._backup_index = None, 0

    def backup_made(self, source: Source) -> None:
        self._backup_index = source.index
        if self._before_backup is not None:
            self._based, self._gap = self._before_backup, ""
            self._audited_index = source.index  # an audit of an earlier piece would not count this backup

    def prune(self) -> list[str]:
        settings = self._settings
        return self._call(Prune(settings.tuning.backup_keep if settings.restore_if_empty else None))

    def close(self) -> None:
        self._worker.close()

    def _call(self, request: Request[_Result]) -> _Result:
        try:
            self._worker.call(self.open_request())
            return self._worker.call(request)
        finally:
            self._worker.free_memory()
