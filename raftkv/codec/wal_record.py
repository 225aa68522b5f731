"""The on-disk format of the write-ahead log (WAL): segment headers, records, batches and seals. Does no I/O.

A segment file is a header followed by *batches*, back to back, each aligned to 64 bytes. A batch is the unit of group
commit: everything made durable by one write and one fsync::

    | batch header (64) | record | record | … | zero padding | trailer (8) |     length: a multiple of 64

The batch header is itself a record. A *seal* is a batch header of a different type with no body; it states that the
preceding batch is durable. All numbers are little-endian.

Invariants:

- A record's checksum also covers the segment id and the record's offset, so a misdirected or stale write never passes
  as a record. Zeroes never do either, because no record type is 0.
- The payload has a separate checksum, so a record with a corrupt payload still identifies its entry.
- A batch header is 64 bytes long and 64-byte aligned, so it never spans two 512-byte sectors.
- No sector's part of a batch is all zeroes, unless the header has the `sparse` flag. A zeroed sector inside a batch was
  therefore never written, and the batch's fsync never returned. See `has_unwritten_sector`.
- Every length is checked against the available bytes before memory is allocated for it.

`raftkv.storage` describes how these structures make up a log.
"""

import enum
import struct
from collections.abc import Sequence

import msgspec
from msgspec import Struct

from raftkv.codec.checksum import crc32c
from raftkv.raft.types import Configuration, Entry, EntryId, EntryKind, SnapshotMeta

FORMAT_VERSION = 1
SEGMENT_MAGIC = b"raftkvWL"
DATA_OFFSET = 4096
"""Offset of a segment's first batch. The header has its own page so that no later write touches it."""
ALIGNMENT = 64
SECTOR_BYTES = 512

_SEGMENT = struct.Struct("<8sHHIQQQQQI")
_CRC = struct.Struct("<I")
_SALTED = struct.Struct("<QQIIBBHQQ")
_RECORD = struct.Struct("<IIIBBHQQ")
_BATCH = struct.Struct("<QQIIII")
_TRAILER = struct.Struct("<4sI")
_SALT = struct.Struct("<QQ")
_TYPE_AT = 12
_MAX_COUNTER = (1 << 63) - 1

SEGMENT_HEADER_BYTES = _SEGMENT.size + _CRC.size
RECORD_HEADER_BYTES = _RECORD.size
BATCH_HEADER_BYTES = RECORD_HEADER_BYTES + _BATCH.size
TRAILER_BYTES = _TRAILER.size

_TRAILER_MAGIC = b"\xa7end"
_ZERO_SECTOR = bytes(SECTOR_BYTES)
_SPARSE = 1
_COPY = 1


_encoder = msgspec.msgpack.Encoder()
_snapshot_decoder = msgspec.msgpack.Decoder(SnapshotMeta)
_configuration_decoder = msgspec.msgpack.Decoder(Configuration)


class RecordType(enum.IntEnum):
    """The type of a record. 0 is not a type, so zeroed space is never mistaken for a record."""

    BATCH = 1
    SEAL = 2
    ENTRY = 3
    RESET = 4
    """Records the installation of a snapshot that the log does not contain. The log restarts after the snapshot."""


class SegmentHeader(Struct, frozen=True):
    """The header at the start of a segment file.

    Attributes:
        group: the Raft group that owns the log.
        first_number: the number of the segment's first batch.
        checksum: the checksum of the batch before that one.
        last: the last log entry before this segment.
        copy: the first batch was copied from the preceding segment, which now ends before the original.
    """

    group: int
    id: int
    capacity: int
    first_number: int
    checksum: int
    last: EntryId
    copy: bool = False
    version: int = FORMAT_VERSION


class Record(Struct, frozen=True, gc=False):
    """A record's content. `kind` is the `EntryKind` for an entry record and 0 otherwise."""

    type: int
    kind: int
    index: int
    term: int
    payload: bytes


