"""Small logs, and corruption of their entries."""

import random

from raftkv.codec.wal_record import RECORD_HEADER_BYTES
from raftkv.raft.types import Entry, EntryId, HardState, Index
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.storage.wal.manifest import load_manifest
from raftkv.storage.wal.replay import LOG_DIRECTORY, MANIFEST_PATH
from raftkv.storage.wal.segment import SegmentScan, read_header, segment_path
from raftkv.storage.wal.wal import LogWrite
from tests.storage.wal.log_model import Driver, entries


def log_of(*batches: tuple[Entry, ...], sealed: bool = True) -> Driver:
    """A log with one group for each of `batches`, of a node that has stopped."""
    driver = Driver(SimDisk(random.Random(1)))
    driver.open()
    driver.write(LogWrite(0, HardState(max(group[-1].term for group in batches), "n1")))
    for number, group in enumerate(batches, 1):
        driver.write(LogWrite(number, None, None, group, 0))
    if sealed:
        driver.seal()
    driver.disk.crash(Survival.LOST)
    return driver


def places(driver: Driver) -> dict[EntryId, tuple[str, int]]:
    """Where the newest record of every entry is."""
    found: dict[EntryId, tuple[str, int]] = {}
    for listed in load_manifest(driver.disk, MANIFEST_PATH).segments:
        path = segment_path(LOG_DIRECTORY, listed.id)
        file = driver.disk.open(path)
        header = read_header(file)
        assert header is not None
        recorded = (listed.number, listed.checksum) if listed.end else None
        for group in SegmentScan(file, header, listed.end or listed.capacity, recorded).batches():
            for located in group.records:
                found[EntryId(located.record.index, located.record.term)] = (path, located.offset)
            for known in group.corruption.records if group.corruption is not None else ():
                if known.header is not None and known.term is not None:
                    found[EntryId(known.index, known.term)] = (path, known.offset)
    return found


def corrupt_bytes(driver: Driver, index: Index, term: int = 1, *, header: bool = False) -> None:
    """Corrupt entry `index`: its payload, or the header of its record."""
    path, offset = places(driver)[EntryId(index, term)]
    driver.disk.flip(path, offset + (5 if header else RECORD_HEADER_BYTES + 3), 0x10)


FOUR = (entries(1, 1), entries(2, 2), entries(3, 3), entries(4, 4))
