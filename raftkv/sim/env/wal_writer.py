"""The simulated counterpart of `storage.wal.writer.WalWriter`: the same guarantees, on simulated time.

The writes that are queued when the writer becomes free go into one `Wal.write` after a simulated latency. Their
durability is reported in order, in a later event, unless `wait_inline` returns it. An idle log is sealed. Space for the
next segment is reserved in advance. A full disk is reported and retried while the writes stay queued. After any other
error, nothing more is written and only that error is reported.
"""

from collections import deque
from collections.abc import Callable, Sequence

from raftkv.errors import DiskFull, StorageError
from raftkv.raft.types import Entry, Index, SnapshotMeta
from raftkv.storage.wal.wal import Wal
from raftkv.storage.wal.write_plan import LogWrite

IDLE_US = 50_000
RETRY_US = 200_000
MAX_BATCH_WRITES = 32

Later = Callable[[int, Callable[[], None]], None]
_Job = LogWrite | SnapshotMeta | Callable[[], None]


class SimWalWriter:
    """The replica's `DurableLog` in a simulation.

    Args:
        wal: The open log.
        later: Schedules an action after a delay in microseconds, unless the process has died by then.
        latency_us: Draws the duration of the next write.
        on_persisted, on_error, on_full: As for `WalWriter`; called on the node's event loop.
    """

    def __init__(
        self,
        wal: Wal,
        later: Later,
        latency_us: Callable[[], int],
        on_persisted: Callable[[int], None],
        on_error: Callable[[StorageError], None],
        on_full: Callable[[bool], None],
    ) -> None:
        self._wal = wal
        self._later = later
        self._latency_us = latency_us
        self._on_persisted = on_persisted
        self._on_error = on_error
        self._on_full = on_full
        self._queue: deque[_Job] = deque()
        self._busy = False
        self._full = False
        self._waited = False
        """Whether the last attempt to write failed for lack of space."""
        self._retry_due = False
        self._failed: StorageError | None = None
        self._puts = 0
        self._started: list[_Job] | None = None
        """The jobs whose latency is passing."""
        self._unawaited_us: int | None = None
        """Their latency, if they are one write, nothing is queued after it, and `wait_inline` has not seen it."""
        later(0, self._reserve)

    @property
    def size_bytes(self) -> int:
        return self._wal.size_bytes

    @property
    def segments(self) -> int:
        return self._wal.segments

    @property
    def room_bytes(self) -> int:
        return 0 if self._waited else self._wal.room_bytes

    def freed_by_compaction(self, index: Index) -> int:
        return self._wal.freed_by_compaction(index)

    def read(self, first: Index, last: Index, max_bytes: int) -> Sequence[Entry]:
        return self._wal.read(first, last, max_bytes)

    def submit(self, write: LogWrite) -> None:
        self._put(write)

    def compact(self, meta: SnapshotMeta) -> None:
        self._put(meta)

    def clear_uncertain_tail(self) -> None:
        self._put(self._wal.clear_uncertain_tail)

    def wait_inline(self, limit_us: int) -> int | None:
        """Finish the newest write now if it is the only one, and takes at most `limit_us`. No simulated time passes.

        Returns:
            Its number if it is now durable; `on_persisted` is then not called for it.
        """
        latency_us, self._unawaited_us = self._unawaited_us, None
        if latency_us is None or not 0 < latency_us <= limit_us or self._started is None:
            return None
        durable: list[int] = []
        self._perform(self._started, durable.append)
        return durable[0] if durable else None

    def _put(self, job: _Job) -> None:
        if self._failed is not None:
            raise StorageError(f"the log is not written any more: {self._failed}")
        self._puts += 1
        self._unawaited_us = None
        self._queue.append(job)
        self._begin()

    def _begin(self) -> None:
        if self._busy or self._failed is not None:
            return
        if not self._queue:
            puts = self._puts
            self._later(IDLE_US, lambda: self._idle(puts))
            return
        self._busy = True
        writes: list[LogWrite] = []
        while self._queue and len(writes) < MAX_BATCH_WRITES and isinstance(write := self._queue[0], LogWrite):
            writes.append(write)
            self._queue.popleft()
        jobs: list[_Job] = [*writes] or [self._queue.popleft()]
        latency_us = self._latency_us()
        self._started, self._unawaited_us = jobs, latency_us if len(writes) == 1 and not self._queue else None
        self._later(latency_us, lambda: self._perform(jobs, self._report_later))

    def _report_later(self, number: int) -> None:
        self._later(0, lambda: self._on_persisted(number))

    def _perform(self, jobs: list[_Job], report: Callable[[int], None]) -> None:
        """Perform `jobs` on the WAL, all at one instant of simulated time, unless `wait_inline` has done that."""
        if jobs is not self._started:
            return
        self._started = None
        writes = [job for job in jobs if isinstance(job, LogWrite)]
        try:
            if writes:
                self._wal.write(writes)
            for job in jobs:
                if isinstance(job, SnapshotMeta):
                    self._wal.compact(job)
                elif not isinstance(job, LogWrite):
                    job()
        except DiskFull:
            self._queue.extendleft(reversed(jobs))
            self._waited = True
            self._report_full(True)
            self._later(RETRY_US, self._retry)
            return
        except StorageError as error:
            self._fail(error)
            return
        self._busy = False
        if self._waited or not self._full:
            self._waited = False
            self._reserve()
        if writes:
            report(writes[-1].number)
        self._begin()

    def _retry(self) -> None:
        self._busy = False
        self._advance_compaction()
        self._begin()

    def _advance_compaction(self) -> None:
        """Let a compaction overtake the writes that wait for space, unless it depends on them."""
        for job in self._queue:
            if isinstance(job, SnapshotMeta) and self._wal.term_at(job.index) == job.term:
                self._queue.remove(job)
                self._queue.appendleft(job)
                return

    def _reserve(self) -> None:
        """Reserve space for the next segment, and report when the disk becomes full or has space again."""
        if self._failed is not None:
            return
        try:
            self._wal.reserve()
        except DiskFull:
            self._report_full(True)
            if not self._retry_due:
                self._retry_due = True
                self._later(RETRY_US, self._reserve_again)
        except StorageError as error:
            self._fail(error)
        else:
            self._report_full(False)

    def _reserve_again(self) -> None:
        self._retry_due = False
        if not self._busy:
            self._reserve()
        elif self._full:
            self._retry_due = True
            self._later(RETRY_US, self._reserve_again)

    def _fail(self, error: StorageError) -> None:
        self._failed = error
        self._later(0, lambda: self._on_error(error))

    def _report_full(self, full: bool) -> None:
        if full != self._full:
            self._full = full
            self._later(0, lambda: self._on_full(full))

    def _idle(self, puts: int) -> None:
        if not self._busy and self._failed is None and puts == self._puts and not self._wal.is_sealed:
            try:
                self._wal.seal()
            except StorageError as error:
                self._fail(error)
