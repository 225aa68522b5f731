"""A *log segment*: an uploaded file with consecutive log entries, each with the digest after it.

A segment is written once, under a random id, and its name has the id of the segment that it continues. The name is
repeated inside the file, so a segment that was renamed or copied from another log does not pass for another.
"""

import re
import secrets
import struct
import zlib
from typing import Annotated, BinaryIO, Final, NamedTuple

import msgspec
from msgspec import Meta, Struct

from raftkv.backup.full.encryption import SALT_BYTES, Cipher
from raftkv.backup.full.manifest import Claim
from raftkv.backup.full.pages import MAX_PAGE_BYTES
from raftkv.backup.history.spans import Record
from raftkv.errors import BackupError

ROOT: Final = "0" * 16
"""The parent of a segment that continues no other."""
MAGIC: Final = b"raftkvLP"
FORMAT_VERSION: Final = 1

_NAME: Final = re.compile(r"([0-9]{1,13})-([0-9]{1,18})-([0-9]{1,18})-([0-9a-f]{16})-([0-9a-f]{16})")
_FIELDS: Final = struct.Struct("<8sH16sQII")
_HEADER_BYTES: Final = _FIELDS.size + 4
_CHUNK_BYTES: Final = 1 << 20
_NO_SALT: Final = bytes(SALT_BYTES)


class DamagedLogSegment(BackupError):
    """A segment is not as it was written."""


class TornLogSegment(DamagedLogSegment):
    """A segment lacks its end, as after an interrupted upload."""


class OtherKey(BackupError):
    """A segment is intact, but was not written with this passphrase."""


class LogSegment(NamedTuple):
    """The name of the segment with the entries above `after`, up to `last`. `clock_ms` is the log's clock at `last`."""

    clock_ms: int
    after: int
    last: int
    id: str
    parent: str

    def __str__(self) -> str:
        return "-".join(map(str, self))

    @property
    def order(self) -> tuple[int, int]:
        """Greater for a newer segment. The clock decides, because directories that are put back reuse indexes."""
        return self.clock_ms, self.last


def parse_name(name: str) -> LogSegment | None:
    """Return the segment that has the file name `name`, or None if that is no name of a segment."""
    if (found := _NAME.fullmatch(name)) is None:
        return None
    segment = LogSegment(int(found[1]), int(found[2]), int(found[3]), found[4], found[5])
    return segment if str(segment) == name and segment.after <= segment.last else None


class Point(Struct, frozen=True, array_like=True):
    """The state after the entry `index`. `digest` is empty if it is not known."""

    index: int
    clock_ms: int
    digest: bytes


class Content(Struct, frozen=True, array_like=True):
    """The `records` that follow the state `start`. `offset_ms` is the wall clock minus the log's clock."""

    start: Point
    offset_ms: Annotated[int, Meta(gt=-(1 << 45), lt=1 << 45)]
    records: list[Record]
    claim: Claim | None = None
    """Identifies the late segment of a fenced node, if retention has deleted the rest of its log."""

    def point(self, index: int) -> Point:
        """Return the state after the entry `index`, which is `start` or one of `records`."""
        if index == self.start.index:
            return self.start
        record = self.records[index - self.start.index - 1]
        return Point(record.index, record.clock_ms, record.digest)

    @property
    def end(self) -> Point:
        """The state after the last record."""
        return self.point(self.start.index + len(self.records))


def new_segment(parent: str, content: Content) -> LogSegment:
    """Return an unused name for the segment with `content`."""
    return LogSegment(content.end.clock_ms, content.start.index, content.end.index, secrets.token_hex(8), parent)


def framed(salt: bytes, number: int, payload: bytes) -> bytes:
    """Return the file with `payload`."""
    fields = _FIELDS.pack(MAGIC, FORMAT_VERSION, salt, number, len(payload), zlib.crc32(payload))
    return fields + zlib.crc32(fields).to_bytes(4, "little") + payload


def _has_header(data: bytes) -> bool:
    checksum = zlib.crc32(data[: _FIELDS.size]).to_bytes(4, "little")
    return data.startswith(MAGIC) and checksum == data[_FIELDS.size : _HEADER_BYTES]


def read_framed(file: BinaryIO) -> bytes:
    """Return the file of a segment. If it is longer than its header allows, return only enough to show the damage."""
    data = bytearray(start := file.read(_CHUNK_BYTES))
    if len(start) == _CHUNK_BYTES and _has_header(start):
        *_, length, _ = _FIELDS.unpack_from(start)
        while len(data) - _HEADER_BYTES <= length <= MAX_PAGE_BYTES and (chunk := file.read(_CHUNK_BYTES)):
            data += chunk
    return bytes(data)


