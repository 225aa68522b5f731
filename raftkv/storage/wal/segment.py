"""WAL segment files: creating them, checking their headers and scanning their batches.

A segment is preallocated, reads as zeroes and has a durable directory entry before any batch is written to it. Segments
are never recycled, so stale bytes cannot reappear as records. (They would also fail their checksums; see
`raftkv.codec.wal_record`.)

A scan holds one batch and one read buffer in memory, never the whole file. It only describes the damage that it finds;
`raftkv.storage.repair_rules` decides what to do about it.
"""

import contextlib
from collections.abc import Iterator

from msgspec import Struct
from msgspec.structs import replace

from raftkv.codec.checksum import crc32c
from raftkv.codec.wal_record import (
    ALIGNMENT,
    BATCH_HEADER_BYTES,
    DATA_OFFSET,
    FORMAT_VERSION,
    RECORD_HEADER_BYTES,
    SECTOR_BYTES,
    SEGMENT_HEADER_BYTES,
    BatchHeader,
    Damage,
    LocatedRecord,
    RecordType,
    SalvagedRecord,
    SegmentHeader,
    decode_batch_header,
    decode_record_header,
    decode_segment_header,
    decode_wal_batch,
    encode_segment_header,
    find_batch_header,
    has_unwritten_sector,
    largest_index,
    salvage_batch,
)
from raftkv.errors import DiskFull
from raftkv.raft.types import Entry, EntryId, EntryKind, Index
from raftkv.storage.disk import Disk, File, TolerantReader
from raftkv.storage.repair_rules import (
    Beyond,
    CorruptionAction,
    CorruptionFacts,
    HeaderStatus,
    Next,
    decide_corruption,
)

MIN_SEGMENT_BYTES = 2 * DATA_OFFSET
"""The minimum length of a segment."""

_CHUNK_BYTES = 1 << 20
_ZEROES = bytes(_CHUNK_BYTES)
_SUFFIX = ".log"


def segment_path(directory: str, id_: int) -> str:
    """Return the path of segment `id_`."""
    return f"{directory}/{id_:012d}{_SUFFIX}"


def segment_id(name: str) -> int | None:
    """Return the id in a segment's file name, or None if `name` is not a segment's."""
    stem = name.removesuffix(_SUFFIX)
    return int(stem) if stem != name and len(stem) >= 12 and stem.isascii() and stem.isdigit() else None


def create_segment(disk: Disk, directory: str, header: SegmentHeader) -> File:
    """Durably create a preallocated segment file with `header`.

    Raises:
        DiskFull: there is no space. The partial file was removed.
        StorageError: the disk failed.
    """
    path = segment_path(directory, header.id)
    file = _create_blank(disk, path, header.capacity)
    with cleanup_on_error(disk, path, file):
        file.write_at(0, encode_segment_header(header))
        file.sync()
        disk.sync_directory(directory)
    return file


def create_segment_or_small(
    disk: Disk, directory: str, header: SegmentHeader, least_bytes: int
) -> tuple[SegmentHeader, File]:
    """Like `create_segment`, but fall back to a capacity of `least_bytes` if the disk is too full.

    A node with a full disk should still start and serve reads, so recovery takes only the space that it needs. The next
    segment has the usual length again.

    Returns:
        The header, with the actual capacity, and the file.

    Raises:
        DiskFull: there is no space even for the small segment. The partial file was removed.
        StorageError: the disk failed.
    """
    try:
        return header, create_segment(disk, directory, header)
    except DiskFull:
        small = replace(header, capacity=least_bytes)
        return small, create_segment(disk, directory, small)


def create_spare(disk: Disk, path: str, capacity: int) -> None:
    """Preallocate a blank file that `adopt_spare` can later turn into a segment. It need not survive a crash.

    Raises:
        DiskFull: there is no space. The partial file was removed.
        StorageError: the disk failed.
    """
    file = _create_blank(disk, path, capacity)
    with cleanup_on_error(disk, path, file):
        file.sync()
    file.close()


def adopt_spare(disk: Disk, path: str, directory: str, header: SegmentHeader) -> File:
    """Durably turn the spare file at `path` into the segment that `header` describes. Needs no free space.

    Raises:
        StorageError: the disk failed.
    """
    target = segment_path(directory, header.id)
    file = disk.open(path)
    file.write_at(0, encode_segment_header(header))
    file.sync()
    file.close()
    disk.rename(path, target)
    disk.sync_directory(directory)
    return disk.open(target)


@contextlib.contextmanager
def cleanup_on_error(disk: Disk, path: str, file: File) -> Iterator[None]:
    """Close a new, still unreferenced file if the block fails. On `DiskFull`, also remove it to allow a retry."""
    try:
        yield
    except DiskFull:
        file.close()
        disk.unlink(path)
        disk.sync_directory(path.rpartition("/")[0])
        raise
    except BaseException:
        file.close()
        raise


def _create_blank(disk: Disk, path: str, capacity: int) -> File:
    if disk.exists(path):
        disk.unlink(path)
    file = disk.create(path)
    with cleanup_on_error(disk, path, file):
        file.preallocate(capacity)
    return file


