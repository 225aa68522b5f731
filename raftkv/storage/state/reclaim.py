"""Returns the space of deleted rows to the file system.

RocksDB only marks rows as deleted, and drops them when later writes happen to cause a compaction. A store that was
emptied, or one that is too full to be written, would keep its size forever. So the deletions are counted here, and a
compaction is started in a thread of its own:

- of a range that was cleared, if it is a whole database or holds a whole file;
- of everything, once the deleted rows are half of all rows;
- of everything, when space runs short, and again after any change of the data while it is;
- of everything, before garbage fills the quota (`live_size`);
- of everything, on request.

Compacting everything also empties the blob files that hold garbage. Tables hardly grow with large values, so they may
never be compacted by themselves. Two more compactions therefore look after a store that consists mostly of blob files:

- a *survey* of the tables, which finds the garbage, after deletions or once the blob files have grown by half;
- a *collection* of the oldest blob files, once a third of the store is garbage (less near the quota), or the files are
  too many.

Compactions that free little are followed by a pause, which bounds their share of the disk's time. Under a quota,
writes may be waiting for the space, so a large deletion ends the pause.

A survey runs at most every 10 s. The allowed garbage is half of the live data but at least 128 MiB, and a collection
leaves half of that. With 1,024 more blob files than one for every 16 MiB, all values are merged into files of 32 MiB.
Values move in steps of 128 MiB, or of the size of the tables if that is more. A step takes at most a quarter of the
free space, but at least one file.
"""

from __future__ import annotations

import math
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate, chain, starmap
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftkv.kv.coordination.rows import TIMERS
from raftkv.kv.rows.databases import SPACES
from raftkv.kv.rows.encoding import CLIENT_SESSIONS, ELEMENTS, NODE_SESSIONS
from raftkv.kv.rows.store import Ranges, Writes
from raftkv.storage.state.after_fork import usable_rocksdict
from raftkv.storage.state.blob_files import FILE_BYTES, BlobFile, collect_oldest, list_blob_files
from raftkv.storage.state.directory import IMMUTABLE_SUFFIXES
from raftkv.storage.state.live_size import LiveSize
from raftkv.support.threads import NodeThread

if TYPE_CHECKING:
    import rocksdict

MIN_BYTES: Final = 8 << 20
"""A smaller store is compacted only if space is short."""

CHECK_SECONDS: Final = 1.0
"""The least time between two compactions."""

SURVEY_SECONDS: Final = 10.0
"""The least time between two surveys for deleted blobs. Each one flushes the store, which makes a small file."""

MIN_GARBAGE_BYTES: Final = 128 << 20
"""Less garbage is left unless the quota is near: the files of a few values that are overwritten often die anyway."""

STEP_BYTES: Final = 128 << 20
"""The live values that one compaction moves. Their old files stay until it ends, and level 0 may have to wait."""

SPARE_FILES: Final = 1_024
"""The blob files beyond twice as many as their bytes would fill. A snapshot has a limit on files."""

_PAUSE_FACTOR: Final = 50
_URGENT_PAUSE_FACTOR: Final = 2
"""After a compaction that freed less than a quarter of the store, the pause is this multiple of its duration."""

_MEASURED_ROWS: Final = 4_096
_MEASURED_BYTES: Final = 4 << 20
"""A cleared range with more than either counts as a large deletion, because measuring it would delay the writer."""

_RANGES_KEPT: Final = 64
_DATABASE_PREFIX_BYTES: Final = 3
"""The rows of a database share a prefix of at most this length (`kv.rows.databases`)."""

_BOOKKEEPING: Final = (NODE_SESSIONS.replies, CLIENT_SESSIONS.replies, TIMERS)
"""Every write or lease renewal deletes such rows, so that is no sign of garbage."""

_DATA: Final = (ELEMENTS, *(space.values for space in SPACES))
"""Deleting from a packed collection overwrites such a row, and deletes none."""

_Range = tuple[bytes | None, bytes | None]
_Work = Callable[[], None]