def is_torn(data: bytes) -> bool:
    """Return whether the file `data` lacks its end. This needs no key."""
    try:
        _unframed(data)
    except BackupError as error:
        return isinstance(error, TornLogSegment)
    return False


def _unframed(data: bytes) -> tuple[bytes, int, bytes]:
    if len(data) < _HEADER_BYTES or not any(data):  # a power failure can leave zeros
        raise TornLogSegment("it is incomplete")
    _, version, salt, number, length, checksum = _FIELDS.unpack_from(data)
    if not _has_header(data) or length > MAX_PAGE_BYTES:
        raise DamagedLogSegment("its header is damaged")
    if version != FORMAT_VERSION:
        raise BackupError(f"upgrade raftkv: it has format {version}, this release knows {FORMAT_VERSION}")
    payload = data[_HEADER_BYTES:]
    if len(payload) < length:
        raise TornLogSegment("it is incomplete")
    if zlib.crc32(payload) != checksum:
        raise DamagedLogSegment("it is damaged: its checksum is wrong")
    return salt, number, payload


_decode_body: Final = msgspec.msgpack.Decoder(tuple[str, Content]).decode


def _fits(segment: LogSegment, content: Content) -> bool:
    """Return whether `content` has exactly the entries that the name `segment` states, and a digest at both ends."""
    start, records = content.start, content.records
    return (
        all(record.index == index for index, record in enumerate(records, start.index + 1))
        and (start.index, content.end.index, content.end.clock_ms) == (segment.after, segment.last, segment.clock_ms)
        and bool(start.digest and content.end.digest)
    )


class Keys:
    """The keys that a passphrase gives for segments. Use them in one thread.

    Deriving a key is too slow for each segment. So a writer has one salt, and counts its segments to get their nonces.
    """

    def __init__(self, passphrase: bytes | None) -> None:
        self._passphrase = passphrase
        self._salt = _NO_SALT if passphrase is None else secrets.token_bytes(SALT_BYTES)
        self._count = 0
        self._ciphers: dict[bytes, Cipher] = {}

    def prepare(self) -> None:
        """Derive the key for writing now."""
        if self._passphrase is not None:
            self._cipher(self._passphrase, self._salt)

    def encrypt(self, payload: bytes) -> tuple[bytes, int, bytes]:
        """Return the salt, the next number, and `payload`, which stays as it is without a passphrase."""
        self._count += 1
        if self._passphrase is not None:
            payload = self._cipher(self._passphrase, self._salt).encrypt(self._count, payload)
        return self._salt, self._count, payload

    def decrypt(self, salt: bytes, number: int, payload: bytes) -> bytes:
        """The inverse of `encrypt`. Raises `OtherKey`."""
        if self._passphrase is None:
            if salt != _NO_SALT:
                raise OtherKey("it is encrypted; give its key with --key-file")
            return payload
        if salt == _NO_SALT:  # anybody who can write to the location could have added it
            raise OtherKey(
                "a key was given, but it is not encrypted; omit the key to accept that, or encrypt the state with "
                "`raftkv backup rollback --new-key-file`"
            )
        try:
            return self._cipher(self._passphrase, salt).decrypt(number, payload)
        except BackupError:
            raise OtherKey("the key is wrong; give the passphrase that the nodes had, with --key-file") from None

    def _cipher(self, passphrase: bytes, salt: bytes) -> Cipher:
        if salt not in self._ciphers:
            self._ciphers[salt] = Cipher(passphrase, salt)
        return self._ciphers[salt]


class LogSegmentCodec:
    """Encodes and decodes the segments of the log `log_name`."""

    def __init__(self, log_name: str, keys: Keys) -> None:
        self._log_name = log_name
        self._keys = keys

    def encode(self, segment: LogSegment, content: Content) -> bytes:
        """Return the file of `segment`."""
        fields = content if content.claim else (content.start, content.offset_ms, content.records)
        body = msgspec.msgpack.encode((f"{self._log_name}/{segment}", fields))
        return framed(*self._keys.encrypt(zlib.compress(body, 1)))

    def decode(self, segment: LogSegment, data: bytes) -> Content:
        """Return the content of the file `data`.

        Raises:
            DamagedLogSegment, OtherKey: see those classes.
            BackupError: a newer release wrote it.
        """
        payload = self._keys.decrypt(*_unframed(data))
        try:
            name, content = _decode_body(zlib.decompressobj().decompress(payload, MAX_PAGE_BYTES))
        except (zlib.error, ValueError, RecursionError) as error:
            raise DamagedLogSegment(f"it is damaged: {error}") from error
        if name != f"{self._log_name}/{segment}" or not _fits(segment, content):
            raise DamagedLogSegment("it is damaged: it does not hold what its name says")
        return content
