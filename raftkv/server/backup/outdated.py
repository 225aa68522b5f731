"""Refuses a data directory whose backup has writes that it lacks. `raftkv.backup.restore.later_runs` compares the two.

Invariants:

- The refusal advises giving up the directory only if the backup has all of its writes.
- Entries that were appended while the backup did not answer cannot hide its later writes, even after a restart.
"""

from pathlib import Path

from raftkv.backup.restore.later_runs import LocalLog, find_last_write
from raftkv.backup.upload.requests import Caller, FindLaterRun
from raftkv.errors import BackupError
from raftkv.storage.disk import Disk
from raftkv.storage.identity import Identity
from raftkv.storage.restore_marks import UNCOMPARED_PATH, load_mark, remove_mark, store_mark


class OutdatedCheck:
    """The check of the directory `path`, which has the log `wal`. Create it before the node appends an entry."""

    def __init__(
        self, path: Path | None, disk: Disk, identity: Identity, wal: LocalLog, *, is_only_voter: bool
    ) -> None:
        self._path = path
        self._disk = disk
        self._identity = identity
        self._wal = wal
        stored = load_mark(disk, UNCOMPARED_PATH, identity.cluster_id) or ""
        self._is_postponed = stored.isdecimal()
        index = min(int(stored), wal.last_index) if self._is_postponed else wal.last_index
        self._start_index = index if is_only_voter else None

    def postpone(self) -> None:
        """Store where the log ends, before the node starts without an answer. Raises `StorageError`."""
        if self._start_index is not None and not self._is_postponed:
            store_mark(self._disk, UNCOMPARED_PATH, self._identity.cluster_id, str(self._start_index))

    def finish(self) -> None:
        """Note that the directory has passed, before its first upload. Raises `StorageError`."""
        remove_mark(self._disk, UNCOMPARED_PATH)

    def refusal(self, destination: Caller, *, is_serving: bool) -> BackupError | None:
        """Return why the node must not run, or None. A node that `is_serving` may get a write meanwhile. It blocks."""
        request = FindLaterRun(self._identity.incarnation, find_last_write(self._wal), self._start_index)
        later = destination.call(request)
        if later is None:
            return None
        if later.is_same_directory:
            cause = f"it is an earlier copy, and its backup {later.log} has later writes"
        else:
            cause = f"a later run has restored its backup, and continued it as {later.log}"
        if later.has_all_writes and not is_serving:
            advice = (
                "The backup has all of the directory's writes. Move the directory away, and the next start restores the "
                "newest state. To continue with the directory's data instead, give the node a new, empty backup_to"
            )
        else:
            advice = (
                "Keep both, because the directory may also have writes that the backup lacks. To continue with the "
                "directory's data, give the node a new, empty backup_to. To continue with the backup, and without those "
                "writes, give the node a new, empty directory"
            )
        return BackupError(f"{self._path} is outdated: {cause}. {advice}")
