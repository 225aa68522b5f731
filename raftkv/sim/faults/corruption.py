"""Where the log on a simulated disk may rot."""

from __future__ import annotations

from raftkv.codec.wal_record import RECORD_HEADER_BYTES, RecordType
from raftkv.sim.env.disk import SimDisk
from raftkv.storage.wal.manifest import load_manifest
from raftkv.storage.wal.replay import LOG_DIRECTORY, MANIFEST_PATH
from raftkv.storage.wal.segment import ScannedBatch, SegmentScan, read_header, segment_path


def wal_batches(disk: SimDisk) -> list[tuple[str, ScannedBatch, bool]]:
    """The sound groups of the log on `disk`: the file, the group, and whether something behind it tells that it was durable."""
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
    """Where a log may rot so that it can be repaired, or does not need to be: (file, begin, end) of groups that hold a row of entries
    and were durable."""
    stretches: list[tuple[str, int, int]] = []
    for path, group, durable in wal_batches(disk):
        records = [located.record for located in group.records]
        row = all(
            record.type == RecordType.ENTRY and record.index == records[0].index + n for n, record in enumerate(records)
        )
        if durable and row:
            last = group.records[-1]
            stretches.append(
                (path, group.records[0].offset, last.offset + RECORD_HEADER_BYTES + len(last.record.payload))
            )
    return stretches
