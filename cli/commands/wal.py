"""`raftkv wal`: read and verify a node's write-ahead log without modifying it.

The node may be running, in which case the last WAL batch may appear partly written.
"""

import sys
from pathlib import Path

import click
import msgspec
from msgspec import Struct

from raftkv.codec.wal_record import RecordType, SegmentHeader
from raftkv.errors import InvalidSettings, StorageError
from raftkv.raft.types import EntryId, SnapshotMeta
from raftkv.storage.disk import OsDisk
from raftkv.storage.repair_rules import HeaderStatus
from raftkv.storage.wal.manifest import Manifest, SegmentEntry, load_manifest
from raftkv.storage.wal.replay import LOG_DIRECTORY, MANIFEST_PATH
from raftkv.storage.wal.segment import SegmentScan, check_header, read_header, segment_path
from raftkv_cli.config.value_types import UserPath
from raftkv_cli.output import json_option, print_json, print_table


class Problem(Struct, frozen=True):
    """The location and description of the first damage in the log."""

    file: str
    offset: int
    what: str


class SegmentReport(Struct, frozen=True):
    """One segment file.

    `groups` is its number of WAL batches. `first` and `last` are the indexes of its entries, or None if it has none.
    `end` is the offset at which its valid batches end.
    """

    file: str
    groups: int
    records: int
    entries: int
    first: int | None
    last: int | None
    end: int
    capacity: int
    sealed: bool


class LogReport(Struct, frozen=True):
    """A whole log.

    `group` is the id of the Raft group. The log starts after `begin`, and `last` is its newest valid entry. `suspect`
    is set if the log tail is uncertain: the largest index that may have been acknowledged and lost.
    """

    directory: str
    group: int
    begin: EntryId
    last: EntryId
    committed: int
    suspect: int | None
    segments: list[SegmentReport]
    problem: Problem | None


@click.group()
def wal() -> None:
    """Inspect a node's write-ahead log."""


@wal.command()
@click.argument("directory", type=UserPath(exists=True, file_okay=False))
@json_option
def inspect(directory: Path, as_json: bool) -> None:
    """Verify the log and show its segments and the first problem.

    DIRECTORY is the node's data directory; nothing in it is changed. Exits with 1 if there is a problem. On a running
    or killed node, a partly written last batch counts as a problem.
    """
    report = inspect_log(directory)
    if as_json:
        print_json(report)
    else:
        _print_report(report)
    sys.exit(0 if report.problem is None else 1)


def inspect_log(directory: Path) -> LogReport:
    """Read and verify the log in the data directory `directory`.

    Raises:
        InvalidSettings: The directory contains no log.
        StorageError: The log is unreadable, or its manifest is damaged.
    """
    disk = OsDisk(directory)
    if not disk.exists(MANIFEST_PATH):
        raise InvalidSettings(f"{directory / MANIFEST_PATH} does not exist: this is not the data directory of a node")
    manifest = load_manifest(disk, MANIFEST_PATH)
    segments: list[SegmentReport] = []
    problem: Problem | None = None
    last, committed = _id(manifest.begin), 0
    before: SegmentScan | None = None
    for entry in manifest.segments:
        before, report, problem = _inspect_segment(disk, manifest, entry, before)
        if report is not None:
            segments.append(report)
        if before is not None:
            last, committed = before.last, max(committed, before.commit)
        if problem is not None:
            break
    return LogReport(
        str(directory),
        manifest.group,
        _id(manifest.begin),
        last,
        committed,
        manifest.uncertain_through,
        segments,
        problem,
    )


def _id(meta: SnapshotMeta) -> EntryId:
    return EntryId(meta.index, meta.term)


def _inspect_segment(
    disk: OsDisk, manifest: Manifest, entry: SegmentEntry, before: SegmentScan | None
) -> tuple[SegmentScan | None, SegmentReport | None, Problem | None]:
    """Read one segment. `before` is the scan of the previous segment, or None for the first."""
    path = segment_path(LOG_DIRECTORY, entry.id)
    if not disk.exists(path):
        return before, None, Problem(path, 0, "the file is missing")
    file = disk.open(path)
    try:
        header = read_header(file)
        found = check_header(header, _expected(manifest, entry, before), first=before is None)
        if header is None or found is not HeaderStatus.VALID:
            return before, None, Problem(path, 0, f"segment header: {found.value}")
        is_newest = entry is manifest.segments[-1]
        recorded = None if is_newest else (entry.number, entry.checksum)
        scan = SegmentScan(file, header, entry.capacity if is_newest else entry.end, recorded)
        report = _report(path, entry, scan)
        damage = scan.first_damage or (None if scan.position == entry.end and not is_newest else scan.tail().damage)
        problem = None if damage is None else Problem(path, damage.offset, damage.what)
        return scan, report, problem
    except StorageError as error:
        return before, None, Problem(path, 0, str(error))
    finally:
        file.close()


def _expected(manifest: Manifest, entry: SegmentEntry, before: SegmentScan | None) -> SegmentHeader:
    if before is None:
        return SegmentHeader(manifest.group, entry.id, entry.capacity, 1, 0, EntryId(0, 0))
    return SegmentHeader(manifest.group, entry.id, entry.capacity, before.number + 1, before.checksum, before.last)


def _report(path: str, entry: SegmentEntry, scan: SegmentScan) -> SegmentReport:
    """Read all batches of `scan` and count their records and entries."""
    groups = records = 0
    indices: list[int] = []
    entries = 0
    for group in scan.batches():
        groups += 1
        records += len(group.records)
        found = [located.record.index for located in group.records if located.record.type == RecordType.ENTRY]
        entries += len(found)
        indices = [min(indices + found), max(indices + found)] if indices or found else []
    first, last = (indices[0], indices[-1]) if indices else (None, None)
    return SegmentReport(path, groups, records, entries, first, last, scan.position, entry.capacity, scan.sealed)


def _print_report(report: LogReport) -> None:
    click.echo(
        f"log of Raft group {report.group} in {report.directory}: starts after {report.begin.index}, ends at "
        f"{report.last.index} (term {report.last.term}), committed up to {report.committed}"
    )
    if report.suspect is not None:
        click.echo(
            f"log tail uncertain: acknowledged entries up to {report.suspect} may be missing; the node does not vote "
            "until it has them again"
        )
    columns = ["batches" if name == "groups" else name for name in SegmentReport.__struct_fields__]
    print_table(columns, [msgspec.structs.astuple(segment) for segment in report.segments])
    if report.problem is None:
        click.echo("no problem found")
    else:
        click.echo(f"first problem: {report.problem.file} at offset {report.problem.offset}: {report.problem.what}")
