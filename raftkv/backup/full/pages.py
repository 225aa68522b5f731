"""The data file of a backup: a sequence of pages, each a batch of consecutive rows.

A *page* is a msgpack array of alternating keys and values; nodes send it in this form. In the file it is compressed,
optionally encrypted, and put after a header. A length is trusted only after its checksum, so damage cannot cause a
large allocation.
"""

import struct
import zlib
from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from raftkv.backup.full.encryption import Cipher
from raftkv.errors import BackupError
from raftkv.kv.rows.store import Rows

DATA_FILE: Final = "data.bin"

PAGE_ROWS: Final = 512
PAGE_BYTES: Final = 256 << 10
"""A page ends with the row that reaches either limit. A node reads one in about a millisecond."""

MAX_PAGE_BYTES: Final = 1 << 30
"""A limit for readers. It is larger than any row."""

_END: Final = b"\xff"
"""Sorts after every row key, because those start with a letter."""

_FIELDS: Final = struct.Struct("<II")
_HEADER_BYTES: Final = _FIELDS.size + 4
_decoder: Final = msgspec.msgpack.Decoder(list[bytes])


def read_page(rows: Rows, start: bytes) -> tuple[bytes, bytes] | None:
    """Return the page that begins at the key `start` and the start of the next, or None if there are no more rows."""
    items: list[bytes] = []
    size = 0
    for key, value in rows.scan(start, _END, limit=PAGE_ROWS):
        items += (key, value)
        size += len(key) + len(value)
        if size >= PAGE_BYTES:
            break
    return (msgspec.msgpack.encode(items), items[-2] + b"\0") if items else None


def pages_of(rows: Rows) -> Iterator[bytes]:
    """Yield all pages of `rows`."""
    start = b""
    while (found := read_page(rows, start)) is not None:
        page, start = found
        yield page


def decode_page(page: bytes) -> dict[bytes, bytes]:
    """Return the rows of `page`, in order.

    Raises:
        BackupError: it is not a page.
    """
    try:
        items = _decoder.decode(page)
    except (ValueError, RecursionError) as error:
        raise BackupError(f"a page of the data is invalid: {error}") from error
    keys = items[::2]
    rows = dict(zip(keys, items[1::2], strict=False))
    if not rows or 2 * len(rows) != len(items) or keys != sorted(keys):
        raise BackupError("a page of the data does not hold rows in ascending order")
    return rows


def frame(number: int, page: bytes, cipher: Cipher | None) -> bytes:
    """Return the bytes that stand for the page `number` in the file."""
    payload = zlib.compress(page, 1)
    if cipher is not None:
        payload = cipher.encrypt(number, payload)
    fields = _FIELDS.pack(len(payload), zlib.crc32(payload))
    return fields + zlib.crc32(fields).to_bytes(4, "little") + payload


def unframe(read: Callable[[int], bytes], size: int, cipher: Cipher | None) -> Iterator[bytes]:
    """Yield the pages of a file of `size` bytes. `read` returns its next bytes, fewer than asked for only at its end.

    Raises:
        BackupError: the file is damaged, or has another size.
    """
    offset = number = 0

    def take(count: int) -> bytes:
        data = read(count)
        if len(data) != count:
            raise BackupError(f"{DATA_FILE} is truncated: it has fewer than the {size} bytes that the manifest states")
        return data

    while offset < size:
        damaged = BackupError(f"{DATA_FILE} is damaged in the page at offset {offset}")
        header = take(_HEADER_BYTES)
        length, checksum = _FIELDS.unpack_from(header)
        offset += _HEADER_BYTES + length
        intact = zlib.crc32(header[: _FIELDS.size]) == int.from_bytes(header[_FIELDS.size :], "little")
        if not intact or offset > size or length > MAX_PAGE_BYTES:
            raise damaged
        payload = take(length)
        if zlib.crc32(payload) != checksum:
            raise damaged
        inflater = zlib.decompressobj()
        try:
            page = inflater.decompress(payload if cipher is None else cipher.decrypt(number, payload), MAX_PAGE_BYTES)
        except zlib.error as error:
            raise damaged from error
        if not inflater.eof or inflater.unused_data:
            raise damaged
        yield page
        number += 1
    if read(1):
        raise BackupError(f"{DATA_FILE} is damaged: it has more than the {size} bytes that the manifest states")
