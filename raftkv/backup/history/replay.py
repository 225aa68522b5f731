"""Rebuilds the state of a moment, and lists the writes since one, by applying entries to a copy of a checkpoint.

Every state is checked against the digest that the node had after the same entry, which the cluster compares between
its nodes. A moment inside an entry is reached by deferring the entry's remaining commands, from a checked state.
"""

import math
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from datetime import UTC
from functools import partial
from itertools import count
from pathlib import Path
from typing import NamedTuple

import msgspec

from raftkv.backup.full.unpack import LoadingStore
from raftkv.backup.history.later import LaterWrites
from raftkv.backup.history.moments import shown, unix_time_advice
from raftkv.backup.history.names import name_of
from raftkv.backup.history.protocol import Gap, ListWrites, Moment, Place, Selection, Time, Write
from raftkv.backup.history.selection import DIRECTORIES, FILE_JOURNAL, FILE_MARKERS, Matcher, file_location, file_name
from raftkv.backup.history.spans import Record, Span
from raftkv.errors import Corrupt, InvalidRequest
from raftkv.kv.command import Command, Kind
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.databases import SwapDatabases
from raftkv.kv.commands.generic import Clear
from raftkv.kv.commands.hashes import DeleteFields, SetFields
from raftkv.kv.commands.in_database import unwrapped
from raftkv.kv.commands.scripting import Eval
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.rows.store import Rows, Store
from raftkv.kv.shards.state import ShardState
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.state_machine import KvMachine
from raftkv.raft.types import EntryKind


class Past(NamedTuple):
    """A rebuilt state. `clock_ms` is the log's clock at the moment, which may be later than its last entry."""

    store: Store
    place: Place
    clock_ms: int


class Undone(NamedTuple):
    """The state `after` a write that is to be undone, and the `later` writes."""

    after: Keyspace
    later: LaterWrites


class _Stopper:
    """The observer of one entry. It counts the commands, and defers those after the first `limit`."""

    def __init__(self, limit: int | None = None) -> None:
        self.messages: list[tuple[bytes, bytes]] = []
        self.commands = 0
        self._limit = limit

    def admits_command(self) -> bool:
        self.commands += 1
        return self._limit is None or self.commands <= self._limit

    def applied(self, changes: Changes, command: Command, reply: Reply) -> None:
        pass

    def consumer_created(self, changes: Changes, key: bytes) -> None:
        pass


class _Follower(_Stopper):
    """The observer of one entry that passes the commands after the first `skipped` to `note`."""

    def __init__(self, note: Callable[[Changes, Command], None], skipped: float = 0) -> None:
        super().__init__()
        self._note = note
        self._skipped = skipped

    def applied(self, changes: Changes, command: Command, reply: Reply) -> None:
        if self.commands > self._skipped and _is_single_write(unwrapped(command), reply):
            self._note(changes, command)


def _is_single_write(command: Command, reply: Reply) -> bool:
    """The commands inside a transaction or script are observed by themselves."""
    return command.kind is Kind.WRITE and not isinstance(command, Transaction | Eval) and not isinstance(reply, Failure)


def _changed_files(command: Command) -> list[bytes]:
    """Return the paths whose directory entries `command` writes."""
    if not isinstance(command, SetFields | DeleteFields) or not command.key.startswith(DIRECTORIES):
        return []
    return [file_location(command.key, name) for name in command.fields[:: 2 if isinstance(command, SetFields) else 1]]


class _Lister(_Stopper):
    """The observer of one entry that collects the writes that took effect on selected keys.

    `commits` has, by database, where the file system's running commit of several writes began. Its files are listed
    with that position, because no moment inside it can be put back.
    """

    def __init__(self, request: ListWrites, matcher: Matcher, offset_ms: int, commits: dict[int, Place]) -> None:
        super().__init__()
        self._commits = commits
        self.writes: list[Write] = []
        self._request = request
        self._matcher = matcher
        self._offset_ms = offset_ms

    def applied(self, changes: Changes, command: Command, reply: Reply) -> None:
        database, command = getattr(command, "database", 0), unwrapped(command)
        if not _is_single_write(command, reply):
            return
        keys, covers, place = [], self._matcher.covers, Place(changes.index, self.commands)
        if isinstance(command, Clear):
            for flushed in [database] if command.selected_only else [*self._commits]:
                self._commits.pop(flushed, None)
            wanted = covers(database) or not command.selected_only
        elif isinstance(command, SwapDatabases):
            wanted = covers(command.first) or covers(command.second)
        else:
            written = [(its, key) for its, key, before, now in changes.written_values() if before or now]
            keys = [*dict.fromkeys(key for _, key in written)]
            wanted = any(covers(its, key) or covers(its, file_name(key)) for its, key in written)
            if FILE_JOURNAL in keys:
                self._commits.setdefault(database, place)
                if any(key == FILE_JOURNAL and not now for _, key, _, now in changes.written_values()):
                    del self._commits[database]
            if written and not wanted:
                keys = [
                    FILE_MARKERS + one for one in _changed_files(command) if self._matcher.covers_file(database, one)
                ]
                wanted, place = bool(keys), self._commits.get(database, place)
            if not written and self._request.selection == Selection():
                wanted = not (isinstance(command, Blocking) or hasattr(command, "key") or hasattr(command, "keys"))
        if wanted:
            # Only commands on keys show their arguments, so never those that hold the hash of a password.
            arguments = msgspec.structs.asdict(command) if keys and self._request.values else None
            time_ms = changes.clock_ms + self._offset_ms
            self.writes.append(Write(place, time_ms, name_of(command), database, keys, arguments))
            changes.on_rollback(self._undo)

    def _undo(self) -> None:
        self.writes.pop()


