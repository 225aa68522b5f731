"""Reads the RDB files of Redis and Valkey. `raftkv.kv.rdb` decodes the values, and this module what surrounds them.

::

    "REDIS" and 4 digits, or "VALKEY" and 3
    opcodes with their operands, and keys: type u8, name, value
    0xFF, and the CRC-64 of all before it (0 with `rdbchecksum no`)
    from `redis-cli --rdb -`, the 40 hexadecimal digits that ended the transfer

A value does not state its length, so a file with an unknown type cannot be read. Only streams are held in memory whole.
"""

import io
import os
import re
import sys
from collections.abc import Iterator
from typing import IO, Final

from msgspec import structs

from raftkv.admin.reporter import SILENT, Reporter
from raftkv.admin.transfer.other_inputs import use_server
from raftkv.admin.transfer.rdb_notes import ONE_SHARD, field_notes
from raftkv.admin.transfer.rdb_old_types import OLD_TYPES
from raftkv.admin.transfer.records import BadFile, Element, Item, Library, Note, Record, Unsupported, in_parts
from raftkv.kv.rdb.crc64 import crc64
from raftkv.kv.rdb.format import REDIS_TYPES, VALKEY_TYPES, WITH_TTLS, Reader, refuse, uncounted
from raftkv.kv.rdb.stream_format import RDB_TYPES as STREAM_TYPES
from raftkv.kv.rdb.stream_format import encode_stream_dump, read_stream
from raftkv.kv.replies import CommandError
from raftkv.kv.rows.encoding import HASH, SORTED_SET, TYPE_NAMES
from raftkv.kv.types.stream import format_id
from raftkv.kv.versions import MACHINE_VERSION

SIGNATURE: Final = re.compile(rb"REDIS\d{4}|VALKEY\d{3}")
CHUNK_BYTES: Final = 1 << 18

_SIGNATURE_BYTES: Final = 9
_FIRST_WITH_CHECKSUM: Final = b"REDIS0005"
_FIRST_VALKEY_VERSION: Final = 80
_STRING, _MODULE = 0, 7
_REDIS_TYPES: Final = REDIS_TYPES | OLD_TYPES
_VALKEY_TYPES: Final = VALKEY_TYPES | OLD_TYPES
_FIRST_OPCODE: Final = 240
_SLOT_INFO, _FUNCTION = 244, 245
_MODULE_AUX, _IDLE, _FREQUENCY, _AUX, _RESIZE, _EXPIRY_MS, _EXPIRY_S, _SELECT, _END = range(247, 256)
_SKIPPED_NUMBERS: Final = {_SLOT_INFO: 3, _IDLE: 1, _RESIZE: 2}
_END_MARK: Final = re.compile(rb"[0-9a-f]{40}")
_END_MARK_BYTES: Final = 40


class _FileReader(Reader):
    """A `Reader` without limits, on a window of a file. The window always includes the next byte, for `string`."""

    def __init__(self, file: IO[bytes]) -> None:
        super().__init__(b"", sys.maxsize, sys.maxsize, uncounted, uncounted, sys.maxsize, MACHINE_VERSION)
        self._file = file
        self.size = file.seek(0, os.SEEK_END)
        self._start = file.seek(0)
        self._checksum = 0

    @property
    def offset(self) -> int:
        return self._start + self._at

    def checksum(self) -> int:
        return crc64(self._data[: self._at], self._checksum)

    def string(self) -> bytes:
        # A fast path for the uncompressed strings of up to 16 KiB that are inside the window.
        data, start = self._data, self._at + 1
        if start < len(data) and (size := data[start - 1]) < 0x80:
            if size >= 0x40:
                size, start = (size & 0x3F) << 8 | data[start], start + 1
            if (end := start + size) < len(data):
                self._at = end
                return data[start:end]
        return super().string()

    def take(self, size: int) -> bytes:
        at = self._at
        if at + size >= len(self._data):
            if self.offset + size > self.size:
                raise EOFError
            self._checksum, self._start = self.checksum(), self.offset
            self._data, at = self._data[at:] + self._file.read(size + CHUNK_BYTES), 0
        self._at = end = at + size
        return self._data[at:end]


def is_rdb_file(file: IO[bytes]) -> bool:
    """Return whether the seekable `file` begins as an RDB file."""
    file.seek(0)
    return SIGNATURE.match(file.read(_SIGNATURE_BYTES)) is not None