class RecordHeader(Struct, frozen=True, gc=False):
    """A record header that passed its checksum."""

    payload_crc: int
    length: int
    type: int
    kind: int
    index: int
    term: int


class LocatedRecord(Struct, frozen=True, gc=False):
    """A valid record and its offset in the segment."""

    offset: int
    record: Record


class BatchHeader(Struct, frozen=True, gc=False):
    """The header of a batch, or a seal if `seal` is set.

    Attributes:
        number: the batch's sequence number in the log. A seal has the number of the batch that it seals.
        commit: the commit index known when the batch was written.
        previous: the checksum of the preceding batch; for a seal, of the sealed batch.
        last: the last entry of the log, including this batch.
        body_bytes: the length of the batch after its 64-byte header.
        count: the number of records in the body.
        sparse: the body contains a sector's worth of consecutive zeroes.
    """

    number: int
    commit: int
    previous: int
    last: EntryId
    body_bytes: int = 0
    count: int = 0
    sparse: bool = False
    seal: bool = False


class EncodedBatch(Struct, frozen=True, gc=False):
    """An encoded batch, its checksum, and the file offset of each of its records."""

    data: bytes
    checksum: int
    offsets: list[int]


class Damage(Struct, frozen=True):
    """The first defect found in a batch.

    `entry` is the affected entry if its record header is valid. `after` is the last valid entry before it, if known.
    """

    offset: int
    what: str
    entry: EntryId | None = None
    after: EntryId | None = None


class SalvagedRecord(Struct, frozen=True, gc=False):
    """The recoverable parts of one record in a corrupt batch.

    `record` is set if the record is intact, and `header` if at least its header is. If the header is lost too, `index`
    is inferred from the neighboring records, `term` is set only if they allow a single value, and `offset` is
    approximate but unique.
    """

    offset: int
    index: int
    term: int | None
    header: RecordHeader | None = None
    record: Record | None = None


def encode_segment_header(header: SegmentHeader) -> bytes:
    """Encode the first `SEGMENT_HEADER_BYTES` of a segment file."""
    data = _SEGMENT.pack(
        SEGMENT_MAGIC,
        header.version,
        _COPY if header.copy else 0,
        header.group,
        header.id,
        header.capacity,
        header.first_number,
        header.last.index,
        header.last.term,
        header.checksum,
    )
    return data + _CRC.pack(crc32c(data))


def decode_segment_header(data: bytes) -> SegmentHeader | None:
    """Decode the header at the start of `data`, or return None if it is invalid. The caller checks the version."""
    if len(data) < SEGMENT_HEADER_BYTES:
        return None
    magic, version, flags, group, id_, capacity, first_number, index, term, checksum = _SEGMENT.unpack_from(data)
    (crc,) = _CRC.unpack_from(data, _SEGMENT.size)
    if magic != SEGMENT_MAGIC or crc32c(data[: _SEGMENT.size]) != crc or max(first_number, index, term) > _MAX_COUNTER:
        return None
    return SegmentHeader(
        group, id_, capacity, first_number, checksum, EntryId(index, term), bool(flags & _COPY), version
    )


def entry_record(entry: Entry) -> Record:
    """Convert a log entry to a record."""
    return Record(RecordType.ENTRY, entry.kind, entry.index, entry.term, entry.payload)


def record_entry(record: Record) -> Entry:
    """Convert an `ENTRY` record to a log entry. Raises `ValueError` if its fields are out of range."""
    if max(record.index, record.term) > _MAX_COUNTER:
        raise ValueError("the index or term is out of range")
    return Entry(record.index, record.term, EntryKind(record.kind), record.payload)


def reset_record(snapshot: SnapshotMeta) -> Record:
    """Return the record that restarts the log after `snapshot`."""
    return Record(RecordType.RESET, 0, snapshot.index, snapshot.term, _encoder.encode(snapshot))


