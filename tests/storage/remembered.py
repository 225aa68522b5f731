"""A plain model of everything that a data directory remembers about the log, and the operations on both.

`Remembered` is the specification. Each public method of `LogOperations` and `StateOperations` is one operation: it says
what changes, and all else must stay. A directory begins with no field at its default, so a field that an operation
forgets to carry over shows as a difference.
"""

from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache
from random import Random
from types import SimpleNamespace

import msgspec

from raftkv.codec.wal_record import RECORD_HEADER_BYTES
from raftkv.errors import LogCorrupt
from raftkv.node.repair.startup import stored_state
from raftkv.raft.membership import decode_configuration, encode_configuration
from raftkv.raft.types import Configuration, Entry, EntryId, EntryKind, HardState, Member, SnapshotMeta
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.storage.identity import IDENTITY_PATHS, Identity, create_identity, load_identity, replace_identity
from raftkv.storage.state.directory import DROPPED
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.storage.wal.hard_state import HARD_STATE_PATH, SLOT_BYTES
from raftkv.storage.wal.replay import replace_log
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings
from raftkv.storage.wal.writer import WalWriter
from tests.storage.state import directories
from tests.storage.wal.log_model import entry, observed

SETTINGS = WalSettings(segment_bytes=8192, group=5)
MEMBERS = tuple(Member(f"n{number}", number, f"h:{number}") for number in range(1, 6))
CONFIGURATION = Configuration(
    MEMBERS, ("n1", "n2"), ("n1", "n3"), ("n4", "n5"), True, ("n5",), ("n3",), True, promise_ticks=7, begun_ms=9
)
MANY_LOST = 30
"""A lost batch of this many entries leaves a mark that reaches further than any later one."""
IDENTITY = Identity(b"i" * 16, "test", "n1", 1, 5, MEMBERS, 1, True, True, 3, b"r" * 16, True)
_NO_VOTE, _NO_SNAPSHOT = HardState(), SnapshotMeta()


@dataclass(frozen=True)
class Remembered:
    hard_state: HardState = _NO_VOTE
    snapshot: SnapshotMeta = _NO_SNAPSHOT
    entries: tuple = ()
    committed: int = 0
    uncertain_through: int | None = None
    identity: Identity | None = None
    installed: SnapshotMeta | None = None
    quarantined: str | None = None
    discardable_index: int = 0

    @property
    def last(self):
        return self.entries[-1].id if self.entries else EntryId(self.snapshot.index, self.snapshot.term)

    def with_entries(self, entries, committed):
        kept = self.entries[: entries[0].index - self.snapshot.index - 1]
        return replace(self, entries=(*kept, *entries), committed=max(self.committed, committed))

    def compacted(self, meta):
        kept = tuple(one for one in self.entries if one.index > meta.index)
        return replace(self, snapshot=meta, entries=kept, committed=max(self.committed, meta.index))

    def reset(self, meta):
        return replace(self, snapshot=meta, entries=(), committed=meta.index)

    def uncertain(self, index):
        return replace(self, uncertain_through=max(self.uncertain_through or 0, index))


ATOMIC_PARTS = (
    ("hard_state",),
    ("snapshot", "entries", "committed", "uncertain_through"),
    ("identity",),
    ("installed", "quarantined", "discardable_index"),
)
"""The fields that change together, even in a crash."""


def position(index, term):
    """Each position has its own configuration, so that a stale one shows."""
    return SnapshotMeta(index, term, msgspec.structs.replace(CONFIGURATION, begun_ms=index))


def _machine(applied):
    stored = SimpleNamespace(configuration=encode_configuration(applied.configuration))
    return SimpleNamespace(applied_index=applied.index, applied_term=applied.term, position=stored, shards=None)