def read_header(file: File | TolerantReader) -> SegmentHeader | None:
    """Return the header of a segment file, or None if it is invalid."""
    return decode_segment_header(file.read_at(0, SEGMENT_HEADER_BYTES))


def check_header(found: SegmentHeader | None, expected: SegmentHeader, *, first: bool) -> HeaderStatus:
    """Compare a segment header with what the manifest and the preceding segment predict.

    The `first` segment has no predecessor, so its position in the log is not checked.
    """
    if found is None:
        return HeaderStatus.INVALID
    if found.version != FORMAT_VERSION:
        return HeaderStatus.OTHER_VERSION
    same_file = (found.id, found.group, found.capacity) == (expected.id, expected.group, expected.capacity)
    return (
        HeaderStatus.VALID
        if same_file and (first or _log_position(found) == _log_position(expected))
        else HeaderStatus.MISMATCH
    )


def _log_position(header: SegmentHeader) -> tuple[int, int, EntryId]:
    return header.first_number, header.checksum, header.last


def is_blank(file: File | TolerantReader, offset: int, end: int) -> bool:
    """Return whether the file contains only zeroes from `offset` to `end`."""
    while offset < end:
        chunk = file.read_at(offset, min(_CHUNK_BYTES, end - offset))
        if not chunk:
            break
        if chunk != _ZEROES[: len(chunk)]:
            return False
        offset += len(chunk)
    return True


def contains_batch(file: File | TolerantReader, segment: int, offset: int, end: int, least_number: int) -> bool:
    """Return whether a valid batch header or seal numbered `least_number` or higher lies in `offset` to `end`."""
    offset += -offset % ALIGNMENT
    while offset < end:
        chunk = file.read_at(offset, min(_CHUNK_BYTES, end - offset))
        if len(chunk) < BATCH_HEADER_BYTES:
            break
        if chunk != _ZEROES[: len(chunk)] and find_batch_header(segment, offset, chunk, least_number) is not None:
            return True
        offset += len(chunk)
    return False


class ReadAhead:
    """A read-ahead buffer for sequential reads of a file. Unreadable blocks read as invalid data."""

    def __init__(self, file: File, chunk_bytes: int = _CHUNK_BYTES) -> None:
        self._file = TolerantReader(file)
        self._chunk_bytes = chunk_bytes
        self._offset = 0
        self._chunk = b""

    def read(self, offset: int, length: int) -> bytes:
        """Return `length` bytes from `offset`, or fewer at the end of the file."""
        begin = offset - self._offset
        if begin < 0 or begin + length > len(self._chunk):
            self._chunk = self._file.read_at(offset, max(length, self._chunk_bytes))
            self._offset = offset
            begin = 0
        return self._chunk[begin : begin + length]


def read_entry(window: ReadAhead, segment: int, offset: int, index: Index, max_bytes: int) -> Entry | str:
    """Return entry `index` from the record at `offset`, or a description of its defect.

    A payload longer than `max_bytes` counts as a defect.
    """
    header = decode_record_header(segment, offset, window.read(offset, RECORD_HEADER_BYTES))
    if header is None or header.index != index or header.length > max_bytes:
        return "the record does not match its checksum"
    payload = window.read(offset + RECORD_HEADER_BYTES, header.length)
    if len(payload) == header.length and crc32c(payload) == header.payload_crc:
        return Entry(index, header.term, EntryKind(header.kind), payload)
    return "the payload does not match its checksum"


class Corruption(Struct, frozen=True):
    """The first defect of a corrupt batch, and what could be recovered of each of its records."""

    damage: Damage
    records: list[SalvagedRecord]


class ScannedBatch(Struct, frozen=True):
    """A batch that occupies `offset` to `end`. `before` is the last log entry before it.

    If `corruption` is set, the batch is corrupt but the scan could continue past it, and `records` is empty.
    """

    offset: int
    end: int
    head: BatchHeader
    checksum: int
    records: list[LocatedRecord]
    before: EntryId
    corruption: Corruption | None = None


class Tail(Struct, frozen=True):
    """The content after the last valid batch of a segment.

    `head` is the header of the bad batch, if that header is valid. Otherwise `last` is the largest entry index found in
    the remaining bytes, or 0.
    """

    next: Next
    beyond: Beyond
    unwritten_sector: bool
    damage: Damage | None = None
    head: BatchHeader | None = None
    last: Index = 0