class Replayer:
    """Replays the `spans` of one node in the scratch directory `work`. It blocks.

    Args:
        now_ms: the present on the log's clock.
        offset_ms: the wall clock minus the log's clock.
        progress: called after each entry, with the entries replayed and their total. It may raise to end the replay.
        shards: the group's present slot map, if the cluster is sharded.

    The methods raise `InvalidRequest` for a moment outside the history, and `StorageError` or `OSError` for damage.
    """

    def __init__(
        self,
        spans: Sequence[Span],
        work: Path,
        now_ms: int,
        offset_ms: int,
        progress: Callable[[int, int], None],
        shards: ShardState | None = None,
    ) -> None:
        self.slots = None if shards is None else shards.slots
        self._split = None if shards is None else shards.split_of(shards.group)
        self._spans = spans
        self._work = work
        self._now_ms = now_ms
        self._offset_ms = offset_ms
        self._progress = progress

    @contextmanager
    def state_at(self, moment: Moment) -> Iterator[Past]:
        """Rebuild the state of `moment`."""
        span, place, clock_ms = self._locate(moment)
        whole = place.index - (place.commands is not None)
        checked = next((one.index for one in span.records() if one.index >= whole and one.digest), None)
        if whole > span.index and checked != whole:  # the entry has no digest of its own, so check a later one first
            if checked is None:
                raise Corrupt(f"no digest is known by which entry {whole} could be checked")
            with self.state_at(Place(checked)):
                pass
        with self._copy(span) as store:
            machine = KvMachine(store)
            for record in span.records():
                if record.index > place.index:
                    break
                apply_up_to(machine, record, place)
                self._progress(record.index - span.index, place.index - span.index)
            yield Past(store, place, max(clock_ms, machine.clock_ms))

    @contextmanager
    def around(self, place: Place, selection: Selection, present: int) -> Iterator[tuple[Past, Undone]]:
        """Rebuild the states before and after the write at `place`, and follow the log up to the entry `present`."""
        self._locate(place.before())
        with self.state_at(Place(place.index - 1)) as base, ExitStack() as stack:
            records = self._records(place.index, max(present, place.index))
            record, states = next(records), []
            for name, limit in ("before", place.before().commands), ("after", place.commands):
                base.store.checkpoint((self._work / name).absolute())
                store = stack.enter_context(closing(LoadingStore(self._work / name)))
                machine = KvMachine(store)
                machine.make_observer = partial(_Stopper, limit)
                _apply(machine, msgspec.structs.replace(record, digest=b""))
                states.append(Past(store, place.before(), machine.clock_ms))
            before, after = (self.keys_of(state.store, state.clock_ms) for state in states)
            machine, numbers = KvMachine(base.store), count()

            def copy_state() -> Keyspace:
                base.store.checkpoint(path := (self._work / f"expiry-{next(numbers)}").absolute())
                return self.keys_of(stack.enter_context(closing(LoadingStore(path))), machine.clock_ms)

            later = LaterWrites(Matcher(selection), before, after, place.index, copy_state)
            machine.make_observer = partial(_Follower, later.note, place.commands or math.inf)
            _apply(machine, record)
            machine.make_observer = partial(_Follower, later.note)
            for record in records:
                later.advance(record.clock_ms)
                _apply(machine, record)
                self._progress(record.index - place.index, present - place.index)
            later.advance(self._now_ms)
            yield states[0], Undone(after, later)

    def keys_of(self, rows: Rows, clock_ms: int) -> Keyspace:
        """Return the keys in `rows` at `clock_ms`, with database 0 selected."""
        keys = Keyspace(rows, clock_ms)
        keys.offset_ms = self._offset_ms
        keys.select(0)
        return keys

    def _records(self, first: int, last: int) -> Iterator[Record]:
        for span in self._spans:
            for record in span.records() if span.index < first <= span.last else ():
                if record.index == first <= last:
                    yield record
                    first += 1
        if first <= last:
            raise InvalidRequest(
                f"this node does not know what was written at position {first}; use --before with --key"
            )

    def writes(self, request: ListWrites) -> Iterator[Write | Gap]:
        """Yield the writes that `request` asks for, oldest first."""
        since, matcher, listers = request.since, Matcher(request.selection, self.slots), list[_Lister]()
        self._check_not_future(since)
        after_ms = self._clock_of(since) if isinstance(since, Time) else -1
        after = 0, 0
        if isinstance(since, Place):
            after = since.index, (1 << 62 if since.commands is None else since.commands)

        commits: dict[int, Place] = {}

        def make_lister() -> _Lister:
            listers[:] = [_Lister(request, matcher, self._offset_ms, commits)]  # an entry may be started twice
            return listers[0]

        done, known = 0, 0
        total = sum(span.last - span.index for span in self._spans)
        for span in self._spans:
            if known < span.index and span.index > after[0] and span.clock_ms > after_ms:
                yield Gap(Place(span.index), span.clock_ms + self._offset_ms)
            known = span.last
            if span.last < after[0] or span.last_ms <= after_ms or span.last == span.index:
                total -= span.last - span.index
                continue
            with self._copy(span) as store:
                machine = KvMachine(store)
                for record in span.records():
                    if record.index >= after[0] and record.clock_ms > after_ms:
                        machine.make_observer = make_lister
                    _apply(machine, record)
                    for write in listers.pop().writes if listers else ():
                        if (record.index, write.place.commands or 0) > after:
                            yield write
                    self._progress(done := done + 1, total)

    def _clock_of(self, time: Time) -> int:
        return self._now_ms - time.ms if time.ago else time.ms - self._offset_ms

    def _check_not_future(self, moment: Moment) -> None:
        if isinstance(moment, Place) and moment.index > (last := self._spans[-1].last):
            raise InvalidRequest(
                f"position {moment} is in the future; the last entry is {last}{unix_time_advice(moment)}"
            )
        if isinstance(moment, Time) and self._clock_of(moment) > self._now_ms + 1_000:
            raise InvalidRequest(f"that time is in the future; it is {shown(self._now_ms + self._offset_ms, UTC)} here")

    def _locate(self, moment: Moment) -> tuple[Span, Place, int]:
        """Return the span to replay, the place of `moment`, and for a time, the log's clock."""
        self._check_not_future(moment)
        if isinstance(moment, Place):
            base = moment.index - (moment.commands is not None)
            found = [span for span in self._spans if span.index <= base and moment.index <= span.last]
            if not found:
                outside = self._outside(f"position {moment}", [span for span in self._spans if span.index > base])
                raise InvalidRequest(f"{outside}{unix_time_advice(moment)}")
            return found[-1], moment, 0
        clock_ms = self._clock_of(moment)
        name = "that time" if moment.ago else shown(min(moment.ms, 1 << 47), UTC)
        span = next((span for span in reversed(self._spans) if (span.since_ms or self._now_ms) <= clock_ms), None)
        later = [each for each in self._spans if span is None or each.index > span.index]
        if span is None or (later and span.last < later[0].index and clock_ms >= span.last_ms):
            raise self._outside(name, later)
        index = max((one.index for one in span.records() if one.clock_ms <= clock_ms), default=span.index)
        return span, Place(index), clock_ms

    def _outside(self, name: str, later: Sequence[Span]) -> InvalidRequest:
        """Return the error for the moment `name`, which comes before the spans `later`."""
        span, is_gap = later[0], later[0] is not self._spans[0]
        time = shown((span.since_ms or self._now_ms) + self._offset_ms, UTC)
        advice = ""
        if (split := self._split) is not None and not is_gap:
            advice = (
                f". Group {split.child} opened at {shown(split.clock_ms + self._offset_ms, UTC)}; for an earlier "
                f"moment, use `raftkv backup create --at` on its parent, the group {split.parent}"
            )
        return InvalidRequest(
            f"{name} is outside this node's history; the earliest moment{' after that gap' * is_gap} is {time} "
            f"(position {span.index}){advice}"
        )

    @contextmanager
    def _copy(self, span: Span) -> Iterator[Store]:
        try:
            span.copy_state(self._work)
            with closing(LoadingStore(self._work)) as store:
                yield store
        finally:
            shutil.rmtree(self._work, ignore_errors=True)


def apply_up_to(machine: KvMachine, record: Record, place: Place) -> None:
    """Apply `record`, or its first commands if `place` is inside it. Raises `Corrupt` if the digest is wrong."""
    if record.index == place.index and place.commands is not None:
        machine.make_observer = lambda: _Stopper(place.commands)
        record = msgspec.structs.replace(record, digest=b"")
    _apply(machine, record)


def _apply(machine: KvMachine, record: Record) -> None:
    if record.kind == EntryKind.BATCH:
        machine.apply(record.index, record.term, record.payload)
    else:
        machine.apply_empty(
            record.index, record.term, record.payload if record.kind == EntryKind.CONFIGURATION else None
        )
    if record.digest and machine.digest != record.digest:
        raise Corrupt(f"replaying entry {record.index} does not give the digest that the cluster had")