def record_snapshot(record: Record) -> SnapshotMeta:
    """Decode a `RESET` record. Raises `ValueError` if the payload is invalid or disagrees with the header."""
    snapshot = _decoded(_snapshot_decoder, record)
    if (snapshot.index, snapshot.term) != (record.index, record.term):
        raise ValueError(f"it holds a snapshot of entry {snapshot.index} (term {snapshot.term})")
    return snapshot


def record_configuration(record: Record) -> Configuration:
    """Decode the payload of a `CONFIGURATION` entry's record. Raises `ValueError` if it is invalid."""
    return _decoded(_configuration_decoder, record)


def encoded_batch_bytes(records: Sequence[Record]) -> int:
    """Return the encoded length of a batch of `records`."""
    body = sum([RECORD_HEADER_BYTES + _padded(len(record.payload)) for record in records]) + TRAILER_BYTES
    return BATCH_HEADER_BYTES + body + -body % ALIGNMENT


def encode_wal_batch(segment: int, offset: int, head: BatchHeader, records: Sequence[Record]) -> EncodedBatch:
    """Encode `records` as a batch at `offset` in `segment`.

    The header's `body_bytes`, `count` and `sparse` are computed here; the values in `head` are ignored.
    """
    parts: list[bytes] = []
    offsets: list[int] = []
    position = offset + BATCH_HEADER_BYTES
    for record in records:
        offsets.append(position)
        padding = -len(record.payload) % 8
        parts += (encode_record_header(segment, position, record), record.payload, bytes(padding))
        position += RECORD_HEADER_BYTES + len(record.payload) + padding
    parts.append(bytes((offset - position - TRAILER_BYTES) % ALIGNMENT))
    body = b"".join(parts)
    first = _encode_batch_header(segment, offset, head, len(body) + TRAILER_BYTES, len(records), _ZERO_SECTOR in body)
    checksum = crc32c(body, crc32c(first))
    return EncodedBatch(b"".join((first, body, _TRAILER.pack(_TRAILER_MAGIC, checksum))), checksum, offsets)


def encode_seal(segment: int, offset: int, head: BatchHeader) -> bytes:
    """Encode a seal at `offset` in `segment`. The result is `BATCH_HEADER_BYTES` long."""
    return _encode_batch_header(segment, offset, head, 0, 0, False)


def encode_record_header(segment: int, offset: int, record: Record) -> bytes:
    """Encode the `RECORD_HEADER_BYTES` that precede the payload of `record` at `offset` in `segment`."""
    payload = record.payload
    salted = _SALTED.pack(
        segment, offset, crc32c(payload), len(payload), record.type, record.kind, 0, record.index, record.term
    )
    return _CRC.pack(crc32c(salted)) + salted[_SALT.size :]


def decode_record_header(segment: int, offset: int, data: bytes) -> RecordHeader | None:
    """Decode the record header at the start of `data`, or return None if it is not valid at this location."""
    if len(data) < RECORD_HEADER_BYTES:
        return None
    crc, payload_crc, length, type_, kind, _, index, term = _RECORD.unpack_from(data)
    if type_ == 0 or crc32c(_SALT.pack(segment, offset) + data[4:RECORD_HEADER_BYTES]) != crc:
        return None
    return RecordHeader(payload_crc, length, type_, kind, index, term)


def decode_batch_header(segment: int, offset: int, data: bytes) -> BatchHeader | None:
    """Decode the batch header or seal at the start of `data`, or return None if it is invalid."""
    header = decode_record_header(segment, offset, data)
    if header is None or header.type not in (RecordType.BATCH, RecordType.SEAL) or header.length != _BATCH.size:
        return None
    payload = data[RECORD_HEADER_BYTES:BATCH_HEADER_BYTES]
    if len(payload) < _BATCH.size or crc32c(payload) != header.payload_crc:
        return None
    number, commit, previous, body_bytes, count, flags = _BATCH.unpack(payload)
    return BatchHeader(
        number,
        commit,
        previous,
        EntryId(header.index, header.term),
        body_bytes,
        count,
        bool(flags & _SPARSE),
        header.type == RecordType.SEAL,
    )


