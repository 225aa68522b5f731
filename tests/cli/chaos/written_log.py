"""A small log on a real disk, for tests that corrupt it."""

from pathlib import Path

from raftkv.raft.types import Entry, EntryKind, HardState, Member
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import Identity, cluster_id, create_identity
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings

SETTINGS = WalSettings(segment_bytes=8192)
MEMBERS = (Member("n1", 0, "127.0.0.1:7101"), Member("n2", 0, "127.0.0.1:7102"))


def written(directory: Path, entries: int) -> Wal:
    """An open log of `entries` entries, each in a group of its own; some twenty fill a segment."""
    disk = OsDisk(directory)
    wal = Wal.open(disk, SETTINGS)
    create_identity(disk, Identity(cluster_id("c", MEMBERS), "c", "n1", 1, 0, MEMBERS))
    for index in range(1, entries + 1):
        payload = f"entry {index} ".encode() * 8
        wal.write([LogWrite(index, HardState(1, "n1"), None, (Entry(index, 1, EntryKind.BATCH, payload),), index - 1)])
    return wal


def contents(directory: Path) -> dict[str, bytes]:
    """Every file."""
    return {path.name: path.read_bytes() for path in (directory / "wal").iterdir()}
