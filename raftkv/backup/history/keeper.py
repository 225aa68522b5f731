"""Connects the archive and the queries to a running node. Use it on the event loop, unless a method says otherwise.

The loop only remembers each applied entry. A worker thread writes them about once a second, so neither applying,
compaction nor catching up ever waits for the history. If the worker falls behind, entries are dropped, and are then
read from the WAL if it still has them.
"""

from __future__ import annotations

import secrets
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from raftkv.backup.full.manifest import Source
from raftkv.backup.history.archive import RESUME_MS, Archive, Origin, Update
from raftkv.backup.history.protocol import decode_request
from raftkv.backup.history.spans import Record, Span
from raftkv.codec.status import HistoryReport
from raftkv.errors import Busy, InvalidRequest, RaftkvError, Unavailable
from raftkv.kv.rows.store import Rows
from raftkv.kv.state_machine import KvMachine
from raftkv.node.replica.disk_space import HEADROOM_BYTES
from raftkv.node.replica.replica import Replica
from raftkv.raft.types import Entry
from raftkv.storage.descriptors import is_shortage
from raftkv.storage.state.directory import StateDirectory

if TYPE_CHECKING:
    from raftkv.backup.history.queries import Query

UPDATE_MS: Final = 1_000
IDLE_UPDATE_MS: Final = 5_000
MAX_QUERIES: Final = 4
QUERY_IDLE_MS: Final = 600_000
"""How long a client may pause between two pages."""

_UPDATE_BYTES: Final = 1 << 20
_PURGE_POLL_MS: Final = 50
PURGE_GRACE_MS = 10_000
"""How long a purge waits for the files that it has replaced to be deleted."""
_MAX_WAITING_BYTES: Final = 64 << 20
"""The entries that may wait for the worker. An update counts as at least `_UPDATE_BYTES`."""


@dataclass(frozen=True)
class Context:
    """What the keeper needs of its node.

    Attributes:
        owner: identifies the node's data directory and its cluster's epoch.
        update_entries: this many entries start an update at once, so that a crash loses none that were compacted.
        describe: returns the source of a backup of these rows.
        end_segment: makes the WAL continue in a new segment.
        log_stores_up_to: returns whether a file of the WAL still holds an entry up to this one.
    """

    owner: str
    keep_ms: int
    update_entries: int
    describe: Callable[[Rows], Source]
    end_segment: Callable[[], None]
    log_stores_up_to: Callable[[int], bool]
    wall_ms: Callable[[], int]
    after: Callable[[int, Callable[[], None]], None]
    background: Callable[[Callable[[], object], Callable[[object], None]], None]


@dataclass
class _Running:
    query: Query
    machine: KvMachine
    is_abandoned: Callable[[], bool]
    idle_ms: int = 0


