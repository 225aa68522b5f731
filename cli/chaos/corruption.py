"""Corrupts one byte in the log of a stopped node, in a place that the other nodes can repair.

The byte belongs to a live entry in a closed segment. The newest segment is spared, because a corrupt last batch that
was never sealed looks the same as a torn write. A batch that already contains corruption, in a record that is no longer
live, is spared too: a node reports the first bad record of a batch, and that must be the new one.

The log is read with the node's own classes but without its lock, so the node must be stopped while a byte is changed.
"""

import contextlib
import random
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct

from raftkv.codec.wal_record import RECORD_HEADER_BYTES, decode_record_header
from raftkv.errors import StorageError
from raftkv.raft.types import Index
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.manifest import load_manifest
from raftkv.storage.wal.replay import MANIFEST_PATH, Survey, WalSettings, survey_log
from raftkv.storage.wal.segment import SegmentScan, read_header


def can_corrupt(directory: Path) -> bool:
    """Return whether the log in the data directory `directory` has an entry to corrupt. The node may be running.

    Raises:
        StorageError: The disk failed, or the log changed while it was being read.
    """
    disk = OsDisk(directory)
    if len(load_manifest(disk, MANIFEST_PATH).segments) == 1:  # avoids reading the whole log
        return False
    with _surveyed(disk) as survey:
        return bool(_candidates(survey))


class Flip(Struct, frozen=True):
    """The location of a corrupted byte: the record of entry `index`, which starts at `offset` in `file`."""

    file: str
    offset: int
    index: Index


def corrupt(directory: Path, rng: random.Random) -> Flip | None:
    """Flip one bit in the middle of a record. Return its location, or None if no record is suitable.

    Raises:
        StorageError: The disk failed, or the log is already damaged.
    """
    with _surveyed(OsDisk(directory)) as survey:
        candidates = _candidates(survey)
        rng.shuffle(candidates)
        place = next((place for place in candidates if _is_in_intact_batch(survey, place)), None)
        if place is None:
            return None
        file = survey.files[place.segment]
        header = decode_record_header(place.segment, place.offset, file.read_at(place.offset, RECORD_HEADER_BYTES))
        if header is None:
            raise StorageError(f"{file.path} at offset {place.offset}: the record is damaged already")
        at = place.offset + (RECORD_HEADER_BYTES + header.length) // 2
        [byte] = file.read_at(at, 1)
        file.write_at(at, bytes([byte ^ 1 << rng.randrange(8)]))
        return Flip(file.path, place.offset, place.index)


def has_uncertain_tail(directory: Path) -> bool:
    """Return whether the node's log tail is uncertain, so that it may lack entries that it acknowledged.

    Raises:
        StorageError: The manifest is unreadable.
    """
    return load_manifest(OsDisk(directory), MANIFEST_PATH).uncertain_through is not None


class _RecordLocation(Struct, frozen=True):
    """The start of an entry's record."""

    segment: int
    offset: int
    index: Index


@contextlib.contextmanager
def _surveyed(disk: OsDisk) -> Iterator[Survey]:
    survey = survey_log(disk, WalSettings())
    try:
        yield survey
    finally:
        for file in survey.files.values():
            file.close()


def _is_in_intact_batch(survey: Survey, place: _RecordLocation) -> bool:
    """Return whether the WAL batch that contains `place` is still intact."""
    file = survey.files[place.segment]
    listed = next(segment for segment in survey.manifest.segments if segment.id == place.segment)
    header = read_header(file)
    if header is None:
        raise StorageError(f"{file.path}: its header is damaged already")
    batches = SegmentScan(file, header, listed.end, (listed.number, listed.checksum)).batches()
    return any(batch.offset <= place.offset < batch.end and batch.corruption is None for batch in batches)


def _candidates(survey: Survey) -> list[_RecordLocation]:
    """Return the live entries outside the newest segment, or nothing if the log is awaiting repair."""
    first, last = survey.index.first, survey.index.last.index
    if survey.corrupt or first > last:
        return []
    newest = survey.manifest.segments[-1].id
    return [
        _RecordLocation(stretch.segment, offset, index)
        for stretch in survey.index.locate(first, last)
        if stretch.segment != newest
        for index, offset in enumerate(stretch.offsets, start=stretch.first)
    ]
