"""One rotten byte in the log of a node that is down, where other nodes can help.

What rots is a record of an entry that counts, in a segment that is no longer written to. The newest segment is spared: a last group that
rots before it was sealed cannot be told from one that was torn. So is a group in which something has rotted before that no longer counts:
a node names the first place in a group that is not sound, which must be this one. Nothing else of the directory is touched. The log is
read with the classes that the node reads it with, and without its lock, so the node must not run while a byte is changed.
"""

from __future__ import annotations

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


def may_rot(directory: Path) -> bool:
    """Whether the log in the data directory `directory` has an entry that may rot. The node may run meanwhile.

    Raises:
        StorageError: the disk failed, or the log changed while it was looked at.
    """
    disk = OsDisk(directory)
    if len(load_manifest(disk, MANIFEST_PATH).segments) == 1:  # the rest is to read all of it
        return False
    with _surveyed(disk) as survey:
        return bool(_places(survey))


class Flip(Struct, frozen=True):
    """Where a byte was flipped: in the record of entry `index`, which begins at `offset` in `file` of the data directory."""

    file: str
    offset: int
    index: Index


def rot(directory: Path, rng: random.Random) -> Flip | None:
    """Flip one byte in the middle of a record. Where that was, or None if the log has none that may rot.

    Raises:
        StorageError: the disk failed, or the log is damaged already.
    """
    with _surveyed(OsDisk(directory)) as survey:
        places = _places(survey)
        rng.shuffle(places)
        place = next((place for place in places if _is_in_sound_group(survey, place)), None)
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


def is_suspect(directory: Path) -> bool:
    """Whether the node of `directory` may have promised what it no longer has.

    Raises:
        StorageError: the manifest cannot be read.
    """
    return load_manifest(OsDisk(directory), MANIFEST_PATH).uncertain_through is not None


class _Place(Struct, frozen=True):
    """Where the record of an entry begins."""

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


def _is_in_sound_group(survey: Survey, place: _Place) -> bool:
    """Whether nothing has rotted in the group of a record yet."""
    file = survey.files[place.segment]
    listed = next(segment for segment in survey.manifest.segments if segment.id == place.segment)
    header = read_header(file)
    if header is None:
        raise StorageError(f"{file.path}: its header is damaged already")
    groups = SegmentScan(file, header, listed.end, (listed.number, listed.checksum)).batches()
    return any(group.offset <= place.offset < group.end and group.corruption is None for group in groups)


def _places(survey: Survey) -> list[_Place]:
    """The entries that may rot: those that count, before the newest segment. None of a log that waits for its repair."""
    first, last = survey.index.first, survey.index.last.index
    if survey.corrupt or first > last:
        return []
    newest = survey.manifest.segments[-1].id
    return [
        _Place(stretch.segment, offset, index)
        for stretch in survey.index.locate(first, last)
        if stretch.segment != newest
        for index, offset in enumerate(stretch.offsets, start=stretch.first)
    ]
