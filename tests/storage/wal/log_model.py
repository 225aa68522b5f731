"""A reference model of the WAL, and a driver that checks a real WAL against it across crashes.

`LogModel` is the specification. `Driver` runs steps against a `Wal` on a `SimDisk`, and keeps one model of what was
acknowledged and one that includes the step in progress. After any crash, the log must match one of them.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from raftkv.raft.types import Configuration, Entry, EntryId, EntryKind, HardState, Index, SnapshotMeta, Term
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.storage.disk import Disk
from raftkv.storage.identity import Identity, create_identity, identity_exists
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings

SMALL = WalSettings(segment_bytes=8192)
"""Settings with segments so small that a short workload fills several."""

IDENTITY = Identity(b"0123456789abcdef", "test", "n1", 7, 0, ())


def entry(index: Index, term: Term = 1, size: int = 40) -> Entry:
    """Return an entry whose payload encodes its index and term, so that a mix-up is detected."""
    text = b"%d/%d " % (index, term)
    return Entry(index, term, EntryKind.BATCH, (text * (size // len(text) + 1))[:size])


def entries(first: Index, last: Index, term: Term = 1, size: int = 40) -> tuple[Entry, ...]:
    """Return the entries `first` to `last`."""
    return tuple(entry(index, term, size) for index in range(first, last + 1))


@dataclass
class LogModel:
    """A log in memory."""

    hard_state: HardState = field(default_factory=HardState)
    begin: SnapshotMeta = field(default_factory=SnapshotMeta)
    entries: list[Entry] = field(default_factory=list)
    commit: Index = 0

    def copy(self) -> LogModel:
        """Return an independent copy. Entries are immutable and are shared."""
        return replace(self, entries=list(self.entries))

    @property
    def last(self) -> EntryId:
        return self.entries[-1].id if self.entries else EntryId(self.begin.index, self.begin.term)

    def term_at(self, index: Index) -> Term | None:
        if index == self.begin.index:
            return self.begin.term
        position = index - self.begin.index - 1
        return self.entries[position].term if 0 <= position < len(self.entries) else None

    def write(self, write: LogWrite) -> None:
        if write.hard_state is not None:
            self.hard_state = write.hard_state
        snapshot = write.snapshot
        if snapshot is not None and snapshot.index > self.begin.index and self.term_at(snapshot.index) != snapshot.term:
            self.begin, self.entries = snapshot, []
        if write.entries:
            del self.entries[write.entries[0].index - self.begin.index - 1 :]
            self.entries += write.entries
        self.commit = max(self.commit, write.commit, self.begin.index)

    def compact(self, meta: SnapshotMeta) -> None:
        if meta.index > self.begin.index:
            self.entries = [kept for kept in self.entries if kept.index > meta.index]
            self.begin = meta

    @property
    def configurations(self) -> list[Index]:
        return [kept.index for kept in self.entries if kept.kind is EntryKind.CONFIGURATION]


def observed(wal: Wal) -> LogModel:
    """Read the state of a real log, asserting that all parts of its interface agree."""
    found = wal.recovered_now()
    held = wal.read(found.snapshot.index + 1, found.last.index, 1 << 30)
    assert [kept.index for kept in held] == list(range(found.snapshot.index + 1, found.last.index + 1))
    model = LogModel(found.hard_state, found.snapshot, held, found.committed)
    assert model.last == found.last
    assert (wal.first_index, wal.last_index) == (found.snapshot.index + 1, found.last.index)
    assert [wal.term_at(kept.index) for kept in held] == [kept.term for kept in held]
    assert wal.term_at(found.snapshot.index) == found.snapshot.term
    assert wal.term_at(found.last.index + 1) is None
    assert found.tail == tuple(held[len(held) - len(found.tail) :])
    assert [at for at, _ in found.configurations] == model.configurations
    runs = [
        kept.id for before, kept in zip([None, *held], held, strict=False) if before is None or before.term != kept.term
    ]
    assert list(found.term_runs) == runs
    assert found.committed <= found.last.index
    return model


def same_log(one: LogModel, other: LogModel) -> bool:
    """Return whether two logs have the same start and the same entries."""
    return (one.begin, one.entries) == (other.begin, other.entries)


Step = Callable[["Driver"], None]


class Driver:
    """Drives one `Wal`. `acked` models what was acknowledged, and `doing` also includes the step in progress.

    `wal_type` and `view` let a mutant replace the log or the disk.
    """

    def __init__(
        self, disk: SimDisk, settings: WalSettings = SMALL, wal_type: type[Wal] = Wal, view: Disk | None = None
    ) -> None:
        self.disk = disk
        self.settings = settings
        self.acked = LogModel()
        self.doing = LogModel()
        self._wal_type = wal_type
        self._view: Disk = view or disk
        self._wal: Wal | None = None

    @property
    def wal(self) -> Wal:
        assert self._wal is not None
        return self._wal

    def open(self) -> Wal:
        """Open the log, and create the node's identity if there is none."""
        self._wal = self._wal_type.open(self._view, self.settings)
        if not identity_exists(self._view):
            create_identity(self._view, IDENTITY)
        return self._wal

    def write(self, *writes: LogWrite) -> None:
        for write in writes:
            self.doing.write(write)
        self.wal.write(writes)
        self.acked = self.doing.copy()

    def compact(self, index: Index) -> None:
        meta = SnapshotMeta(index, self.doing.term_at(index) or 0)
        self.doing.compact(meta)
        self.wal.compact(meta)
        self.acked = self.doing.copy()

    def seal(self) -> None:
        self.wal.seal()

    def reopen(self) -> None:
        """Close and reopen the log."""
        self.wal.close()
        self.open()

    def check(self) -> None:
        """Assert that the log holds exactly what was acknowledged, with or without the step in progress."""
        found = observed(self.wal)
        before, after = self.acked, self.doing
        assert found.hard_state in (before.hard_state, after.hard_state), (
            found.hard_state,
            before.hard_state,
            after.hard_state,
        )
        assert same_log(found, before) or same_log(found, after), (found.begin, found.last, before.last, after.last)
        if same_log(found, after) and not same_log(found, before):
            assert found.hard_state == after.hard_state, "the entries of a write are there before its hard state"
        assert found.commit >= min(before.commit, found.last.index)
        self.acked, self.doing = found, found.copy()


