"""Keep an in-process state up to date with a journal, and append this process's records to it.

Invariants:
- Every record is applied once, in journal order. The records of one process keep their submission order.
- A record's callback runs once: with the outcome after the record is applied locally, or with an error that says
  whether the record can still be applied.
- An exception in a callback never blocks the next record.
- A snapshot always falls on an entry boundary. The process whose entry takes the journal past the size threshold writes
  it. If that process dies, another writes one at the next multiple of the threshold, or on opening a journal that is
  more than twice the threshold.
"""

import os
import secrets
import threading
import time
from collections import deque
from collections.abc import Callable
from itertools import count
from typing import Final, Protocol

from raftkv.errors import Busy, InvalidRequest, InvariantBroken, RaftkvError, Refused, Unavailable, Uncertain
from raftkv.objects.machine.journal import PURGE_REQUEST, START, EntryId, Journal
from raftkv.support.events import event_logger

Done = Callable[[object], None]
"""Callback that receives a record's outcome or an error from `raftkv.errors`."""

MAX_QUEUED: Final = 100_000
"""Default limit on records waiting to be sent."""
_MAX_BATCH_RECORDS: Final = 1_000
_MAX_BATCH_BYTES: Final = 1 << 20
MAX_RECORD_BYTES: Final = 30 << 20
"""Maximum record size. A log entry can hold such a record plus `_MAX_BATCH_BYTES` of others."""
_READ_ENTRIES: Final = 100
_SEND_SECONDS: Final = 10.0
_PATIENT_SECONDS: Final = 600.0
_FOLLOW_SECONDS: Final = 1.0
_PAUSE_SECONDS: Final = 0.1
_MIN_SNAPSHOT_THRESHOLD_BYTES: Final = 1 << 20
_RECORD_BYTES: Final = 100
"""Overhead charged per record, in addition to its data."""

_events = event_logger()


class State(Protocol):
    """A deterministic state machine: the same records must give the same state in every process."""

    def apply(self, record: bytes, time_ms: int) -> object:
        """Apply `record`, logged at `time_ms`, and return its outcome. An exception stops the follower."""

    def snapshot(self) -> bytes:
        """Serialise the whole state. If this raises, the journal keeps growing without a snapshot."""

    def restore(self, snapshot: bytes) -> None:
        """Replace the state with the output of `snapshot`."""


def check_size(record: bytes) -> None:
    """Raise `InvalidRequest` if `record` does not fit in a log entry."""
    if len(record) > MAX_RECORD_BYTES:
        raise InvalidRequest(f"a record of {len(record)} bytes is too large; the limit is {MAX_RECORD_BYTES} bytes")


class _Record:
    """A submitted record that awaits its outcome. `entry_id` is the ID of its entry, once known."""

    __slots__ = ("data", "done", "entry_id")

    def __init__(self, data: bytes, done: Done) -> None:
        self.data = data
        self.done = done
        self.entry_id: EntryId | None = None