class Reclaimer:
    """Decides when to compact one database. The thread that writes the database calls `writing`, `written` and `poll`.

    Args:
        database: the open database.
        scan: iterates over a range of its rows.
        size_bytes: returns its size.
        free_bytes: returns the free space on its disk.
        erase_key_names: removes the names of deleted keys from its metadata.
        quota_bytes: the size that it should stay below, if any.
        clock: returns monotonic seconds.
    """

    def __init__(
        self,
        database: rocksdict.Rdict,
        scan: Callable[[bytes, bytes], Iterator[tuple[bytes, bytes]]],
        size_bytes: Callable[[], int],
        free_bytes: Callable[[], int],
        erase_key_names: Callable[[], None],
        quota_bytes: int | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._database = database
        self._scan = scan
        self._size_bytes = size_bytes
        self._free_bytes = free_bytes
        self._quota_bytes = quota_bytes
        self._erase_key_names = erase_key_names
        self._live = None if quota_bytes is None else LiveSize(quota_bytes, size_bytes())
        self._clock = clock
        self._deleted_rows = 0
        """The rows and ranges that were deleted since everything was last compacted."""
        self._cleared: deque[tuple[bytes, bytes]] = deque(maxlen=_RANGES_KEPT)
        self._examined_rows = 0
        self._unsurveyed_deletions = False
        self._surveyed_blob_bytes = 0
        """The least size of the blob files since the last survey."""
        self._collection_failed = False
        self._was_urgent = False
        self._checked_at = self._ended_at = self._surveyed_at = self._wasted_seconds = 0.0
        self._thread: threading.Thread | None = None
        self._stopped = False
        self._erased_files: set[Path] = set()
        """The files that held deleted rows when the last `_erase` began, and must be gone after it."""
        self._erase_error = ""
        self._starting = threading.Lock()
        self.requested = False
        """Set this to have the next `poll` compact everything."""
        self.stuck = False
        """Whether the database must be reopened before it can be compacted.

        After running out of space once, RocksDB refuses any compaction whose input exceeds the free space, even if all
        of that input has been deleted.
        """

    def writing(self, writes: Writes, clear: Ranges) -> None:
        """Measure the rows that a batch is about to delete, if they could end a pause."""
        live = self._live
        if live is None or not (self.running or self._is_paused(self._clock(), _PAUSE_FACTOR)):
            return
        try:
            for size in chain(map(self._row_bytes, _deleted(writes)), starmap(self._range_bytes, clear)):
                live.deleted_bytes += size
                if live.has_large_deletion:
                    return
        except Exception:  # the batch does not depend on reading these rows, and they may be large
            live.deleted_bytes = math.inf

    def _row_bytes(self, key: bytes) -> int:
        value = self._database.get(key)
        return 0 if value is None else len(key) + len(value)

    def _range_bytes(self, start: bytes, end: bytes) -> float:
        size = 0
        for count, (key, value) in enumerate(self._scan(start, end)):
            size += len(key) + len(value)
            if count >= _MEASURED_ROWS or size > _MEASURED_BYTES:
                return math.inf
        return size

    def written(self, writes: Writes, clear: Ranges) -> None:
        """Count the bytes and the deletions of a batch."""
        if self._live is not None:
            self._live.written_bytes += sum(map(len, writes)) + sum(map(len, filter(None, writes.values())))
        if self._was_urgent and any(key.startswith(_DATA) for key in writes):
            self._was_urgent = False
        deleted = _deleted(writes)
        if deleted or clear:
            self._deleted_rows += len(deleted) + len(clear)
            self._cleared += clear
            self._unsurveyed_deletions = True

    def poll(self, urgent: bool) -> None:
        """Start a compaction if one is worthwhile. `urgent` means that space is short."""
        self._was_urgent &= urgent
        now = self._clock()
        if self.running:
            return
        near_quota = self._live is not None and self._live.needs_compaction(self._size_bytes())
        if now < self._checked_at + CHECK_SECONDS and not (self.requested or near_quota):
            return
        self._checked_at = now
        with self._starting:
            if not self._stopped and (work := self._next_work(now, urgent, near_quota)):
                self._thread = NodeThread(
                    target=self._run, args=(work, self._deleted_rows > 0), name="raftkv-reclaim", daemon=True
                )
                if self._live is not None and work != self._collect:
                    self._live.deleted_bytes = 0
                if work in (self._compact_everything, self._erase):
                    if self._live is not None:
                        self._live.written_bytes = 0
                    self._deleted_rows = self._examined_rows = 0
                    self._cleared.clear()
                    self._unsurveyed_deletions = False
                with suppress(RuntimeError):  # the interpreter is exiting
                    self._thread.start()

    @property
    def running(self) -> bool:
        """Whether a compaction is in progress."""
        return self._thread is not None and self._thread.is_alive()

    def set_quota(self, quota_bytes: int | None) -> None:
        """Follow another quota, unless a compaction is still using the present one."""
        if quota_bytes != self._quota_bytes and not (self._thread is not None and self._thread.is_alive()):
            self._quota_bytes = quota_bytes
            self._live = None if quota_bytes is None else LiveSize(quota_bytes, self._size_bytes())

    @property
    def quota_slack_bytes(self) -> int:
        """By how much the database may exceed its quota, because that much may be garbage."""
        return 0 if self._live is None else self._live.slack_bytes

    def erase_problem(self) -> str:
        """Return why deleted rows may have outlasted the last requested compaction, or "" if their files are gone."""
        if self._erase_error:
            return f"the state was not rewritten: {self._erase_error}"
        if left := sorted(filter(Path.exists, self._erased_files)):
            return f"{left[0]} still holds deleted data; a backup, a snapshot or a long read may be using it"
        return ""

    # Deciding.

    def _next_work(self, now: float, urgent: bool, near_quota: bool) -> _Work | None:
        if self.requested:
            self.requested, self._erase_error = False, "RocksDB has not compacted it; see the disk's space and errors"
            return self._erase
        if near_quota:
            return self._compact_everything
        paused = self._is_paused(now, _URGENT_PAUSE_FACTOR if urgent else _PAUSE_FACTOR)
        if urgent:
            return None if paused else self._urgent_work()
        # A collection is paid for by the writes that made it necessary, and must keep up with them.
        if not (paused and self._collection_failed) and (self._has_much_garbage() or self._has_many_files()):
            return self._collect
        return None if paused else self._work_after_deletions() or self._survey_if_due(now)

    def _is_paused(self, now: float, factor: int) -> bool:
        if self._live is not None and self._live.has_large_deletion:
            return False
        return now < self._ended_at + self._wasted_seconds * factor

    def _urgent_work(self) -> _Work | None:
        # Overwritten rows are not counted, so the first compaction of a shortage does not wait for a deletion.
        due = self._deleted_rows or not self._was_urgent
        self._was_urgent = True
        return self._compact_everything if due else None

    def _work_after_deletions(self) -> _Work | None:
        if self._deleted_rows == self._examined_rows:
            return None
        if self._live is not None and not self._live.slack_bytes:
            return self._compact_everything  # the quota may no longer be nearly used
        self._examined_rows = self._deleted_rows
        cleared, self._cleared = self._cleared, deque(maxlen=_RANGES_KEPT)
        if self._size_bytes() < MIN_BYTES:
            self._deleted_rows = self._examined_rows = 0
            return None
        files = self._database.live_files()
        if 2 * self._deleted_rows >= sum(file["num_entries"] - file["num_deletions"] for file in files):
            return self._compact_everything
        ranges = [
            (start, end)
            for start, end in dict.fromkeys(cleared)
            if len(start) <= _DATABASE_PREFIX_BYTES
            or any(start <= file["start_key"] and file["end_key"] < end for file in files)
        ]
        return partial(self._compact, ranges) if ranges else None

    def _survey_if_due(self, now: float) -> _Work | None:
        blobs, tables = self._number("live-blob-file-size"), self._number("live-sst-files-size")
        self._surveyed_blob_bytes = before = min(self._surveyed_blob_bytes, blobs)
        grown = blobs - before >= max(self._allowed_garbage_bytes(before + tables), tables)
        deleted = self._unsurveyed_deletions and now >= self._surveyed_at + SURVEY_SECONDS
        if blobs < max(tables, MIN_BYTES) or not (grown or deleted):
            return None
        self._unsurveyed_deletions, self._surveyed_blob_bytes, self._surveyed_at = False, blobs, now
        return self._compact

    def _has_much_garbage(self) -> bool:
        garbage = self._number("live-blob-file-garbage-size")
        return garbage >= self._allowed_garbage_bytes(self._size_bytes() - garbage)

    def _allowed_garbage_bytes(self, live_bytes: int) -> int:
        """Return the garbage at which a collection starts. A survey may find as much again."""
        allowed = max(live_bytes // 2, MIN_GARBAGE_BYTES)
        if self._quota_bytes is not None:
            allowed = min(allowed, max((self._quota_bytes - live_bytes) // 3, live_bytes // 16, MIN_BYTES))
        return allowed

    def _has_many_files(self) -> bool:
        return self._number("num-blob-files") > SPARE_FILES + 2 * self._number("live-blob-file-size") // FILE_BYTES

    def _number(self, name: str) -> int:
        return self._database.property_int_value(f"rocksdb.{name}") or 0

    # Compacting, in the thread.

    def _run(self, work: _Work, after_deletions: bool) -> None:
        began, before = self._clock(), self._size_bytes()
        try:
            self._database.flush()
            if after_deletions and self._number("background-errors"):
                self.stuck = True
                return
            work()
        except Exception:  # RocksDB reports a lasting error at the next write; after a passing one, try again
            self._was_urgent = False
        self._ended_at = self._clock()
        self._wasted_seconds = self._ended_at - began if 4 * self._size_bytes() > 3 * before else 0.0

    def _compact(self, ranges: Sequence[_Range] = ((None, None),)) -> None:
        module = usable_rocksdict()
        options = module.CompactOptions()
        options.set_exclusive_manual_compaction(False)  # level 0 must not pile up meanwhile
        # A file may have reached the last level with its tombstones.
        options.set_bottommost_level_compaction(module.BottommostLevelCompaction.force_optimized())
        for start, end in ranges:
            self._database.compact_range(start, end, options)

    def _compact_everything(self) -> None:
        self._compact()
        self._drop_garbage(list_blob_files(self._database))

    def _drop_garbage(self, files: Sequence[BlobFile]) -> None:
        self._empty_blob_files(_oldest_with_garbage(files, 0))
        if self._live is not None:
            tables = self._database.live_files()
            last_level = max((table["level"] for table in tables), default=0)
            self._live.compacted(
                sum(table["size"] for table in tables) + self._number("live-blob-file-size"),
                sum(table["size"] for table in tables if table["level"] == last_level),
            )

    def _erase(self) -> None:
        """`compact_range` reports no error, so note the files that have to disappear, and their links in snapshots."""
        try:
            store = Path(self._database.path())
            old = [
                path
                for directory in (store, *store.parent.glob("snap-*"))
                for path in directory.glob("*")
                if path.suffix in IMMUTABLE_SUFFIXES
            ]
            self._compact()
            files = list_blob_files(self._database)
            clean = {file.name for file in files if not file.garbage_bytes}
            self._erased_files = {path for path in old if path.name not in clean}
            self._drop_garbage(files)
            self._erase_key_names()
            self._erase_error = ""
        except Exception as error:
            self._erase_error = str(error) or repr(error)
            raise

    def compact_from(self, start: bytes) -> None:
        """Compact the rows from `start` on. Blocks."""
        self._compact([(start, None)])

    def _collect(self) -> None:
        """Merge all blob files if they are too many, and otherwise leave at most half of the allowed garbage."""
        self._collection_failed = True
        self._compact()
        files: Sequence[BlobFile] = list_blob_files(self._database)
        if not self._has_many_files():
            live_bytes = self._size_bytes() - sum(file.garbage_bytes for file in files)
            files = _oldest_with_garbage(files, self._allowed_garbage_bytes(live_bytes) // 2)
        self._collection_failed = not self._empty_blob_files(files)

    def _empty_blob_files(self, oldest: Sequence[BlobFile]) -> bool:
        """Move the live values out of the `oldest` files, in steps that fit the disk. Return whether all are gone."""
        if not oldest:
            return True
        try:
            while (files := list_blob_files(self._database)) and files[0].number <= oldest[-1].number:
                # Each step rewrites the tables too, so it moves at least as much as those.
                budget = min(max(STEP_BYTES, self._number("live-sst-files-size")), self._free_bytes() // 4)
                moved = accumulate(
                    file.size_bytes - file.garbage_bytes for file in files if file.number <= oldest[-1].number
                )
                count = max(1, sum(total <= budget for total in moved))
                collect_oldest(self._database, min((count + 0.5) / len(files), 1.0))  # RocksDB rounds down
                self._compact()
                left = {file.number for file in list_blob_files(self._database)}
                if self._stopped or all(file.number in left for file in files):
                    return False
            return True
        finally:
            collect_oldest(self._database, 0)

    def stop(self) -> None:
        """Abort a compaction and wait for its thread. Afterwards the database can only be closed."""
        with self._starting:
            self._stopped = True
        if self._thread is not None and self.running:
            self._database.cancel_all_background(False)
            self._thread.join()


def _deleted(writes: Writes) -> list[bytes]:
    return [key for key, value in writes.items() if value is None and not key.startswith(_BOOKKEEPING)]


def _oldest_with_garbage(files: Sequence[BlobFile], allowed_bytes: int) -> Sequence[BlobFile]:
    """Return the fewest of the oldest `files` without which at most `allowed_bytes` of garbage remain."""
    kept = sum(total <= allowed_bytes for total in accumulate(file.garbage_bytes for file in reversed(files)))
    return files[: len(files) - kept]