class Directory:
    """A data directory, and its `model`. While an operation runs, `next` is the model after its present step."""

    def __init__(self, disk, model):
        self.disk, self.model, self.next = disk, model, model
        self.wal = self.state = None
        self.intact = {}
        """By index: the entries whose records were corrupted."""

    def copy(self):
        """Return what a kill would leave, unopened."""
        copy = Directory(self.disk.image(), self.model)
        copy.next, copy.intact = self.next, self.intact
        return copy

    def open(self):
        self.wal, self.state = Wal.open(self.disk, SETTINGS), directories.model(self.disk)
        return self

    def close(self):
        self.wal.close()
        self.state.close()

    def open_after(self, survival):
        """Start after a crash. An interrupted repair has left the entries corrupt, so they are supplied."""
        self.disk.crash(survival)
        try:
            return self.open()
        except LogCorrupt:
            assert self.next != self.model or self.intact, "the log is corrupt, although nothing has damaged it"
            log = CorruptLog.open(self.disk, SETTINGS)
            log.repair({one: self.intact[one.index] for one in log.needed})
            log.close()
            return self.open()

    @contextmanager
    def becoming(self, model):
        self.next = model
        yield
        self.model = model

    def observe(self):
        """Return what the open directory remembers, and check that the Raft core would be told the same."""
        wal, state, identity = self.wal, self.state, load_identity(self.disk)
        log, now = observed(wal), wal.recovered_now()
        assert (wal.hard_state, wal.begin, wal.uncertain_through) == (log.hard_state, log.begin, now.uncertain_through)
        configurations = [one for one in log.entries if one.kind is EntryKind.CONFIGURATION]
        assert list(now.configurations) == [(one.index, decode_configuration(one.payload)) for one in configurations]
        committed = max(log.commit, log.begin.index)
        marks = now.uncertain_through, identity, state.installed, state.quarantined
        discardable = state.discardable_index
        return Remembered(log.hard_state, log.begin, tuple(log.entries), committed, *marks, discardable)

    def check(self):
        """After an interrupted step, each part may be the one from before it or from after it."""
        found, before, after = self.observe(), self.model, self.next
        for part in ATOMIC_PARTS:
            has, *allowed = ({name: getattr(one, name) for name in part} for one in (found, before, after))
            assert has in allowed, "the log has forgotten: " + "; ".join(
                f"{name} is {value} instead of {allowed[1][name]}"
                for name, value in has.items()
                if value != allowed[1][name]
            )
        self.model = self.next = found

    def check_start(self):
        """Check a directory that has just been opened, up to what the Raft core gets."""
        self.check()
        model, log = self.model, self.wal.recovered
        assert log == self.wal.recovered_now()
        core = stored_state(model.identity, self.wal, _machine(model.snapshot), model.quarantined)
        told = core.hard_state, core.snapshot, core.tail, core.last, core.committed, core.suspect, core.quarantined
        assert told == (
            *(model.hard_state, model.snapshot, model.entries, model.last),
            *(model.committed, model.uncertain_through, model.quarantined),
        ), "the core is not told what the log remembers"
        assert (core.term_runs, core.configurations) == (log.term_runs, log.configurations)


class _Operations:
    def __init__(self, directory):
        self._directory, self._disk, self._becoming = directory, directory.disk, directory.becoming

    @property
    def _model(self):
        return self._directory.model

    @property
    def _wal(self):
        return self._directory.wal

    def _start(self, survival=Survival.LOST):
        self._disk.crash(survival)
        self._directory.open()

    def restart(self):
        self._directory.close()
        self._start()

    def lose_power(self):
        self._start()

    def kill(self):
        self._start(Survival.CLEAN)