class Keeper:
    """Keeps the history of `replica` in `archive`, and answers RAFTKV.HISTORY."""

    def __init__(self, archive: Archive, replica: Replica, state: StateDirectory, context: Context) -> None:
        self._archive = archive
        self._replica = replica
        self._state = state
        self._context = context
        self._machine = replica.machine
        self._records: list[Record] = []
        self._record_bytes = 0
        self._waiting: deque[Update | None] = deque()
        """None stands for deleting everything."""
        self._lock = threading.Lock()
        self._working = self._has_started = self._has_timer = False
        self._idle_ms = 0
        self._limited_by = ""
        self._purging: int | None = None
        """During a purge, the last entry that the WAL had at its start."""
        self._purged_machine = replica.machine
        self._purge_waited_ms = self._purged_index = 0
        self._purge_problem = ""
        self._queries: dict[bytes, _Running] = {}
        self.on_applied: Callable[[Entry], None] | None = None
        """Called after the keeper has taken an entry."""

    def start(self) -> None:
        """Begin to keep the history, or if that is turned off, delete what an earlier run kept."""
        self._has_started = True
        if not self._context.keep_ms:
            self._replica.on_applied, self._records = None, []
            self._cancel_queries("the history was turned off")
            self._waiting.clear()
            self._waiting.append(None)
            self._work()
            return
        self._replica.on_applied = self._applied
        self._update()
        if not self._has_timer:
            self._has_timer = True
            self._context.after(UPDATE_MS, self._on_timer)

    def configure(self, keep_ms: int, *, is_uploaded: bool) -> None:
        """Change how far back the history reaches, before or after `start`. `is_uploaded` is that of `Archive`."""
        is_switched = bool(keep_ms) != bool(self._context.keep_ms)
        self._context = replace(self._context, keep_ms=keep_ms)
        self._archive.keep_ms, self._archive.is_uploaded = keep_ms, is_uploaded
        if is_switched and self._has_started:
            self.start()

    def report(self) -> HistoryReport:
        """Return how far back the history reaches."""
        archive = self._archive
        report = partial(
            HistoryReport, self._context.keep_ms, purged_index=self._purged_index, purge_problem=self._purge_problem
        )
        if not (spans := archive.spans) or self._purging is not None:
            return report(limited_by=archive.limited_by, purging=self._purging is not None)
        since_ms = (spans[0].since_ms or self._now_ms()) + self._replica.machine.offsets.cluster_ms
        reach_ms = max(self._context.wall_ms() - since_ms, 0)
        return report(since_ms, spans[0].index, reach_ms, archive.size_bytes, archive.limited_by)

    # Keeping.

    def _applied(self, entry: Entry) -> None:
        machine = self._replica.machine
        if machine is not self._machine:  # the entries so far may be from another log; if not, the WAL has them
            self._machine, self._records = machine, []
        at = machine.position
        self._records.append(Record(entry.index, entry.term, entry.kind, entry.payload, at.clock_ms, at.digest))
        self._record_bytes += len(entry.payload)
        if self._record_bytes > _UPDATE_BYTES or len(self._records) >= self._context.update_entries:
            self._update()
        if self.on_applied is not None:
            self.on_applied(entry)

    def _now_ms(self) -> int:
        machine = self._replica.machine
        return max(self._context.wall_ms() - machine.offsets.cluster_ms, machine.clock_ms)

    def _update(self) -> None:
        self._queue_update()
        self._work()

    def _queue_update(self) -> None:
        replica, machine, space = self._replica, self._replica.machine, self._replica.space
        if not self._context.keep_ms:
            return
        if space.files_lost:  # the directory may be empty, and must stay so
            self._waiting.clear()
        elif replica.raft.quarantined is not None:  # the checkpoints and digests may be as wrong as the state
            self._waiting.clear()
            self._waiting.append(None)
        elif not replica.ready_to_serve:
            if not (space.store_failed and space.low):
                return
            self._waiting.append(None)  # the store needs the space to reopen, and its tables unshared to be dropped
        elif self._purging is None and sum(one.size_bytes for one in [*self._waiting] if one) < _MAX_WAITING_BYTES:
            origin = Origin(self._context.owner, machine.unique_id, self._state.generation)
            records = self._records if machine is self._machine else []
            size = max(self._record_bytes, _UPDATE_BYTES)
            self._waiting.append(Update(origin, records, machine.position, self._now_ms(), space.needed_bytes, size))
        self._records, self._record_bytes, self._idle_ms = [], 0, 0

    def _work(self) -> None:
        if self._waiting and not self._working:
            self._working = True
            self._context.background(self._drain, self._worked)

    def _worked(self, result: object) -> None:
        self._working = False
        if isinstance(result, BaseException):
            raise result
        if (reason := self._archive.limited_by) != self._limited_by:
            self._limited_by = reason
            if reason:
                self._replica.events.warning("history_shortened", reason=reason)
        self._work()

    def _drain(self) -> list[Span]:
        """Perform the waiting updates, and return the spans. It blocks, and runs in any thread."""
        with self._lock:
            while self._waiting:
                update = self._waiting.popleft()
                try:
                    self._archive.clear() if update is None else self._archive.update(update)
                except (OSError, RaftkvError, ValueError) as error:
                    if update is not None and (isinstance(error, Busy) or is_shortage(error)):
                        continue  # the next update reads these entries from the WAL
                    self._replica.events.error("history_failed", reason=str(error))
                    self._give_up(update)
            return self._archive.snapshot()

    def _give_up(self, update: Update | None) -> None:
        try:
            self._archive.clear(0 if update is None else update.now_ms + RESUME_MS)
        except OSError as error:
            self._replica.events.error("history_failed", reason=str(error))

    def _on_timer(self) -> None:
        replica = self._replica
        self._idle_ms += UPDATE_MS
        short = bool(self._archive.spans) and replica.space.spare_bytes < HEADROOM_BYTES
        if self._records or short or self._idle_ms >= IDLE_UPDATE_MS or replica.machine is not self._machine:
            self._update()
            self._machine = replica.machine if replica.ready_to_serve else self._machine
        for name, running in list(self._queries.items()):
            running.idle_ms += UPDATE_MS
            if not (replica.ready_to_serve and replica.is_live(running.machine)) or replica.space.disk_is_full:
                running.query.cancel("this node replaced its state or ran out of space; ask another node")
            if running.is_abandoned() or running.idle_ms > (IDLE_UPDATE_MS if running.query.ended else QUERY_IDLE_MS):
                running.query.cancel("the query was abandoned")
                if not running.query.thread.is_alive():
                    del self._queries[name]
        self._context.after(UPDATE_MS, self._on_timer)

    # Requests.

    def begin(self, data: bytes, database: int, is_abandoned: Callable[[], bool]) -> bytes:
        """Start the query in `data`, and return its id.

        Raises:
            InvalidRequest: the request is invalid, or the history is turned off.
            Unavailable, Busy: the node cannot answer now.
        """
        from raftkv.backup.history.queries import Present, Query

        request, replica = decode_request(data), self._replica
        if not self._context.keep_ms:
            raise InvalidRequest("this node keeps no history, because history_ms is 0")
        if not replica.ready_to_serve or not replica.applied_index:
            raise Unavailable("this node has no state yet, or is rebuilding it; ask another node")
        if sum(not (one.query.ended or one.is_abandoned()) for one in self._queries.values()) >= MAX_QUERIES:
            raise Busy(f"{MAX_QUERIES} history queries are running on this node, which is the limit; try again later")
        self._queue_update()
        view, name = self._state.store.view(), secrets.token_hex(8)
        offset_ms, index = replica.machine.offsets.cluster_ms, replica.applied_index
        present = Present(
            view, self._context.describe(view), self._now_ms(), offset_ms, database, replica.space.quota_bytes
        )
        query = Query(request, present, lambda: self.spans(index), self._archive.path / f"work-{name}", replica.events)
        self._queries[name.encode()] = _Running(query, replica.machine, is_abandoned)
        query.thread.start()
        return name.encode()

    def flush(self) -> None:
        """Have the next call of `spans` include all that is applied."""
        self._queue_update()

    def spans(self, index: int) -> list[Span]:
        """Return the spans, which must reach `index`. It blocks, and runs in any thread."""
        if not (spans := self._drain()):
            cause = ", because its disk is nearly full" if self._archive.limited_by == "disk" else ""
            raise InvalidRequest(f"this node has no history at present{cause}")
        if spans[-1].last < index:
            raise Unavailable("its history lags behind its state; try again")
        return spans

    def page(self, name: bytes, number: int, is_abandoned: Callable[[], bool]) -> bytes:
        """Return a page of the query `name`. Raises `InvalidRequest` if there is none."""
        if (running := self._queries.get(name)) is None:
            raise InvalidRequest("this node has no such history query; begin it again")
        running.idle_ms, running.is_abandoned = 0, is_abandoned
        return running.query.page(number)

    def purge(self) -> int:
        """Begin to remove deleted data from the history, the WAL and the store. Return the applied index."""
        replica, was_purging = self._replica, self._purging is not None
        if not replica.ready_to_serve:
            raise Unavailable("this node is rebuilding its state")
        if replica.space.files_lost:
            raise Unavailable(replica.space.files_lost)
        self._cancel_queries("the history was purged")
        self._purging, self._purged_machine = replica.raft.log.last, replica.machine
        self._purge_waited_ms, self._purged_index, self._purge_problem = 0, 0, ""
        self._waiting.clear()
        self._waiting.append(None)
        self._work()
        self._context.end_segment()
        self._state.store.erase_deleted()
        if not was_purging:
            self._continue_purge()
        return replica.applied_index

    def _continue_purge(self) -> None:
        """Begin a new history once the old files are gone. An earlier checkpoint would keep them."""
        replica, store = self._replica, self._state.store
        last = min(self._purging or 0, replica.raft.log.last)
        replica.discard_log(last)
        if self._working or replica.raft.log.begin.index < last or store.erasing:
            self._context.after(_PURGE_POLL_MS, self._continue_purge)
            return
        problem = self._find_purge_problem(last)
        if problem and self._purge_waited_ms < PURGE_GRACE_MS:
            self._purge_waited_ms += _PURGE_POLL_MS
            self._context.after(_PURGE_POLL_MS, self._continue_purge)
            return
        self._purging, self._purge_problem = None, problem
        if problem:
            replica.events.error("history_purge_failed", reason=problem)
        else:
            self._purged_index = last
            replica.events.info("history_purged", index=last)
        if self._context.keep_ms:
            self._update()

    def _find_purge_problem(self, last: int) -> str:
        """Return why a file may still hold data that was deleted up to the entry `last`, or ""."""
        if not self._replica.is_live(self._purged_machine):
            return "the node has replaced its state meanwhile"
        if self._context.log_stores_up_to(last):
            return "the log still holds old entries; free some space, and write once"
        try:
            if self._archive.path.exists():
                return f"{self._archive.path} could not be deleted"
            return self._state.store.erase_problem()
        except OSError as error:
            return str(error)

    def _cancel_queries(self, reason: str) -> None:
        for running in self._queries.values():
            running.query.cancel(reason)

    def close(self, *, failed: bool) -> None:
        """End the queries and write the last entries, once the node has halted. It blocks, and runs off the loop."""
        self._cancel_queries("the node is stopping")
        for running in self._queries.values():
            running.query.thread.join()
        if self._records and not failed:
            self._queue_update()
            self._drain()
