"""Scheduled backups, which the leader makes.

The destination is the only record of earlier backups, so the schedule needs no replicated state and works at every
machine version. A new leader looks there first, and so continues its predecessor's schedule. A split makes a backup
due in both groups. Each group has its own cluster id, so they can share a destination.

One thread compresses, encrypts and writes, and asks the event loop for each page. It never touches the store, so a
destination that hangs delays neither the node nor its shutdown. A failed backup is logged and retried; it never stops
the node. In a dedicated node process, that thread leaves a URL to a child process. An embedded node does not, because
its program may have registered or configured the file system in memory.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Final, Protocol, TypeVar

from msgspec.structs import replace

from raftkv.backup.child import ChildBackupSet, Destination, only_child_reaches
from raftkv.backup.manifest import Source
from raftkv.backup.redaction import redacted_after_login
from raftkv.backup.retention import BackupSet, name_of
from raftkv.errors import BackupError, InvalidRequest, RaftkvError, Refused, Unavailable
from raftkv.raft import Role
from raftkv.replica.replica import Replica
from raftkv.server.backup_export import Exports
from raftkv.server.runtime import EventLoopRuntime
from raftkv.server.settings import NodeSettings
from raftkv.storage.identity import Identity
from raftkv.text.files import expand_path

POLL_S: Final = 0.5
STOP_S: Final = 5.0
"""How long a stopping node waits for a running backup to delete its files."""
RETRY_MS: Final = 60_000
"""The delay after a failure, unless the interval is shorter."""
CLOCK_TOLERANCE_MS: Final = 60_000
"""A backup that is dated further in the future than this does not postpone the next one."""

_Result = TypeVar("_Result")


class Upkeep(Protocol):
    """What a continuous backup or an automatic restore adds to the schedule, in its thread."""

    def is_due(self) -> bool:
        """Return whether the leader should call `needs_backup` although no backup is due."""

    def needs_backup(self) -> bool:
        """Return whether a full backup must be made at once. It is called before each backup, and may block."""

    def backup_made(self, source: Source) -> None:
        """Note a verified backup."""

    def prune(self) -> list[str]:
        """Delete what the last backup has made unnecessary. Return the names of the full backups among that."""

    def close(self) -> None:
        """Release its thread."""


class BackupSchedule:
    """The backup schedule of one node, which has the setting `backup_to`.

    Args:
        settings: the node's settings.
        identity: its identity.
        replica: its replica.
        exports: provides the pages.
        runtime: its event loop.
        wall_ms: its wall clock.
        dedicated: whether the process runs only this node.
    """

    def __init__(
        self,
        settings: NodeSettings,
        identity: Identity,
        replica: Replica,
        exports: Exports,
        runtime: EventLoopRuntime,
        wall_ms: Callable[[], int],
        *,
        dedicated: bool = False,
    ) -> None:
        self._child: ChildBackupSet | None = None
        self._settings = settings
        self._where = settings.backup_to or ""
        self.uses_child = dedicated and "://" in self._where
        self._identity = identity
        self._replica = replica
        self._exports = exports
        self._runtime = runtime
        self._wall_ms = wall_ms
        self._stop = threading.Event()
        self._wake = threading.Event()
        self._thread = threading.Thread(target=self._run, name="raftkv-backup", daemon=True)
        self.interval_ms = settings.tuning.backup_every_ms
        self.last_success_ms = 0
        """When the newest backup that this node knows of was taken, in Unix milliseconds; 0 until it has led."""
        self.failures = 0
        self.upkeep: Upkeep | None = None

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Abort a running backup, and briefly wait until its files are deleted. Blocks."""
        self._stop.set()
        self._wake.set()
        if self._thread.is_alive():
            self._thread.join(STOP_S)
        if (child := self._child) is not None:
            child.kill()
        if self.upkeep is not None:
            self.upkeep.close()

    def wake(self) -> None:
        """Look for work now, instead of at the next poll. Thread-safe."""
        self._wake.set()

    def is_stopping(self) -> bool:
        """Return whether the node has halted. Thread-safe."""
        return self._stop.is_set() or self._runtime.halted

    def _pause(self) -> bool:
        """Wait for the next poll. Return False if the schedule has stopped."""
        self._wake.wait(0 if self._stop.is_set() else POLL_S)
        self._wake.clear()
        return not self._stop.is_set()

    def _run(self) -> None:
        next_s, slots = 0.0, None
        while self._pause():
            try:
                if (shards := self._replica.machine.shards) is not None:
                    if not shards.slots:  # a new group that has not opened
                        continue
                    if shards.splits and shards.slots != slots:
                        next_s, slots = 0.0, shards.slots
                is_due, upkeep = time.monotonic() >= next_s, self.upkeep
                if (is_due or (upkeep is not None and upkeep.is_due())) and self.on_loop(self._leads):
                    is_needed = upkeep is not None and upkeep.needs_backup()
                    if is_due or is_needed:
                        with self._open_backups() as backups:
                            next_s = self._back_up(backups) if is_needed else self._back_up_if_due(backups, slots)
            except Exception as error:
                if self.is_stopping():
                    return
                self.failures += 1
                retry_ms = min(RETRY_MS, self.interval_ms)
                next_s = time.monotonic() + retry_ms / 1000
                unexpected = None if isinstance(error, RaftkvError) else error
                self._replica.events.error("backup_failed", reason=str(error), retry_ms=retry_ms, exc_info=unexpected)

    def _leads(self) -> bool:
        """Return whether this node leads and has applied all entries of earlier leaders."""
        replica = self._replica
        return replica.role is Role.LEADER and replica.ready_to_serve and replica.machine.applied_term == replica.term

    @contextmanager
    def _open_backups(self) -> Iterator[BackupSet | ChildBackupSet]:
        identity, origin = self._identity, self.on_loop(self._exports.origin)
        must_exist = self._settings.restore_if_empty
        destination = Destination(self._where, identity.cluster_name, identity.cluster_id.hex(), origin, must_exist)
        if self.uses_child or (self.upkeep is not None and only_child_reaches(self._where)):
            with closing(ChildBackupSet(destination)) as self._child:
                for warning in self._child.warnings():
                    self._warn_unverified(warning)
                yield self._child
        else:
            yield destination.open(self._warn_unverified)

    def _warn_unverified(self, reason: str) -> None:
        self._replica.events.warning("backup_host_unverified", reason=reason)

    def _shown(self, name: str) -> str:
        """Return the path or URL of the backup `name`, without credentials."""
        return (
            f"{redacted_after_login(self._where).rstrip('/')}/{name}"
            if "://" in self._where
            else str(expand_path(self._where) / name)
        )

    def _back_up_if_due(self, backups: BackupSet | ChildBackupSet, slots: range | None) -> float:
        """Make a backup unless there is a recent one of `slots`. Return the monotonic time when the next is due."""
        self.last_success_ms = backups.newest_ms(self._wall_ms() + CLOCK_TOLERANCE_MS) or self.last_success_ms
        started_s, age_ms = time.monotonic(), self._wall_ms() - self.last_success_ms
        if -CLOCK_TOLERANCE_MS <= age_ms < self.interval_ms and (slots is None or backups.newest_has_slots(slots)):
            return started_s + (self.interval_ms - age_ms) / 1000
        return self._back_up(backups)

    def _begin_export(self) -> Source:
        source = self._exports.begin(self, self._stop.is_set)
        return source if self.upkeep is None else replace(source, clock_ms=self._replica.machine.clock_ms)

    def _back_up(self, backups: BackupSet | ChildBackupSet) -> float:
        """Make a backup, and delete the old ones. Return the monotonic time when the next is due."""
        started_s = time.monotonic()
        source = self.on_loop(self._begin_export)
        pages = iter(lambda: self.on_loop(partial(self._exports.next_page, self)), None)
        try:
            manifest = backups.add(source, pages, self._settings.backup_key, self._after_page)
        finally:
            self._runtime.call_from_thread(self._exports.end, self)
        self.last_success_ms = source.created_ms
        if self.upkeep is not None:
            self.upkeep.backup_made(source)
        events = self._replica.events
        events.info(
            "backup_created",
            location=self._shown(name_of(source)),
            index=source.index,
            bytes=manifest.data_bytes,
            seconds=round(time.monotonic() - started_s, 3),
        )
        try:
            for name in backups.prune(source, self._settings.tuning.backup_keep):
                events.info("backup_deleted", location=self._shown(name))
            if unrelated := backups.unrelated():
                reason = (
                    "they do not name this founding of the cluster, so retention never deletes them; "
                    "delete or move them when you no longer need them"
                )
                events.warning("backups_kept", count=len(unrelated), newest=unrelated[0], reason=reason)
            if unreadable := backups.unreadable():
                events.warning("backup_not_deleted", count=len(unreadable), reason=unreadable[0])
            if self.upkeep is not None:
                if isinstance(backups, ChildBackupSet):
                    backups.close()  # the upkeep's child needs the memory
                for name in self.upkeep.prune():
                    events.info("backup_deleted", location=self._shown(name))
        except BackupError as error:
            events.warning("backup_not_deleted", reason=str(error))
        return started_s + self.interval_ms / 1000

    def _after_page(self, rows: int, total: int) -> None:
        time.sleep(0)  # release the GIL now, rather than after the switch interval

    def on_loop(self, call: Callable[[], _Result]) -> _Result:
        """Return the result of `call`, made on the event loop. Only a refusal is raised here; a failure of the store
        stops the node, as in any other read."""
        future: Future[_Result] = Future()

        def run() -> None:
            try:
                future.set_result(call())
            except (Refused, InvalidRequest) as error:
                future.set_exception(error)

        self._runtime.call_from_thread(run)
        while not self.is_stopping():
            with suppress(TimeoutError):
                return future.result(POLL_S / 5)
        raise Unavailable("the node is stopping")
