"""Refuses a data directory whose backup has writes that it lacks. `raftkv.backup.restore.later_runs` compares the two.

Invariant: the refusal advises giving up the directory only if the backup has all of its writes.
"""

from pathlib import Path

from raftkv.backup.restore.later_runs import LocalLog, find_last_write, has_other_entry
from raftkv.backup.upload.requests import Caller, FindLaterRun, FindUploadedWrite
from raftkv.errors import BackupError


class OutdatedCheck:
    """The check of the directory `path`, which has the log `wal`. Create it before the node appends an entry."""

    def __init__(self, path: Path | None, incarnation: int, wal: LocalLog, *, is_only_voter: bool) -> None:
        self._path = path
        self._incarnation = incarnation
        self._wal = wal
        self._start_index = wal.last_index if is_only_voter else None

    def refusal(self, destination: Caller, *, is_serving: bool) -> BackupError | None:
        """Return why the node must not run, or None. A node that `is_serving` may get a write meanwhile. It blocks."""
        shared = self._last_shared_index(destination)
        later = destination.call(FindLaterRun(self._incarnation, find_last_write(self._wal), shared))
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

    def _last_shared_index(self, destination: Caller) -> int | None:
        """A copy that has run without its backup may have filled the indexes of the writes that it lacks."""
        if self._start_index is None:
            return None
        write = destination.call(FindUploadedWrite(self._incarnation))
        if write is not None and write.entry <= self._start_index and has_other_entry(self._wal, write):
            return write.entry - 1
        return self._start_index
