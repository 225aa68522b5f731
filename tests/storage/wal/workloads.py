"""The workloads that the crash tests of the log interrupt."""

from raftkv.raft.types import Entry, EntryKind, HardState, SnapshotMeta
from raftkv.storage.wal.wal import LogWrite
from tests.storage.wal.log_model import (
    Driver,
    Step,
    entries,
    entry,
)


def _write(*writes: LogWrite) -> Step:
    return lambda driver: driver.write(*writes)


def _compact(index: int) -> Step:
    return lambda driver: driver.compact(index)


def _seal(driver: Driver) -> None:
    driver.seal()


def _reserve(driver: Driver) -> None:
    driver.wal.reserve()


def _reopen(driver: Driver) -> None:
    driver.reopen()


ZEROES = Entry(9, 2, EntryKind.BATCH, bytes(1500))

WORKLOADS: dict[str, list[Step]] = {
    "appends": [
        _write(LogWrite(1, HardState(1, "n1"), None, (entry(1),), 0)),
        _write(LogWrite(2, entries=entries(2, 4), commit=1), LogWrite(3, entries=entries(5, 6), commit=3)),
        _write(LogWrite(4, entries=(entry(7, size=900),), commit=6)),
        _write(LogWrite(5, entries=entries(8, 8), commit=7)),
    ],
    "overwrites": [
        _write(LogWrite(1, HardState(1, None), None, entries(1, 6), 2)),
        _write(LogWrite(2, HardState(2, "n2"), None, entries(4, 8, 2, 300), 3)),
        _write(
            LogWrite(3, entries=entries(9, 10, 2), commit=3), LogWrite(4, HardState(3, "n3"), None, entries(6, 7, 3), 5)
        ),
        _write(LogWrite(5, entries=entries(8, 8, 3), commit=7)),
    ],
    "hard states": [
        _write(LogWrite(1, HardState(1, None))),
        _write(LogWrite(2, HardState(1, "n1"))),
        _write(LogWrite(3, HardState(2, "a node with a long name"))),
        _write(LogWrite(4, HardState(5, None), None, entries(1, 2, 5), 0)),
    ],
    "segment roll": [
        _write(LogWrite(1, entries=(entry(1, size=3000),))),
        _write(LogWrite(2, entries=(entry(2, size=1500),), commit=1)),
        _write(LogWrite(3, HardState(1, "n1"), None, (entry(3, size=9000),), 2)),
        _write(LogWrite(4, entries=(entry(4, size=3500), entry(5)), commit=3)),
    ],
    "compaction": [
        _write(LogWrite(1, entries=entries(1, 3, 1, 1000))),
        _write(LogWrite(2, entries=entries(4, 6, 2, 1000), commit=3)),
        _compact(2),
        _write(LogWrite(3, entries=entries(7, 8, 2, 1000), commit=7)),
        _compact(6),
        _compact(8),
        _write(LogWrite(4, entries=(ZEROES,), commit=8)),
    ],
    "space taken ahead": [
        _reserve,
        _write(LogWrite(1, HardState(1, "n1"), None, (entry(1, size=3500),), 0)),
        _write(LogWrite(2, entries=(entry(2, size=2500),), commit=1)),
        _reserve,
        _reopen,
        _reserve,
        _write(LogWrite(3, entries=(entry(3, size=2500),), commit=2)),
    ],
    # Found by test_wal_model: the first record of entry 1 is in a segment that compaction removes, and the group that
    # overwrites it begins with a later entry.
    "overwritten and compacted": [
        _write(LogWrite(1, entries=(entry(1, size=3500),))),
        _write(LogWrite(2, entries=(entry(2),)), LogWrite(3, entries=entries(1, 4, 2, 300), commit=0)),
        _write(LogWrite(4, entries=entries(5, 5, 2), commit=3)),
        _compact(3),
        _write(LogWrite(5, entries=entries(6, 6, 2), commit=5)),
    ],
    "snapshot reset": [
        _write(LogWrite(1, entries=entries(1, 3), commit=2)),
        _write(LogWrite(2, HardState(4, None), SnapshotMeta(20, 3), entries(21, 22, 4), 20)),
        _write(LogWrite(3, None, SnapshotMeta(21, 4), entries(23, 23, 4), 21)),
        _compact(22),
        _write(LogWrite(4, None, SnapshotMeta(40, 5), (), 40)),
        _write(LogWrite(5, entries=entries(41, 41, 6), commit=40)),
    ],
    "seals and restarts": [
        _write(LogWrite(1, HardState(1, "n1"), None, entries(1, 2), 1)),
        _seal,
        _write(LogWrite(2, entries=entries(3, 3), commit=2)),
        _reopen,
        _write(LogWrite(3, entries=entries(4, 4), commit=3)),
        _write(LogWrite(4, entries=entries(5, 5), commit=4)),
        _seal,
        _reopen,
    ],
}