def read_rdb(file: IO[bytes], reporter: Reporter) -> Iterator[Item]:
    """Yield the content of the seekable `file`. Raises `BadFile`; the checksum is verified last."""
    reader = _FileReader(file)
    signature = reader.take(min(_SIGNATURE_BYTES, reader.size))
    if not SIGNATURE.fullmatch(signature):
        raise BadFile("it is not an RDB file, which begins with REDIS or VALKEY")
    db, expires_at_ms, key = 0, 0, None
    try:
        while (code := reader.take(1)[0]) != _END:
            if code < _FIRST_OPCODE:
                key = reader.string()
                if code == _STRING:
                    yield Record(key, reader.string(), 0, db, expires_at_ms)
                else:
                    yield from _collection(reader, code, Record(key, b"", 0, db, expires_at_ms), signature, reporter)
                expires_at_ms, key = 0, None
            elif code in (_EXPIRY_MS, _EXPIRY_S):
                width, unit_ms = (8, 1) if code == _EXPIRY_MS else (4, 1000)
                expires_at_ms = max(int.from_bytes(reader.take(width), "little", signed=True) * unit_ms, 1)
            elif code == _SELECT:
                db = reader.number()
            else:
                yield from _skip_opcode(reader, code, reporter)
        checksum = reader.checksum()
        if signature >= _FIRST_WITH_CHECKSUM and int.from_bytes(reader.take(8), "little") not in (0, checksum):
            raise BadFile("the file is corrupt: its checksum is wrong")
    except EOFError as error:
        raise BadFile(f"the file is truncated or corrupt at byte {reader.offset:,}", key=key) from error
    except CommandError as error:
        raise BadFile(f"the file is corrupt at byte {reader.offset:,}", key=key) from error
    rest = reader.take(min(reader.size - reader.offset, _END_MARK_BYTES + 1))
    if rest and not _END_MARK.fullmatch(rest):
        raise BadFile(f"more data follows the snapshot, as in an append-only file; {use_server(reporter)}")


def read_dump(payload: bytes, record: Record) -> Iterator[Item]:
    """Yield the parts of `record`, whose value is the DUMP `payload` of a collection. Raises `BadFile`."""
    is_valkey = int.from_bytes(payload[-10:-8], "little") >= _FIRST_VALKEY_VERSION
    reader = _FileReader(io.BytesIO(payload))
    try:
        yield from _collection(reader, reader.take(1)[0], record, b"VALKEY" if is_valkey else b"REDIS", SILENT)
    except (EOFError, CommandError) as error:
        raise BadFile("the payload is corrupt", key=record.key) from error


def _collection(reader: Reader, code: int, record: Record, signature: bytes, reporter: Reporter) -> Iterator[Item]:
    types = _VALKEY_TYPES if signature.startswith(b"VALKEY") else _REDIS_TYPES
    if code in types:
        kind, read = types[code]
        record.type = TYPE_NAMES[kind]
        width = 3 if code in WITH_TTLS else 2 if kind in (HASH, SORTED_SET) else 1
        elements: Iterator[Element] = zip(*[iter(read(reader))] * width, strict=True)
        if code in WITH_TTLS:
            elements = (each[:2] if each[2] == b"0" else each for each in elements)
        yield from in_parts(record, elements)
    elif bytes([code]) in STREAM_TYPES:
        content = read_stream(reader, code)
        groups = [structs.replace(each, read=-1) if each.read is None else each for each in content.groups]
        record.type, record.stream = "stream", encode_stream_dump(structs.replace(content, entries=[], groups=groups))
        yield from in_parts(record, ((format_id(entry_id), *fields) for entry_id, fields in content.entries))
    elif code == _MODULE:
        _skip_module_data(reader)
        yield Unsupported("it has the type of a module, and raftkv has no modules", record.db, record.key)
    else:
        raise BadFile(f"raftkv cannot read or skip its RDB type {code}; {use_server(reporter)}", key=record.key)


def _skip_opcode(reader: _FileReader, code: int, reporter: Reporter) -> Iterator[Library | Note]:
    if code == _SLOT_INFO:
        yield ONE_SHARD
    if code in _SKIPPED_NUMBERS:
        for _ in range(_SKIPPED_NUMBERS[code]):
            reader.number()
    elif code == _FREQUENCY:
        reader.take(1)
    elif code == _AUX:
        yield from field_notes(reader.string(), reader.string(), reporter)
    elif code == _MODULE_AUX:
        _skip_module_data(reader)
    elif code == _FUNCTION:
        yield Library(reader.string())
    else:
        raise BadFile(f"raftkv does not know the RDB opcode {code} at byte {reader.offset:,}; {use_server(reporter)}")


def _skip_module_data(reader: Reader) -> None:
    """Skip a module's ID and its tagged values: integers (1, 2), a float (3), a double (4) or a string (5)."""
    reader.number()
    while tag := reader.number():
        if tag in (1, 2):
            reader.number()
        elif tag in (3, 4):
            reader.take(4 if tag == 3 else 8)
        elif tag == 5:
            reader.string()
        else:
            refuse()
