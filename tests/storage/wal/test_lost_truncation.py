"""A power failure may undo the truncation of closed segments, which then take their preallocated space again."""

import random

import pytest

from raftkv.raft.types import Entry, EntryKind, HardState, SnapshotMeta
from raftkv.sim.env.disk import SimDisk, Survival
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings

SETTINGS = WalSettings(segment_bytes=16_384)
ENTRIES = [Entry(index, 1, EntryKind.BATCH, b"x" * 7_000) for index in range(1, 9)]


@pytest.mark.parametrize("free_bytes", [1_000_000, 2_000])
def test_the_log_can_be_compacted_after_a_power_failure(free_bytes):
    disk = SimDisk(random.Random(1))
    wal = Wal.open(disk, SETTINGS)
    disk.put("identity.1", b"a node")
    for entry in ENTRIES:
        wal.write([LogWrite(entry.index, HardState(1, None), entries=(entry,), commit=entry.index)])
    wal.seal()
    disk.capacity_bytes = sum(map(len, disk.files().values())) + free_bytes
    disk.crash(Survival.LOST)

    wal = Wal.open(disk, SETTINGS)
    assert wal.read(1, 8, 1 << 20) == ENTRIES
    wal.compact(SnapshotMeta(6, 1))
    wal.close()
    assert Wal.open(disk, SETTINGS).read(7, 8, 1 << 20) == ENTRIES[6:]
