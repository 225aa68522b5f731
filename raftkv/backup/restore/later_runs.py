"""Compares a data directory with what later runs have written to its backup.

Invariant: whatever cannot be read counts as a write. So a directory is called dispensable only if the backup has all
of its writes, and a later run is ignored only if it has none.
"""

from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Final, NamedTuple, Protocol

from msgspec import Struct

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.header import Ancestor
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.log_segments import DamagedLogSegment, OtherKey
from raftkv.backup.full.manifest import Source
from raftkv.backup.history.spans import Record
from raftkv.backup.restore.plan import Break, plan_end
from raftkv.kv.batch import decode_batch
from raftkv.raft.types import Entry, EntryKind

_MAX_ENTRIES_SEARCHED: Final = 1_000


class LocalLog(Protocol):
    """The directory's WAL."""

    @property
    def last_index(self) -> int:
        """The last durable entry."""

    def read(self, first: int, last: int, max_bytes: int, /) -> Sequence[Entry]:
        """Return at least the entry `first`, or nothing if that has been compacted. It blocks."""


class LastWrite(NamedTuple):
    """The last entry that may hold a write. `stamp_ms` is its time on the log's clock, or 0 if that is not known."""

    entry: int
    stamp_ms: int = 0


class LaterRun(Struct, frozen=True):
    """A run that the directory lacks, and that has written to `log`."""

    log: str
    is_same_directory: bool = False
    has_all_writes: bool = False
    """Whether the backup is known to have every write of the directory."""


def find_last_write(wal: LocalLog) -> LastWrite:
    """Return the last write in `wal`. It blocks, and raises `StorageError`."""
    index = last = wal.last_index
    while index > max(last - _MAX_ENTRIES_SEARCHED, 0) and (entries := wal.read(index, index, 1)):
        if _is_write(entries[0]):
            return LastWrite(index, decode_batch(entries[0].payload).stamp_ms)
        index -= 1
    return LastWrite(index)


def find_uploaded_write(log: Log) -> LastWrite | None:
    """Return the newest write in the segments of `log`, if one of their last entries is one. It blocks."""
    searched = 0
    with suppress(OtherKey), log.unless_archived(log.name):
        for segment in log.newest_first():
            with suppress(DamagedLogSegment):
                if record := next(filter(_is_write, reversed(log.read(segment).records)), None):
                    return LastWrite(record.index, decode_batch(record.payload).stamp_ms)
            if (searched := searched + segment.last - segment.after) >= _MAX_ENTRIES_SEARCHED:
                break
    return None


def has_other_entry(wal: LocalLog, write: LastWrite) -> bool:
    """Return whether `wal` has another entry at the index of `write`. A compacted entry cannot be compared. It blocks."""
    return any(
        not _is_write(entry) or decode_batch(entry.payload).stamp_ms != write.stamp_ms
        for entry in wal.read(write.entry, write.entry, 1)
    )


def find_later_run(catalog: Catalog, own: Source, write: LastWrite, start_index: int | None) -> LaterRun | None:
    """Return why the directory of `own` must not serve, or None. It blocks, and raises `BackupError`.

    Args:
        catalog: the whole location.
        own: the directory's cluster.
        write: the directory's last write.
        start_index: its last entry that the backup may share. None if other voters may have written since.
    """
    log, heirs = catalog.log_of(own), catalog.heirs_of(own)
    for heir in heirs:
        if (restored := _restored_of(catalog, heir, log)) and _reaches(restored, write):
            return LaterRun(heir.name, has_all_writes=True)
    for heir in heirs:
        if _has_changed_since(catalog, heir, log):
            return LaterRun(heir.name)
    is_earlier_copy = start_index is not None and _is_ahead(log, start_index)
    return LaterRun(log.name, is_same_directory=True) if is_earlier_copy else None


def _is_write(entry: Entry | Record) -> bool:
    return entry.kind == EntryKind.BATCH and bool(decode_batch(entry.payload).session_batches)


def _restored_of(catalog: Catalog, heir: Log, own: Log) -> Ancestor | None:
    """Return how much of `own` has reached `heir`. None if retention has deleted that record, or after a rollback."""
    found = None
    for log in heir, *(catalog.logs[one.log] for one in heir.ancestors if one.log in catalog.logs):
        if log is own:
            break
        if log.is_rollback:
            return None
        found = next((one for one in log.ancestors if one.log == own.name and one.restored_us), found)
    return found


def _reaches(ancestor: Ancestor, write: LastWrite) -> bool:
    """Return whether the log had `write` at the restore. A copy that was put back reuses indexes, but at later times."""
    clock_ms, last = ancestor.newest
    index = ancestor.index if ancestor.intact_index is None else ancestor.intact_index
    return write.entry <= index and (write.entry > last or write.stamp_ms <= clock_ms)


def _is_ahead(log: Log, index: int) -> bool:
    """Return whether a restore of `log` has writes after the entry `index`. Higher entries may be an abandoned past."""
    if log.as_ancestor().index > index:
        with suppress(Break, OtherKey), log.unless_archived(log.name):  # it cannot replace the directory
            return _has_writes(log, index, plan_end(log, lambda warning: None).place.index)
    return False


def _has_changed_since(catalog: Catalog, heir: Log, own: Log) -> bool:
    """Return whether a run from the restore of `own` up to `heir` has written, or was a rollback."""
    for _ in catalog.logs:
        if heir.is_rollback or not heir.ancestors or not (parent := heir.ancestors[0]).restored_us:
            break
        elected = parent.restored_us + 1  # a leader's first entry holds no write, and may be in no segment
        if _has_writes(heir, elected, heir.as_ancestor().index):
            break
        if parent.log == own.name:
            return False
        if parent.log not in catalog.logs:
            break
        heir = catalog.logs[parent.log]
    return True


def _has_writes(log: Log, after: int, last: int) -> bool:
    """Return whether an entry above `after`, up to `last`, may hold a write."""
    empty: set[int] = set()
    for segment in takewhile(lambda segment: segment.last > after, log.newest_first()):
        with suppress(DamagedLogSegment, OtherKey), log.unless_archived(segment):
            records = [record for record in log.read(segment).records if after < record.index <= last]
            if any(map(_is_write, records)):
                return True
            empty.update(record.index for record in records)
    return len(empty) < last - after