class SegmentScan:
    """Reads the batches of one segment in order, up to `end` or to the first batch that cannot be skipped.

    `recorded` is the number and checksum of the batch that ends at `end`, if the manifest records them.

    Attributes:
        position: the offset after the last batch or seal.
        number, checksum: those of the last batch.
        last: the last log entry so far.
        commit: the largest commit index so far.
        sealed: no unsealed batch precedes `position`.
        first_damage: the defect of the first corrupt batch that was skipped.
    """

    def __init__(self, file: File, header: SegmentHeader, end: int, recorded: tuple[int, int] | None = None) -> None:
        self.first_damage: Damage | None = None
        self._recorded = recorded
        self._file = file
        self._window = ReadAhead(file)
        self._id = header.id
        self._end = end
        self.position = DATA_OFFSET
        self.number = header.first_number - 1
        self.checksum = header.checksum
        self.last = header.last
        self.commit = 0
        self.sealed = True
        self._stopped_at: BatchHeader | None = None
        self._damage: Damage | None = None
        self._foreign = False

    def batches(self) -> Iterator[ScannedBatch]:
        """Yield the batches. Afterwards, `position` shows where the scan stopped and `tail` shows why."""
        while self.position + BATCH_HEADER_BYTES <= self._end:
            head = decode_batch_header(self._id, self.position, self._window.read(self.position, BATCH_HEADER_BYTES))
            if head is None:
                return
            if not self._is_in_sequence(head):
                self._foreign = True
                self._stopped_at = head
                self._damage = Damage(
                    self.position, f"batch {head.number} does not follow batch {self.number}", after=self.last
                )
                return
            if head.seal:
                self.sealed = True
                self.commit = max(self.commit, head.commit)
                self.position += BATCH_HEADER_BYTES
                continue
            data = self._window.read(self.position, BATCH_HEADER_BYTES + head.body_bytes)
            records, checksum, damage = decode_wal_batch(self._id, self.position, head, data)
            corruption: Corruption | None = None
            if damage is not None:
                skipped = self._try_skip(head, data, damage)
                if skipped is None:
                    self._stopped_at, self._damage = head, damage
                    return
                corruption, checksum = skipped
                records = []
                self.first_damage = self.first_damage or damage
            offset, before = self.position, self.last
            self.position += len(data)
            self.number, self.checksum, self.last = head.number, checksum, head.last
            self.commit = max(self.commit, head.commit)
            self.sealed = False
            yield ScannedBatch(offset, self.position, head, checksum, records, before, corruption)

    def tail(self) -> Tail:
        """Describe the bytes at `position`. Call this after `batches` is exhausted."""
        head = self._stopped_at
        if head is not None:
            if self._foreign:
                return Tail(Next.FOREIGN, Beyond.BYTES, False, self._damage, head)
            length = BATCH_HEADER_BYTES + head.body_bytes
            missing = has_unwritten_sector(self.position, head, self._window.read(self.position, length))
            return Tail(Next.BATCH, self._beyond(self.position + length), missing, self._damage, head)
        beyond = self._beyond(self.position + BATCH_HEADER_BYTES)
        sector_end = self.position + SECTOR_BYTES - self.position % SECTOR_BYTES
        content = TolerantReader(self._file)
        missing = is_blank(content, self.position, min(sector_end, self._end))
        if is_blank(content, self.position, min(self.position + BATCH_HEADER_BYTES, self._end)):
            damage = (
                None
                if beyond is Beyond.ZERO
                else Damage(self.position, "there are zeroes where a batch should begin", after=self.last)
            )
            return Tail(Next.ZERO, beyond, missing, damage, last=self._largest_index(beyond))
        damage = Damage(self.position, "the header of a batch does not match its checksum", after=self.last)
        return Tail(Next.INVALID, beyond, missing, damage, last=self._largest_index(beyond))

    def _largest_index(self, beyond: Beyond) -> Index:
        if beyond is Beyond.ZERO:
            return 0
        return largest_index(
            self._id, self.position, TolerantReader(self._file).read_at(self.position, self._end - self.position)
        )

    def _try_skip(self, head: BatchHeader, data: bytes, damage: Damage) -> tuple[Corruption, int] | None:
        """Return what is known of the corrupt batch at `position` and its checksum, or None if it cannot be skipped."""
        checksum = self._recorded_checksum(self.position + len(data), head.number)
        records = salvage_batch(self._id, self.position, head, data)
        corrupt = [found.header for found in records or () if found.record is None]
        reset = any(header is not None and header.type == RecordType.RESET for header in corrupt)
        action = decide_corruption(CorruptionFacts(checksum is not None, records is not None, reset, True))
        if action is CorruptionAction.CORRUPT or records is None or checksum is None:
            return None
        return Corruption(damage, records), checksum

    def _recorded_checksum(self, offset: int, number: int) -> int | None:
        """Return the checksum of batch `number`, which ends at `offset`, from the next header or the manifest."""
        if offset + BATCH_HEADER_BYTES <= self._end:
            head = decode_batch_header(self._id, offset, self._window.read(offset, BATCH_HEADER_BYTES))
            if head is not None and head.number == number + (0 if head.seal else 1):
                return head.previous
        if self._recorded is not None and (offset, number) == (self._end, self._recorded[0]):
            return self._recorded[1]
        return None

    def _is_in_sequence(self, head: BatchHeader) -> bool:
        if head.previous != self.checksum or self.position + BATCH_HEADER_BYTES + head.body_bytes > self._end:
            return False
        return head.number == self.number + (0 if head.seal else 1)

    def _beyond(self, offset: int) -> Beyond:
        content = TolerantReader(self._file)
        if is_blank(content, offset, self._end):
            return Beyond.ZERO
        if contains_batch(content, self._id, offset, self._end, self.number + 1) or not content.all_readable:
            return Beyond.BATCH
        return Beyond.BYTES