def decode_wal_batch(
    segment: int, offset: int, head: BatchHeader, data: bytes
) -> tuple[list[LocatedRecord], int, Damage | None]:
    """Decode the batch in `data`, which runs from its header through its trailer.

    Returns:
        The records, the batch's checksum and None. For a corrupt batch: the valid records before the first defect, 0
        and the defect.
    """
    located: list[LocatedRecord] = []
    position = BATCH_HEADER_BYTES
    end = len(data) - TRAILER_BYTES
    if head.body_bytes % ALIGNMENT or len(data) != BATCH_HEADER_BYTES + head.body_bytes or end < position:
        return located, 0, Damage(offset, "the batch's length is invalid")
    last: EntryId | None = None
    for _ in range(head.count):
        where = offset + position
        header = decode_record_header(segment, where, data[position : position + RECORD_HEADER_BYTES])
        if header is None:
            return located, 0, Damage(where, "the header of a record does not match its checksum", after=last)
        entry = EntryId(header.index, header.term)
        begin = position + RECORD_HEADER_BYTES
        if header.type not in (RecordType.ENTRY, RecordType.RESET) or header.length > end - begin:
            return located, 0, Damage(where, "a record has an invalid type or length", entry, last)
        payload = data[begin : begin + header.length]
        if crc32c(payload) != header.payload_crc:
            return located, 0, Damage(where, "the payload of a record does not match its checksum", entry, last)
        located.append(LocatedRecord(where, Record(header.type, header.kind, header.index, header.term, payload)))
        position = begin + _padded(header.length)
        last = entry
    if not 0 <= end - position < ALIGNMENT:
        return located, 0, Damage(offset + position, "the records do not fill the batch", after=last)
    checksum = crc32c(data[:end])
    if (_TRAILER_MAGIC, checksum) != _TRAILER.unpack_from(data, end):
        return located, 0, Damage(offset + end, "the batch does not match its checksum", after=last)
    return located, checksum, None


def salvage_batch(segment: int, offset: int, head: BatchHeader, data: bytes) -> list[SalvagedRecord] | None:
    """Recover what can be known about each record of a batch that `decode_wal_batch` found corrupt.

    Returns None unless every record's index can be determined. Where record headers are lost, the surviving records,
    the record count and the batch's last entry must allow exactly one sequence of indices.
    """
    end = len(data) - TRAILER_BYTES
    if head.body_bytes % ALIGNMENT or len(data) != BATCH_HEADER_BYTES + head.body_bytes or end < BATCH_HEADER_BYTES:
        return None
    found = _valid_headers(segment, offset, head.count, data, end)
    lost = head.count - len(found)
    gaps = [0]  # the number of lost records before each surviving header, and after the last one
    ends = [
        BATCH_HEADER_BYTES,
        *(position + RECORD_HEADER_BYTES + _padded(header.length) for position, header in found),
    ]
    for (_, header), (position, later), stop in zip(found, found[1:], ends[1:], strict=False):
        gaps.append(later.index - header.index - 1 if position > stop else 0)
    if found:
        gaps.append(head.last.index - found[-1][1].index)
    gaps[0] = lost - sum(gaps)
    last = head.last if not found or gaps[-1] else EntryId(found[-1][1].index, found[-1][1].term)
    if last != head.last or min(gaps) < 0:
        return None
    records: list[SalvagedRecord] = []
    places: list[tuple[int, RecordHeader | None]] = [*found, (end, None)]
    for number, (count, begin, (position, after)) in enumerate(zip(gaps, ends, places, strict=True)):
        first = (after.index if after is not None else head.last.index + 1) - count
        if (
            count * RECORD_HEADER_BYTES > position - begin
            or (position > begin and after is not None and not count)
            or first < 1
        ):
            return None
        terms = (found[number - 1][1].term if number else None, after.term if after is not None else head.last.term)
        for place in range(count):
            is_last = after is None and place == count - 1
            term = terms[1] if is_last or terms[0] == terms[1] else None
            records.append(SalvagedRecord(offset + begin + 8 * place, first + place, term))
        if after is not None:
            payload = data[position + RECORD_HEADER_BYTES : position + RECORD_HEADER_BYTES + after.length]
            intact = crc32c(payload) == after.payload_crc
            record = Record(after.type, after.kind, after.index, after.term, payload) if intact else None
            records.append(SalvagedRecord(offset + position, after.index, after.term, after, record))
    return records


