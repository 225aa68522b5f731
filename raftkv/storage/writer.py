"""The thread that writes the log: group commit, sealing when idle, and waiting for space.

What always holds:

- Everything queued when the thread becomes free goes into one `Wal.write`, in the order it was submitted, up to a bound of bytes.
  So one fsync serves all that arrived while the one before it ran, and under load groups grow by themselves.
- `on_persisted(number)` is called after the fsync that made the write durable has returned, in order. A number stands for all
  before it.
- A write is begun when whoever submitted it has nothing else to do and says so (`stay`, `begin`): a thread that is woken earlier only
  takes the interpreter from him. He may stay for it a moment: on a fast disk that costs less than to be called back.
- After any error but `DiskFull` the thread ends: `on_error` is called once, and nothing that was not reported is ever reported.
- The space of the next segment is taken ahead. When there is none, `on_full(True)` is called while what is under way can still be
  written: the caller refuses new writes. It is tried again when told (`retry`) or at an interval, and `on_full(False)` is called
  when there is space. Should the newest segment fill up before, the writes stay queued, in order; a compaction, which gives space
  back, waits behind nothing that finds none.

Callbacks are called from the thread; the caller brings them to where they belong. They must not raise and must not wait for the
thread.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence

from msgspec import Struct

from raftkv.errors import Busy, DiskFull, InvalidSettings, StorageError
from raftkv.raft.types import Entry, Index, SnapshotMeta
from raftkv.storage.plan import LogWrite
from raftkv.storage.wal import Wal

_ENTRY_OVERHEAD_BYTES = 64
STAY_SECONDS = 0.002
"""The longest that `stay` takes."""
_QUICK_SECONDS = 0.001
"""How long a write usually takes at most if it is worth staying for."""
_USUAL_OF = 15
"""Of so many writes the one in the middle tells how long a write usually takes: a few that were held up do not count."""


class WriterSettings(Struct, frozen=True, kw_only=True):
    """Settings of the thread.

    Raises:
        InvalidSettings: a value is not positive, or the bounds contradict each other.
    """

    max_group_bytes: int = 8 << 20
    """At most this much is written with one fsync (a single larger write goes alone)."""
    max_backlog_bytes: int = 512 << 20
    """At most this much may wait; beyond it `submit` refuses."""
    idle_seconds: float = 0.05
    """Silence after which the log is sealed."""
    retry_seconds: float = 1.0
    """How often a full disk is tried again."""

    def __post_init__(self) -> None:
        for name in self.__struct_fields__:
            if getattr(self, name) <= 0:
                raise InvalidSettings(f"{name} is {getattr(self, name)}; it must be above 0")
        if self.max_group_bytes > self.max_backlog_bytes:
            raise InvalidSettings(
                f"max_group_bytes is {self.max_group_bytes}; it must be at most max_backlog_bytes ({self.max_backlog_bytes})"
            )


class _Order(Struct, frozen=True):
    """One thing to do: a write, or something between writes."""

    size: int
    write: LogWrite | None = None
    compact: SnapshotMeta | None = None
    clear_suspect: bool = False


_LAST = _Order(0)
"""Behind it nothing is queued: the thread ends when it comes to it."""


class LogThread:
    """Writes `wal` in a thread of its own, which the constructor starts.

    Args:
        wal: the open log. From now on only this object writes to it or closes it; anybody may read from it.
        on_persisted: told the number of a `LogWrite` that is durable, with all before it.
        on_error: told of the error that ended the thread.
        on_full: told when the disk is full and when it no longer is.
        clock: monotonic seconds.
    """

    def __init__(
        self,
        wal: Wal,
        on_persisted: Callable[[int], None],
        on_error: Callable[[StorageError], None],
        on_full: Callable[[bool], None] = lambda full: None,
        settings: WriterSettings | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._wal = wal
        self._on_persisted = on_persisted
        self._on_error = on_error
        self._on_full = on_full
        self._settings = settings or WriterSettings()
        self._clock = clock
        self._lock = threading.Lock()  # for what the thread and its callers both change; nobody waits while he holds it
        self._called = threading.Lock()
        self._called.acquire()  # held until the thread is to look again at what there is to do
        self._queue: deque[_Order] = deque()  # only the thread takes from it
        self._backlog_bytes = 0  # of what is queued or being carried out
        self._fresh_bytes = 0  # the size of the newest order if it is a write for which nobody has stayed, else 0
        self._stays = False  # somebody stays for the write
        self._written = 0
        self._done = threading.Lock()
        self._done.acquire()  # held until the write for which somebody stays is durable
        self._closing = False
        self._retry = False
        self._full = False
        self._waited = False  # the round before this one found no space
        self._retry_at = 0.0
        self._failed: StorageError | None = None
        self._busy_since: float | None = None
        self._writes_seconds: tuple[float, ...] = ()
        self._usual_seconds = 0.0
        self._thread = threading.Thread(target=self._run, name="raftkv-wal", daemon=True)
        self._thread.start()

    @property
    def backlog_bytes(self) -> int:
        """Roughly the bytes that wait to be written."""
        return self._backlog_bytes

    @property
    def size_bytes(self) -> int:
        """What the log takes on disk."""
        return self._wal.size_bytes

    @property
    def is_full(self) -> bool:
        """Whether there is no space for the next segment, or not even for what is queued."""
        return self._full

    @property
    def last_fsync_seconds(self) -> float:
        """How long the last finished `Wal.write` took, which is its fsync and little else."""
        return self._writes_seconds[-1] if self._writes_seconds else 0.0

    @property
    def usual_fsync_seconds(self) -> float:
        """How long a `Wal.write` has usually taken of late; 0 before the first."""
        return self._usual_seconds

    @property
    def fsync_age_seconds(self) -> float:
        """For how long the disk has been at what the log asks of it; 0 when that is nothing. A disk that hangs shows here."""
        since = self._busy_since
        return 0.0 if since is None else self._clock() - since

    def read(self, first: Index, last: Index, max_bytes: int) -> Sequence[Entry]:
        """`Wal.read`, in the caller's thread."""
        return self._wal.read(first, last, max_bytes)

    def submit(self, write: LogWrite) -> None:
        """Queue a write. Call `stay` or `begin` after it, or after several.

        Raises:
            Busy: too much waits already; nothing was queued.
            StorageError: the thread has ended; nothing was queued.
        """
        size = sum([len(entry.payload) + _ENTRY_OVERHEAD_BYTES for entry in write.entries]) + _ENTRY_OVERHEAD_BYTES
        if self._backlog_bytes and self._backlog_bytes + size > self._settings.max_backlog_bytes:
            raise Busy(f"{self._backlog_bytes} bytes wait to be written to the log already")
        self._put(_Order(size, write))

    def begin(self) -> None:
        """Begin with what was submitted."""
        with self._lock:
            if self._called.locked():
                self._called.release()

    def stay(self) -> int | None:
        """Begin with what was submitted, and wait a moment for it if writes are usually quick and nothing else is under way.

        Waiting is tried once for each write: whoever calls this again and again would be held up each time by a disk that hangs.

        Returns:
            The number of the write if it is durable now: `on_persisted` is not called for it. Else None: it will be.
        """
        if not self._fresh_bytes:
            return None
        fresh_bytes, self._fresh_bytes = self._fresh_bytes, 0
        self.begin()
        with self._lock:
            if self._backlog_bytes != fresh_bytes or self._usual_seconds > _QUICK_SECONDS:
                return None
            self._stays = True
        if not self._done.acquire(timeout=STAY_SECONDS):
            with self._lock:
                if self._stays:
                    self._stays = False
                    return None
            self._done.acquire()  # it has become durable just now
        return self._written

    def compact(self, meta: SnapshotMeta) -> None:
        """Let the log begin after `meta`, after all writes queued before. See `Wal.compact`."""
        self._put(_Order(_ENTRY_OVERHEAD_BYTES, compact=meta))
        self.begin()

    def clear_suspect(self) -> None:
        """Record that the node is not suspect any more. See `Wal.clear_suspect`."""
        self._put(_Order(_ENTRY_OVERHEAD_BYTES, clear_suspect=True))
        self.begin()

    def retry(self) -> None:
        """There may be disk space again: try now."""
        self._retry = True
        self.begin()

    def close(self, timeout_seconds: float | None = None) -> bool:
        """Write what is queued (not if the disk is full), seal and close the log, and wait for the thread to end. Returns whether
        it has ended; a disk that hangs may keep it longer than `timeout_seconds`."""
        with self._lock:
            self._closing = True
            self._queue.append(_LAST)
        self.begin()
        self._thread.join(timeout_seconds)
        return not self._thread.is_alive()

    def _put(self, order: _Order) -> None:
        with self._lock:
            if self._failed is not None:
                raise StorageError(f"the log is not written any more: {self._failed}") from self._failed
            if self._closing:
                raise StorageError("the log is being closed")
            self._backlog_bytes += order.size
            self._fresh_bytes = 0 if order.write is None else order.size
            self._queue.append(order)

    def _run(self) -> None:
        try:
            self._reserve(due=True)
            while self._step():
                pass
        except StorageError as error:
            self._fail(error)
        except BaseException as error:
            self._fail(StorageError(f"the thread that writes the log failed: {error!r}"))
            raise
        finally:
            self._close_wal()

    def _step(self) -> bool:
        """Do one round of work; false when the thread is to end."""
        orders = self._take()
        try:
            if not orders:
                self._timed(self._wal.seal)
            elif orders[0] is _LAST:
                return False
            else:
                self._carry_out(orders)
        except DiskFull:
            self._tell_full(True)
            self._waited = True
            return self._wait_for_space(orders)
        if self._full or not self._wal.has_reserve:
            self._reserve(due=self._waited or not orders)
            self._waited = False
        return True

    def _take(self) -> list[_Order]:
        """The orders to carry out next; none when it is time for what is done in idle moments."""
        queue = self._queue
        while not queue:
            if not self._called.acquire(timeout=self._idle_timeout()) or self._retry:
                self._retry = False
                return []
        orders = [queue.popleft()]
        if queue and orders[0].write is not None:
            taken = orders[0].size
            while queue and queue[0].write is not None and taken + queue[0].size <= self._settings.max_group_bytes:
                taken += queue[0].size
                orders.append(queue.popleft())
        return orders

    def _idle_timeout(self) -> float:
        """How long to wait for orders before there is something to do without any; -1 is for ever."""
        settings = self._settings
        if self._wal.is_sealed:
            return settings.retry_seconds if self._full else -1
        return min(settings.idle_seconds, settings.retry_seconds) if self._full else settings.idle_seconds

    def _carry_out(self, orders: list[_Order]) -> None:
        first = orders[0]
        writes = [order.write for order in orders if order.write is not None]
        if writes:
            seconds = self._timed(self._wal.write, writes)
            self._writes_seconds = (*self._writes_seconds[1 - _USUAL_OF :], seconds)
            self._usual_seconds = sorted(self._writes_seconds)[len(self._writes_seconds) // 2]
        elif first.compact is not None:
            self._timed(self._wal.compact, first.compact)
        elif first.clear_suspect:
            self._timed(self._wal.clear_suspect)
        with self._lock:
            self._backlog_bytes -= sum([order.size for order in orders])
            if not writes:
                return
            self._written = writes[-1].number
            stays, self._stays = self._stays, False
        if stays:
            self._done.release()
        else:
            self._on_persisted(self._written)

    def _timed(self, work: Callable[..., None], *arguments: object) -> float:
        """Have the disk do something, and let others see for how long it does; how many seconds it took."""
        self._busy_since = begun = self._clock()
        try:
            work(*arguments)
        finally:
            self._busy_since = None
        return self._clock() - begun

    def _reserve(self, *, due: bool) -> None:
        """See that the space of the next segment is taken, and tell when that changes. While there was none it is tried again only
        when that is `due`, or the interval is over."""
        if self._full and not due and self._clock() < self._retry_at:
            return
        try:
            self._timed(self._wal.reserve)
        except DiskFull:
            self._retry_at = self._clock() + self._settings.retry_seconds
            self._tell_full(True)
        else:
            self._tell_full(False)

    def _tell_full(self, full: bool) -> None:
        if full != self._full:
            self._full = full
            self._on_full(full)

    def _wait_for_space(self, orders: list[_Order]) -> bool:
        """Put the orders back and wait until there is reason to try again; false when the thread is to end."""
        self._queue.extendleft(reversed(orders))
        until = self._clock() + self._settings.retry_seconds
        while not (self._retry or self._closing or (orders[0].compact is None and self._advance_compaction())):
            if not self._called.acquire(timeout=max(until - self._clock(), 0)):
                break
        self._retry = False
        return not self._closing

    def _advance_compaction(self) -> bool:
        """Put first a queued compaction that does not depend on the writes before it, because the log holds what it asks for. Returns
        whether there is one."""
        with self._lock:
            for order in self._queue:
                meta = order.compact
                if meta is not None and (meta.index <= self._wal.begin.index or self._wal.term_at(meta.index) == meta.term):
                    self._queue.remove(order)
                    self._queue.appendleft(order)
                    return True
        return False

    def _fail(self, error: StorageError) -> None:
        with self._lock:
            self._failed = error
        self._on_error(error)

    def _close_wal(self) -> None:
        try:
            self._wal.close()
        except StorageError as error:
            if self._failed is None:
                self._fail(error)