class LogOperations(_Operations):
    def _write(self, entries, committed=0, hard_state=None):
        model = replace(self._model, hard_state=hard_state or self._model.hard_state)
        with self._becoming(model.with_entries(entries, committed)):
            self._wal.write([LogWrite(0, hard_state, None, entries, committed)])
        return entries

    def _following(self, count, size=40):
        first, term = self._model.last.index + 1, self._model.hard_state.term
        return tuple(entry(index, term, size) for index in range(first, first + count))

    def _next_term(self):
        return HardState(self._model.hard_state.term + 1, f"n{self._model.hard_state.term % 3 + 1}")

    def _ahead(self):
        """Return a committed position that the log does not contain."""
        return position(self._model.last.index + 2, self._model.hard_state.term)

    def _committed(self):
        """Return the position of the last committed entry."""
        model = self._model
        ids = [one.id for one in model.entries if one.index == model.committed]
        return position(ids[0].index, ids[0].term) if ids else model.snapshot

    @contextmanager
    def _full_disk(self):
        self._disk.capacity_bytes = sum(map(len, self._disk.files().values()))
        try:
            yield
        finally:
            self._disk.capacity_bytes = None

    # Writes.

    def append(self):
        first, second = self._following(2)
        payload = encode_configuration(position(first.index, 0).configuration)
        self._write(
            (Entry(first.index, first.term, EntryKind.CONFIGURATION, payload), second), self._model.committed + 1
        )

    def fill_segment(self):
        """The batch needs a segment of its own, or the spare one."""
        self._write(self._following(1, min(max(self._wal.room_bytes, 1), 3800)))

    def append_more_than_a_segment(self):
        self._write(self._following(1, 5000))

    def overwrite(self):
        """Replace all uncommitted entries with one, together with a vote."""
        state = self._next_term()
        self._write((entry(self._model.committed + 1, state.term),), hard_state=state)

    def vote(self):
        """A new term, and then a vote in it."""
        voted = self._next_term()
        for state in HardState(voted.term), voted:
            with self._becoming(replace(self._model, hard_state=state)):
                self._wal.write([LogWrite(0, state)])

    def install_snapshot(self):
        """One batch has a vote, an entry that the snapshot discards, the snapshot, and an entry after it."""
        state, meta = self._next_term(), self._ahead()
        after = (entry(meta.index + 1, state.term),)
        with self._becoming(replace(self._model, hard_state=state).reset(meta).with_entries(after, 0)):
            self._wal.write([LogWrite(0, state, None, self._following(1)), LogWrite(1, None, meta, after)])

    def install_contained_snapshot(self):
        self._wal.write([LogWrite(0, None, self._committed())])

    def seal(self):
        """The seal records that the first of two new entries is committed."""
        applied = self._write(self._following(2))[0]
        self._wal.last_applied = lambda: applied.id
        with self._becoming(replace(self._model, committed=applied.index)):
            self._wal.seal()
        self._wal.last_applied = lambda: EntryId(0, 0)

    def clear_uncertain_tail(self):
        with self._becoming(replace(self._model, uncertain_through=None)):
            self._wal.clear_uncertain_tail()

    # Segments.

    def end_segment(self):
        self._wal.end_segment()

    def reserve(self):
        self._wal.reserve()

    def compact(self):
        with self._becoming(self._model.compacted(meta := self._committed())):
            self._wal.compact(meta)

    def compact_everything(self):
        self._write(self._following(1), self._model.last.index + 1)
        self.end_segment()
        self.compact()

    def compact_on_a_full_disk(self):
        self.reserve()
        with self._full_disk():
            self.compact()

    def use_the_writer(self):
        """The writer's thread does each kind of its work, and closes the log."""
        entries, meta, state = self._following(1), self._committed(), self._next_term()
        model = replace(self._model, hard_state=state).with_entries(entries, 0).compacted(meta)
        self._in_writer(model, ("submit", LogWrite(1, state, None, entries)), ("end_segment",), ("compact", meta))

    def clear_uncertain_tail_in_the_writer(self):
        self._in_writer(replace(self._model, uncertain_through=None), ("clear_uncertain_tail",))

    def _in_writer(self, model, *calls):
        errors = []
        with self._becoming(model):
            writer = WalWriter(self._wal, lambda number: None, errors.append)
            for name, *arguments in calls:
                getattr(writer, name)(*arguments)
            writer.close()
        assert not errors
        self._start()

    # Starts that change the log.

    def start_on_a_full_disk(self):
        with self._full_disk():
            self._start()

    def start_behind_the_state(self):
        self._start()
        with self._becoming(self._model.reset(meta := self._ahead())):
            core = stored_state(self._model.identity, self._wal, _machine(meta), None)
        assert (core.hard_state, core.suspect) == (self._model.hard_state, self._model.uncertain_through)

    def start_with_a_bad_first_copy(self):
        self._disk.flip(HARD_STATE_PATH, 20)
        self._disk.flip(IDENTITY_PATHS[0], 20)
        self._start()
        load_identity(self._disk)

    def start_with_a_bad_second_copy(self):
        self._disk.flip(HARD_STATE_PATH, SLOT_BYTES + 20)
        self._disk.delete(IDENTITY_PATHS[1])
        self._start()
        load_identity(self._disk)

    def start_with_a_torn_batch(self):
        before = self._model
        path, offset = self._place_of(self._write(self._following(1, 1500))[0])
        self._disk.overwrite(path, offset + -offset % 512, bytes(512))
        self._directory.model = self._directory.next = before
        self._start()

    def start_with_a_bad_last_batch(self):
        self._damage_last_batch()
        self._start()

    def _damage_last_batch(self, count=2):
        before, lost = self._model, self._write(self._following(count))
        self._disk.flip(*self._place_of(lost[0]))
        self._directory.model = self._directory.next = before.uncertain(lost[-1].index)

    def _place_of(self, wanted):
        """Return where the payload of the newest entry is."""
        with self._wal._pinned(wanted.index, wanted.index) as ((found, file),):
            return file.path, found.offsets[0] + RECORD_HEADER_BYTES

    def fork(self):
        """A split gives the node another log and identity. Nothing of the former log is uncertain in that one."""
        meta, former = self._ahead(), self._model.identity
        self._directory.close()
        with self._becoming(replace(self._model.reset(meta), uncertain_through=None)):
            replace_log(self._disk, SETTINGS, meta)
        with self._becoming(replace(self._model, identity=msgspec.structs.replace(former, epoch=former.epoch + 1))):
            replace_identity(self._disk, self._directory.next.identity)
        self._start()

    # Repairs.

    @contextmanager
    def _corrupt_log(self, *, has_bad_tail=False):
        """Append two batches, and corrupt the first. Yield the log, the model from before them, and the corrupt entry."""
        before, (corrupt,) = self._model, self._write(self._following(1))
        self._write(self._following(1))
        place = self._place_of(corrupt)
        if has_bad_tail:
            self._damage_last_batch()
        self._disk.flip(*place)
        self._directory.intact = {corrupt.index: corrupt}
        self._disk.crash(Survival.LOST)
        log = CorruptLog.open(self._disk, SETTINGS)
        assert (log.term, log.begin) == (before.hard_state.term, before.snapshot)
        yield log, before, corrupt
        log.close()
        self._start()
        self._directory.intact = {}

    def repair(self):
        with self._corrupt_log() as (log, _, corrupt):
            assert log.repair(dict.fromkeys(log.needed, corrupt)) == []

    def compact_corruption(self):
        with self._corrupt_log() as (log, _, corrupt):
            meta = position(corrupt.index, corrupt.term)
            with self._becoming(self._model.compacted(meta)):
                log.compact_to(meta)

    def truncate_at_corruption(self):
        self._truncate(has_bad_tail=False)

    def truncate_at_corruption_before_a_bad_tail(self):
        self._truncate(has_bad_tail=True)

    def _truncate(self, *, has_bad_tail):
        with self._corrupt_log(has_bad_tail=has_bad_tail) as (log, before, _):
            former_end = max(self._model.last.index, self._model.uncertain_through or 0)
            with self._becoming(before.uncertain(former_end)):
                log.truncate_at_corruption()

    def reset_corrupt_log(self):
        self._reset(has_bad_tail=False)

    def reset_corrupt_log_with_a_bad_tail(self):
        self._reset(has_bad_tail=True)

    def _reset(self, *, has_bad_tail):
        with self._corrupt_log(has_bad_tail=has_bad_tail) as (log, _, _):
            meta = self._ahead()
            with self._becoming(self._model.reset(meta)):
                log.reset_to(meta)