def largest_index(segment: int, offset: int, data: bytes) -> int:
    """Return the largest entry index in `data`, or 0. `data` starts at a batch whose header is lost."""
    written = data.rstrip(b"\0") + bytes(
        RECORD_HEADER_BYTES
    )  # scanning the segment's zeroed remainder would take seconds
    return max(
        [header.index for _, header in _valid_headers(segment, offset, len(data), written, len(data))], default=0
    )


def _valid_headers(segment: int, offset: int, count: int, data: bytes, end: int) -> list[tuple[int, RecordHeader]]:
    """Return the valid record headers of a batch that ends at `end`, with their positions in `data`.

    Trailing zeroes may have been stripped from `data`. After an invalid header, the search tries every multiple of 8.
    """
    found: list[tuple[int, RecordHeader]] = []
    position = BATCH_HEADER_BYTES
    while len(found) < count and position + RECORD_HEADER_BYTES <= min(end, len(data)):
        if data[position + _TYPE_AT] in (RecordType.ENTRY, RecordType.RESET):  # cheap test before the checksum
            header = decode_record_header(segment, offset + position, data[position : position + RECORD_HEADER_BYTES])
            if header is not None and _padded(header.length) <= end - position - RECORD_HEADER_BYTES:
                found.append((position, header))
                position += RECORD_HEADER_BYTES + _padded(header.length)
                continue
        position += 8
    return found


def has_unwritten_sector(offset: int, head: BatchHeader, data: bytes) -> bool:
    """Return whether a sector of the batch in `data` is all zeroes, which proves that it never reached the disk.

    A sparse batch gives no such proof. `data` may be shorter than the batch, for example at the end of the file.
    """
    if head.sparse:
        return False
    begin = 0
    while begin < len(data):
        end = begin + SECTOR_BYTES - (offset + begin) % SECTOR_BYTES
        if not any(data[begin:end]):
            return True
        begin = end
    return False


def find_batch_header(segment: int, offset: int, data: bytes, least_number: int) -> int | None:
    """Return the file offset of the first batch header or seal numbered `least_number` or higher, if any.

    `data` is the content of the segment from `offset` on.
    """
    for begin in range(-offset % ALIGNMENT, len(data) - BATCH_HEADER_BYTES + 1, ALIGNMENT):
        if data[begin + _TYPE_AT]:  # cheap test before the checksum
            head = decode_batch_header(segment, offset + begin, data[begin : begin + BATCH_HEADER_BYTES])
            if head is not None and head.number >= least_number:
                return offset + begin
    return None


def _encode_batch_header(
    segment: int, offset: int, head: BatchHeader, body_bytes: int, count: int, sparse: bool
) -> bytes:
    payload = _BATCH.pack(head.number, head.commit, head.previous, body_bytes, count, _SPARSE if sparse else 0)
    type_ = RecordType.SEAL if head.seal else RecordType.BATCH
    return encode_record_header(segment, offset, Record(type_, 0, head.last.index, head.last.term, payload)) + payload


def _decoded[Value](decoder: msgspec.msgpack.Decoder[Value], record: Record) -> Value:
    try:
        return decoder.decode(record.payload)
    except RecursionError as error:
        raise ValueError(str(error)) from error


def _padded(length: int) -> int:
    return length + -length % 8
