"""Finds the places in a simulated node's WAL where corruption may be injected."""

from raftkv.codec.wal_record import RECORD_HEADER_BYTES, RecordType
from raftkv.sim.env.disk import SimDisk
from raftkv.storage.wal.manifest import load_manifest
from raftkv.storage.wal.replay import LOG_DIRECTORY, MANIFEST_PATH
from raftkv.storage.wal.segment import ScannedBatch, SegmentScan, read_header, segment_path


def wal_batches(disk: SimDisk) -> list[tuple[str, ScannedBatch, bool]]:
    """Return (path, batch, durable) for each intact WAL batch. `durable` means that later data proves it was synced."""
    found: list[tuple[str, ScannedBatch, bool]] = []
    for listed in load_manifest(disk, MANIFEST_PATH).segments if disk.exists(MANIFEST_PATH) else ():
        path = segment_path(LOG_DIRECTORY, listed.id)
        file = disk.open(path)
        header = read_header(file)
        if header is None:
            continue
        recorded = (listed.number, listed.checksum) if listed.end else None
        scan = SegmentScan(file, header, listed.end or listed.capacity, recorded)
        groups = [group for group in scan.batches() if group.corruption is None]
        found += [(path, group, group is not groups[-1] or scan.sealed or recorded is not None) for group in groups]
    return found


def repairable_ranges(disk: SimDisk) -> list[tuple[str, int, int]]:
    """Return the byte ranges (path, begin, end) in which corruption is repairable or harmless.

    These are the records of durable WAL batches that hold only consecutive entries.
    """
    ranges: list[tuple[str, int, int]] = []
    for path, group, durable in wal_batches(disk):
        records = [located.record for located in group.records]
        consecutive = all(
            record.type == RecordType.ENTRY and record.index == records[0].index + n for n, record in enumerate(records)
        )
        if durable and consecutive:
            last = group.records[-1]
            ranges.append((path, group.records[0].offset, last.offset + RECORD_HEADER_BYTES + len(last.record.payload)))
    return ranges
