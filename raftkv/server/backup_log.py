"""A node's continuous backup: a thread that uploads the entries that the node has applied as the leader.

It only reads the history and holds nothing back, so a slow destination costs the node neither time nor space. If the
history loses an entry before its upload, the log begins again, and `backup_upkeep` has a full backup made.

An entry counts as backed up only once a full backup is known to lead to its piece. The leader sends that index in its
health reports, so that every node can say how much would be lost now.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Final

from raftkv.codec.peer_messages import Health
from raftkv.codec.status import BackupLogReport
from raftkv.continuous.branch import Branch
from raftkv.continuous.entries import Entries
from raftkv.continuous.lag import Lag
from raftkv.continuous.pieces import Point
from raftkv.continuous.requests import Preload
from raftkv.continuous.worker import Worker
from raftkv.errors import BackupError, RaftkvError, Unavailable
from raftkv.history.keeper import Keeper
from raftkv.raft import Role
from raftkv.raft.types import Entry, NodeId
from raftkv.replica.replica import Replica
from raftkv.server.backup_schedule import BackupSchedule
from raftkv.server.backup_upkeep import LogUpkeep
from raftkv.server.monotonic import monotonic_ms
from raftkv.threads import NodeThread

TIMEOUT_S = 10.0
"""The first time limit of an upload."""
FINISH_S = 8.0
"""How long a stopping node waits for its last upload."""
CHECK_EVERY_S = 10.0
"""How often a leader that uploads checks that its last pieces are still there."""
IDLE_CHECK_EVERY_S = 60.0
_FIRST_RETRY_S: Final = 0.25
_LONGEST_RETRY_S: Final = 5.0
_REPEAT_EVENT_S: Final = 60.0
_LAST_ATTEMPTS: Final = 3
_POLL_S: Final = 0.005


class LogUploader:
    """Uploads the entries in `history` every `interval_ms`. Call its public methods on the event loop, except `join`.

    `health_of` returns the latest report of a peer.
    """

    def __init__(
        self,
        interval_ms: int,
        replica: Replica,
        history: Keeper,
        schedule: BackupSchedule,
        upkeep: LogUpkeep,
        health_of: Callable[[NodeId], Health | None],
    ) -> None:
        self._interval_ms = interval_ms
        self._replica = replica
        self._history = history
        self._schedule = schedule
        self._upkeep = upkeep
        self._health_of = health_of
        self._thread = NodeThread(target=self._run, name="raftkv-backup-log", daemon=True)
        self._wake = threading.Event()
        self._stopping = threading.Event()
        self._lag = Lag(monotonic_ms())
        self._led_term = self._branch_term = 0
        self._branch: Branch | None = None
        self._due_index = 0
        """The last applied entry of a term in which this node has led."""
        self._done_index = 0
        """The entries up to here are uploaded, or are left to the next leader."""
        self._reported_index = 0
        self._failures = 0
        self._refusals = 0
        """The failures that were due to the destination."""
        self._failure = ""
        self._logged_s = 0.0
        self._checked_s = time.monotonic()
        self._needs_last_check = False

    def start(self) -> None:
        """Start the thread. The history must have started, and the node must not have applied an entry yet."""
        with suppress(RaftkvError):  # a restored node's history must begin exactly at its first full backup
            self._history.spans(0)
        self._history.on_applied = self._applied
        self._thread.start()

    def backed_up_index(self) -> int:
        """Return the last entry that a restore is known to reach."""
        if (health := self._leader_health()) is not None and health.backed_up:
            self._reported_index = health.backed_up
        return max(self._reported_index, self._upkeep.backed_up_index)

    def report(self) -> BackupLogReport:
        """Return how much would be lost now."""
        index = self.backed_up_index()
        lag_ms = self._lag.lag_ms(self._replica.applied_index, index, monotonic_ms())
        return BackupLogReport(self._interval_ms, index, lag_ms, self._failures, self._problem())

    async def finish(self) -> None:
        """Upload the rest, within `FINISH_S`. The node has stopped serving clients."""
        self._needs_last_check = self._is_unfinished() or not self._upkeep.needs_new_child()
        self._stopping.set()
        self._wake.set()
        end_s, max_refusals = time.monotonic() + FINISH_S, self._refusals + _LAST_ATTEMPTS
        while (self._needs_last_check and self._leads_log()) or self._is_unfinished():
            if time.monotonic() >= end_s or self._refusals >= max_refusals:
                break
            await asyncio.sleep(_POLL_S)
        if self._is_unfinished() or (
            (self._failure or self._upkeep.problem) and self.backed_up_index() < self._due_index
        ):
            reason = self._failure or self._upkeep.problem or f"the upload did not end within {FINISH_S:g} s"
            self._replica.events.error("backup_log_incomplete", index=self.backed_up_index(), reason=reason)

    def join(self) -> None:
        """Wait for the thread, once the node has halted. It does not wait for the destination."""
        self._stopping.set()
        self._wake.set()
        if self._thread.is_alive():
            self._thread.join()

    def _is_unfinished(self) -> bool:
        if not self._has_log():
            return False
        if self._replica.role is Role.LEADER:
            return self.backed_up_index() < self._due_index
        return max(self._done_index, self.backed_up_index()) < self._due_index

    def _leads_log(self) -> bool:
        return self._replica.role is Role.LEADER and self._due_index > 0 and self._has_log()

    def _is_check_due(self, every_s: float) -> bool:
        return self._leads_log() and (self._needs_last_check or time.monotonic() >= self._checked_s + every_s)

    def _applied(self, entry: Entry) -> None:
        replica = self._replica
        if replica.role is Role.LEADER:
            self._led_term = replica.term
        if entry.term == self._led_term:
            self._due_index = entry.index
            if not self._wake.is_set():
                self._wake.set()
        self._lag.applied(entry.index, self.backed_up_index(), monotonic_ms())

    def _leader_health(self) -> Health | None:
        leader = self._replica.raft.leader
        return None if leader is None else self._health_of(leader)

    def _problem(self) -> str:
        if self._replica.role is Role.LEADER:
            if not self._replica.machine.founding:
                return "the cluster has no founding id yet; raise max_machine_version if it is set"
            return self._failure or self._upkeep.problem
        if (health := self._leader_health()) is not None and health.backed_up is None:
            leader = self._replica.raft.leader
            return f"the leader {leader} uploads nothing; it needs release 0.8.0 or later, and backup_log_ms"
        return ""

    def _has_log(self) -> bool:
        """Return whether the log has a name, and is not that of a new group that has yet to open."""
        return bool(self._replica.machine.founding) and not self._is_forming()

    def _is_forming(self) -> bool:
        shards = self._replica.machine.shards
        return shards is not None and not shards.slots

    # The thread.

    def _run(self) -> None:
        with closing(self._upkeep.new_worker(TIMEOUT_S)) as worker:
            # A split pauses writes until the new group opens, and loading a library would compete with that for the CPU.
            while self._is_forming() and not self._stopping.is_set():
                self._stopping.wait(_FIRST_RETRY_S)
            with suppress(RaftkvError):  # the first upload reports it
                worker.call(Preload())
            retry_s = 0.0
            while not self._schedule.is_stopping():
                is_idle = self._due_index <= self._done_index or not self._has_log()
                if is_idle and not self._is_check_due(IDLE_CHECK_EVERY_S):
                    self._wake.wait(CHECK_EVERY_S)
                    self._wake.clear()
                    continue
                next_s = time.monotonic() + self._interval_ms / 1000
                try:
                    self._upload(worker)
                    if self._is_check_due(CHECK_EVERY_S):
                        self._check(worker)
                    retry_s = 0.0
                except Exception as error:
                    if self._schedule.is_stopping():
                        return
                    self._failed(error)
                    retry_s = min(2 * retry_s or _FIRST_RETRY_S, _LONGEST_RETRY_S)
                    next_s = time.monotonic() + retry_s
                if self._stopping.wait(next_s - time.monotonic()) and retry_s:
                    time.sleep(_FIRST_RETRY_S)

    def _upload(self, worker: Worker) -> None:
        """Upload all that is applied. A node that has ceased to lead does so once more."""
        if self._branch is None or self._branch_term != self._led_term:
            self._branch, self._branch_term = None, self._led_term
            self._upkeep.follow(None)
            worker.call(self._upkeep.open_request())
        entries = self._entries()
        if (branch := self._branch) is None:
            branch = self._branch = Branch(worker, entries)
            self._replica.events.info("backup_log_started", index=branch.first)
            if skipped := branch.skipped:
                reason = f"the entries {skipped[0]} to {skipped[-1]} left the history before they were uploaded"
                self._replica.events.warning("backup_log_gap", reason=reason)
        while branch.end.index < entries.present.index:
            if not branch.extend(entries):
                self._branch = None
                return self._upload(worker)
        self._done_index, self._failure = branch.end.index, ""
        self._upkeep.follow(branch)
        return None

    def _check(self, worker: Worker) -> None:
        """Begin a new branch if pieces have gone. Its audit then has a full backup made, if one is needed."""
        if self._branch is not None and not self._branch.is_still_stored():
            self._upkeep.forget()
            self._branch, self._done_index, self._reported_index = None, 0, 0
            self._upload(worker)
        self._checked_s, self._needs_last_check = time.monotonic(), False

    def _entries(self) -> Entries:
        def flush() -> tuple[Point, int]:
            if not self._replica.ready_to_serve:
                raise Unavailable("this node is rebuilding its state")
            self._history.flush()
            at = self._replica.machine.position
            return Point(at.index, at.clock_ms, at.digest), at.offsets.cluster_ms

        present, offset_ms = self._schedule.on_loop(flush)
        return Entries(self._history.spans(present.index), present, offset_ms)

    def _failed(self, error: Exception) -> None:
        due_index = self._due_index
        if not self._failure or time.monotonic() > self._logged_s + _REPEAT_EVENT_S:
            self._logged_s = time.monotonic()
            unexpected = None if isinstance(error, RaftkvError | OSError) else error
            self._replica.events.error("backup_log_failed", reason=str(error), exc_info=unexpected)
        self._branch, self._failure = None, str(error) or type(error).__name__
        self._failures += 1
        self._done_index, self._needs_last_check = 0, False  # even an idle leader retries
        if self._replica.role is not Role.LEADER:
            self._done_index = due_index
        elif isinstance(error, BackupError):
            self._refusals += 1
        elif self._stopping.is_set() or self._replica.space.files_lost:  # the history will not come back
            self._upkeep.request_backup(due_index)