@cache
def _offer(index):
    return directories.leader(index)


class StateOperations(_Operations):
    """The operations on the state that keep or change its snapshot position and its quarantine."""

    @property
    def _state(self):
        return self._directory.state

    def _is_dropped(self):
        return self._model.quarantined == DROPPED

    def quarantine(self):
        reason = self._model.quarantined if self._is_dropped() else f"{self._model.quarantined or ''} wrong"
        with self._becoming(replace(self._model, quarantined=reason)):
            self._state.quarantine(self._state.generation, reason)

    def quarantine_a_former_generation(self):
        self._state.quarantine("gen-00000000", "late")

    def stage(self):
        offer = _offer(3)
        directories.transfer(offer, self._state.stage(offer.name, offer.meta, offer.files), most=1)

    def install(self):
        offer = _offer(10 + int(self._state.generation[4:]))
        with self._becoming(replace(self._model, installed=offer.meta, quarantined=None, discardable_index=0)):
            directories.receive(self._state, offer)
            self._state.discardable_index = 0  # it speaks of the last start

    def drop(self):
        if not self._is_dropped():
            with self._becoming(replace(self._model, installed=None, quarantined=DROPPED, discardable_index=4)):
                self._state.drop(4)
            self._start()

    def checkpoint(self):
        self._state.checkpoint().discard()

    def flush_and_reopen(self):
        self._state.flush()
        self._state.reopen()


def names_of(kind):
    return [name for name in dir(kind) if not name.startswith("_")]


@cache
def _prepared(lost):
    disk = SimDisk(Random(0))
    directory = Directory(disk, Remembered()).open()
    with directory.becoming(Remembered(identity=IDENTITY)):
        create_identity(disk, IDENTITY)
    log, state = LogOperations(directory), StateOperations(directory)
    for step in log.vote, log.install_snapshot, log.append, log.overwrite, log.append, state.install:
        step()
    if lost:
        state.quarantine()
        log._damage_last_batch(lost)
        log.lose_power()
    log.append()
    log.restart()
    return directory


def new_directory(lost=MANY_LOST):
    """Return an open directory with two terms of entries. Unless it has never `lost` any, no field has its default."""
    return _prepared(lost).copy().open()