class JournalFollower:
    """Applies a journal to a state and appends new records.

    The caller drives it: call `open`, then call `send`, `follow` and `save` repeatedly, or let `run` start threads for
    them. Hold `lock` while reading the state.

    Args:
        journal: The shared journal.
        state: The state to apply the records to.
        patient: If true, retry refused records in order until they are sent, and use a long send timeout. If false,
            report the error to the record's callback.
        before_saving: Called with each snapshot before its upload, and may wait for records. If it raises one of
            `raftkv.errors`, the snapshot is discarded.
        on_purge: Called when a purge asks for a snapshot, which is then taken. Without it, the request is ignored.
    """

    def __init__(
        self,
        journal: Journal,
        state: State,
        *,
        patient: bool = False,
        before_saving: Callable[[bytes], None] | None = None,
        on_purge: Callable[[], None] | None = None,
    ) -> None:
        self.lock = threading.RLock()
        self.entry_id: EntryId = START
        """The ID of the last applied entry."""
        self.patient = patient
        self.max_queued = MAX_QUEUED
        self._before_saving = before_saving
        self._on_purge = on_purge
        self._is_open = self._purge_waits = False
        self._journal = journal
        self._state = state
        self._process_tag = secrets.token_hex(8)
        self._process = os.getpid()
        self._numbers = count(1)
        self._guard = threading.RLock()
        self._changed = threading.Condition(self._guard)
        """Guards the fields below. The lock is reentrant because a signal handler may submit a record at any point."""
        self._submitted = threading.Condition(self._guard)
        self._to_save = threading.Condition(self._guard)
        """The sender and the saver have their own conditions: a needless wakeup costs more than applying a record."""
        self._queue: deque[str] = deque()
        self._records: dict[str, _Record] = {}
        self._closed = False
        self._failure: BaseException | None = None
        self._reason = "it has not been opened"
        """Why the journal is currently unreadable, or "" if it is readable."""
        self._skipped: EntryId = START
        """The last entry covered by the most recently loaded snapshot."""
        self._unsaved: tuple[EntryId, bytes] | None = None
        self._save_failed = False
        self._journal_bytes = 0
        self._saved_bytes = 0
        self.threads: list[threading.Thread] = []
        """The threads of `run`. A finalizer that interrupts one must not wait for a record."""

    # Submitting records.

    def submit(self, record: bytes, done: Done) -> str:
        """Queue `record` for replication and return its name. `done` later receives the local outcome.

        After any of these errors, the record was not queued.

        Raises:
            Busy: The send queue is full.
            InvalidRequest: The record does not fit in a log entry, or this process is a forked child.
            Unavailable: The follower has stopped.
        """
        check_size(record)
        self.check()
        with self._changed:
            self._check()
            if len(self._queue) >= self.max_queued:
                raise Busy(
                    f"{self.max_queued} records of {self._journal.name} are waiting to be sent; wait until some "
                    "complete"
                )
            name = f"{self._process_tag}:{next(self._numbers)}"
            self._records[name] = _Record(record, done)
            self._queue.append(name)
            self._submitted.notify()
        return name

    def call(self, record: bytes, timeout_s: float) -> object:
        """Replicate `record`, wait until it is applied locally and return its outcome.

        Raises:
            Busy, InvalidRequest, Unavailable: The record was not applied and never will be.
            Uncertain: No outcome arrived within `timeout_s` seconds.
        """
        outcomes: list[object] = []
        # Waiting on the shared lock releases it fully, even if a signal handler calls this method reentrantly.
        over = threading.Condition(self._guard)

        def done(outcome: object) -> None:
            with over:
                outcomes.append(outcome)
                over.notify()

        name = self.submit(record, done)
        with over:
            late = not over.wait_for(lambda: outcomes, timeout_s)
        if late:
            self.withdraw(name, timeout_s)
        with over:
            over.wait_for(lambda: outcomes)
        if isinstance(outcomes[0], RaftkvError):
            raise outcomes[0]
        return outcomes[0]

    def withdraw(self, name: str, timeout_s: float) -> None:
        """Fail the record `name` after a timeout of `timeout_s` seconds. If it is still queued, it is never sent."""
        with self._changed:
            queued = name in self._queue
            if queued:
                self._queue.remove(name)
            record = self._records.pop(name, None)
            reason = self._reason
        reason = reason or self._journal.outage()
        late = f"there was no outcome within {timeout_s:g} s" + (f" ({reason})" if reason else "")
        never = Unavailable(f"{late}; it did not happen")
        self._run_callback(record, never if queued else Uncertain(f"{late}; it may have happened or may still happen"))

    def refuse_queued(self, error: RaftkvError) -> None:
        """Fail the records that have not been sent with `error`."""
        with self._changed:
            records = [self._records.pop(name, None) for name in self._queue]
            self._queue.clear()
        for record in records:
            self._run_callback(record, error)

    def _complete(self, name: str, outcome: object) -> None:
        with self._changed:
            record = self._records.pop(name, None)
        self._run_callback(record, outcome)

    def _run_callback(self, record: _Record | None, outcome: object) -> None:
        if record is not None:
            try:
                record.done(outcome)
            except Exception as error:
                _events.exception("callback_failed", journal=self._journal.name, reason=repr(error))

    def send(self) -> bool:
        """Append a batch of queued records as one entry. Return whether there were any. Call from one thread only."""
        with self._changed:
            names: list[str] = []
            size = 0
            while self._queue and len(names) < _MAX_BATCH_RECORDS and (not names or size < _MAX_BATCH_BYTES):
                names.append(self._queue.popleft())
                size += len(self._records[names[-1]].data)
            records = {name: self._records[name].data for name in names}
        if records:
            try:
                self._sent(names, self._journal.append(records, _PATIENT_SECONDS if self.patient else _SEND_SECONDS))
            except RaftkvError as error:
                if self.patient and isinstance(error, Refused):
                    self._requeue(names)
                else:
                    for name in names:
                        self._complete(name, error)
        return bool(records)

    def _requeue(self, names: list[str]) -> None:
        """Put refused records back at the front of the queue, then pause before the retry."""
        with self._changed:
            self._queue.extendleft(name for name in reversed(names) if name in self._records)
            self._changed.wait_for(lambda: self._closed, _PAUSE_SECONDS)

    def _sent(self, names: list[str], entry_id: EntryId) -> None:
        with self._changed:
            for name in names:
                if name in self._records:
                    self._records[name].entry_id = entry_id
        self._fail_skipped()

    def save(self) -> bool:
        """Upload the pending snapshot, which may take seconds. Return whether there was one. Not thread-safe."""
        unsaved = self._unsaved
        if unsaved is None:
            return False
        try:
            if self._before_saving is not None:
                self._before_saving(unsaved[1])
            self._journal.save(*unsaved)
        # The next threshold triggers another attempt, so warn only about repeated failures.
        except RaftkvError as error:
            if self._save_failed and not self._closed:
                _events.warning("journal_not_shortened", journal=self._journal.name, reason=str(error))
            self._save_failed = True
        else:
            self._save_failed = False
        with self._changed:
            if self._unsaved is unsaved:  # keep a newer snapshot taken during the upload
                self._unsaved = None
            self._changed.notify_all()
        return True

    def wait_until_saved(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` seconds for the upload of the pending snapshot to succeed or fail."""
        with self._changed:
            self._changed.wait_for(lambda: self._closed or self._unsaved is None, timeout_s)

    # Following the journal.

    def open(self, timeout_s: float) -> None:
        """Load the latest snapshot and replay every entry acknowledged before this call.

        Raises:
            Unavailable: Catching up took more than `timeout_s` seconds.
        """
        end_s = time.monotonic() + timeout_s
        last = self._journal.last(timeout_s)
        self._load()
        while self.entry_id < last:
            if time.monotonic() > end_s:
                raise Unavailable(f"the journal {self._journal.name} was not read to its end within {timeout_s:g} s")
            self._check()
            self.follow(0.0)
        self._is_open = True
        # The process that should have saved a snapshot died first, or none ran during a purge.
        if self._journal_bytes > 2 * self._snapshot_threshold_bytes or self._purge_waits:
            self.take_snapshot()
            if self._before_saving is None:  # otherwise it needs the threads of `run`
                self.save()
        with self._changed:
            self._reason = ""

    def follow(self, wait_s: float) -> bool:
        """Apply new entries, waiting up to `wait_s` seconds for one. Return whether there were any.

        Call from one thread only.

        Raises:
            Refused, Uncertain: The journal is temporarily unreadable.
            Exception: The state failed to apply a record. The entry may be partly applied, so the follower stops.
        """
        self._check()
        entries = self._journal.read(self.entry_id, _READ_ENTRIES, wait_s)
        with self._changed:
            self._reason = ""
        if entries is None:
            self._load()
            return True
        for entry_id, records in entries:
            if self._closed:
                break
            try:
                outcomes = self._apply(entry_id, records)
            except BaseException as error:
                self.fail(error)
                raise
            for name, outcome in outcomes:
                self._complete(name, outcome)
        return bool(entries)

    def _apply(self, entry_id: EntryId, records: dict[str, bytes]) -> list[tuple[str, object]]:
        """Apply one entry and return (name, outcome) for the records that this process submitted."""
        outcomes = []
        own = self._process_tag
        with self.lock:
            for name, record in records.items():
                try:
                    outcome = self._state.apply(record, entry_id[0])
                except BaseException as error:  # set under the lock, so that no reader sees a partly applied entry
                    self._failure = error
                    raise
                if name.startswith(own):
                    outcomes.append((name, outcome))
            self._advance_to(entry_id)
            before = self._journal_bytes
            self._journal_bytes += sum(len(record) + _RECORD_BYTES for record in records.values())
            limit = self._snapshot_threshold_bytes
            if PURGE_REQUEST in records and self._on_purge is not None:
                self._on_purge()
                self._purge_waits = True
            if (self._purge_waits and self._is_open) or (outcomes and before // limit != self._journal_bytes // limit):
                self.take_snapshot()
        return outcomes

    @property
    def _snapshot_threshold_bytes(self) -> int:
        """The journal size that triggers a snapshot."""
        return max(_MIN_SNAPSHOT_THRESHOLD_BYTES, 2 * self._saved_bytes)

    def take_snapshot(self) -> None:
        """Take a snapshot and queue it for `save`. Processes that open the journal later skip the records it covers."""
        with self.lock:
            if self._failure is not None:
                return
            self._purge_waits = False
            try:
                state = self._state.snapshot()
            except Exception as error:  # nothing is lost: the journal still has the records
                _events.exception("state_not_saved", journal=self._journal.name, reason=repr(error))
                return
            self._saved_bytes = len(state)
            with self._changed:
                self._unsaved = self.entry_id, state
                self._to_save.notify()

    def _load(self) -> None:
        entry_id, state = self._journal.load()
        # The node has reverted to an older state and is catching up, or the journal was deleted.
        if entry_id < self.entry_id:
            return
        with self.lock:
            if state is not None:
                self._state.restore(state)
            self._journal_bytes, self._saved_bytes = 0, len(state or b"")
            self._advance_to(entry_id)
        with self._changed:
            self._skipped = entry_id
        self._fail_skipped()

    def _advance_to(self, entry_id: EntryId) -> None:
        with self._changed:
            self.entry_id = entry_id
            self._changed.notify_all()

    def _fail_skipped(self) -> None:
        """Fail pending records that a loaded snapshot covers. They were applied, but their outcomes are unknown."""
        with self._changed:
            skipped = [
                name
                for name, record in self._records.items()
                if record.entry_id is not None and record.entry_id <= self._skipped
            ]
        for name in skipped:
            self._complete(
                name,
                Uncertain(
                    "the call was applied, but its result is unknown because this process caught up from a snapshot"
                ),
            )

    def catch_up(self, timeout_s: float) -> None:
        """Wait until the state includes every entry acknowledged before this call.

        Raises:
            Unavailable: The state still lagged after `timeout_s` seconds.
        """
        end_s = time.monotonic() + timeout_s
        last = self._journal.last(timeout_s)
        with self._changed:
            if not self._changed.wait_for(lambda: self._closed or self.entry_id >= last, end_s - time.monotonic()):
                raise Unavailable(
                    f"the state of {self._journal.name} did not catch up within {timeout_s:g} "
                    f"s{self._reason and f': {self._reason}'}"
                )
            self._check()

    # Background threads and shutdown.

    def run(self) -> None:
        """Start three daemon threads that send, follow and save until `close`."""
        for name, work in (("send", self.keep_sending), ("follow", self._keep_following), ("save", self.keep_saving)):
            self.threads.append(threading.Thread(target=work, name=f"{self._journal.name}-{name}", daemon=True))
            self.threads[-1].start()

    def close(self) -> None:
        """Stop. Queued records fail with `Unavailable` and sent ones with `Uncertain`. A no-op in a forked child."""
        if self._process != os.getpid():
            return
        with self._changed:
            self._closed = True
            queued = set(self._queue)
            self._queue.clear()
            names = list(self._records)
            for waiting in (self._changed, self._submitted, self._to_save):
                waiting.notify_all()
        why = self._failure or "it was closed"
        for name in names:
            never = name in queued
            self._complete(
                name, Unavailable(f"{why}; it did not happen") if never else Uncertain(f"{why}; it may have happened")
            )

    def fail(self, error: BaseException) -> None:
        """Stop because of `error`, which later calls report as the cause."""
        if not self._closed:
            self._failure = (
                error
                if isinstance(error, RaftkvError)
                else InvariantBroken(f"a record could not be applied: {error!r}")
            )
            _events.error("following_ended", journal=self._journal.name, reason=str(self._failure), exc_info=error)
            self.close()

    @property
    def following(self) -> bool:
        """Whether the follower belongs to this process and has not stopped."""
        return self._process == os.getpid() and not self._closed and self._failure is None

    @property
    def failure(self) -> BaseException | None:
        """The error that stopped the follower, if one did."""
        return self._failure

    def check(self) -> None:
        """Raise if the state must not be read.

        Raises:
            InvalidRequest: This process is a forked child of the one that follows the journal.
            Unavailable: The follower has stopped.
        """
        if self._process != os.getpid():
            raise InvalidRequest(f"{self._journal.name} was opened in the parent process; open it again after the fork")
        self._check()

    def _check(self) -> None:
        if self._closed or self._failure is not None:
            raise Unavailable(
                f"{self._journal.name} is no longer followed: {self._failure or 'it was closed'}"
            ) from self._failure

    def keep_sending(self) -> None:
        """Send queued records until `close`. Run this in a dedicated thread."""
        while True:
            with self._submitted:
                self._submitted.wait_for(lambda: self._closed or self._queue)
                if self._closed:
                    return
            self.send()

    def keep_saving(self) -> None:
        """Upload snapshots until `close`. Run this in a dedicated thread, so that uploads do not delay sending."""
        while True:
            with self._to_save:
                self._to_save.wait_for(lambda: self._closed or self._unsaved)
                if self._closed:
                    return
            self.save()

    def _keep_following(self) -> None:
        while not self._closed:
            try:
                self.follow(_FOLLOW_SECONDS)
            except (Refused, Uncertain) as error:
                with self._changed:
                    self._reason = str(error)
                    self._changed.wait_for(lambda: self._closed, _PAUSE_SECONDS)
            except Exception as error:
                self.fail(error)