def run_until_crash(driver: Driver, steps: Sequence[Step]) -> bool:
    """Open the log and run `steps`. Return whether the disk crashed."""
    try:
        driver.open()
        for step in steps:
            step(driver)
    except Crashed:
        return True
    return False


def count_operations(steps: Sequence[Step], settings: WalSettings = SMALL) -> int:
    """Return the number of disk operations that `steps` take without faults."""
    disk = SimDisk(random.Random(0))
    assert not run_until_crash(Driver(disk, settings), steps)
    return disk.operations


def continue_and_check(driver: Driver) -> None:
    """Assert that a recovered log can be written, crashed and closed without losing anything."""
    driver.check()
    first = driver.doing.last.index + 1
    term = max(driver.doing.last.term, driver.doing.hard_state.term) + 1
    driver.write(LogWrite(0, HardState(term, "n2"), None, entries(first, first + 2, term), first - 1))
    driver.disk.crash(Survival.LOST)
    driver.open()
    driver.check()
    driver.write(LogWrite(0, None, None, entries(first + 3, first + 3, term), first))
    driver.wal.close()
    assert driver.open().recovered.uncertain_through is driver.wal.uncertain_through
    driver.check()
    driver.wal.close()


def configuration_entry(index: Index, term: Term, payload: bytes) -> Entry:
    return Entry(index, term, EntryKind.CONFIGURATION, payload)


EMPTY_CONFIGURATION = Configuration()
