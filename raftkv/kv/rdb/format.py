"""The payload of DUMP and RESTORE: one value in Redis's RDB format.

::

    type u8, value, version u16, checksum u64     the last two are little-endian; the CRC-64 covers all before it

The encoder writes the plain encoding of each type, which every Redis that knows the version can read. The decoder reads
every encoding of strings, lists, hashes, sets and sorted sets that Redis has written since 4.0: plain sequences,
intsets, ziplists and listpacks, with each string raw, integer-encoded or LZF-compressed. Streams are in
`kv.rdb.stream_format`.

What the decoder accepts is a machine rule. Version 1 lacks RDB types 22, 23, 26 and 27, and the short form of a
listpack's boundary lengths (`is_boundary`).

This module knows nothing of keys or rows. It checks every length against the input and the caller's limits before it
allocates. It also limits the number of LZF tokens, because each takes time to decode however short it is.
"""

import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NoReturn

from msgspec import Struct

from raftkv.kv.algorithms.floats import parse_score
from raftkv.kv.arguments import parse_integer
from raftkv.kv.limits.size_limits import SIZE_LIMITS
from raftkv.kv.rdb.crc64 import crc64
from raftkv.kv.replies import fail
from raftkv.kv.rows.encoding import HASH, LIST, SET, SORTED_SET, STRING
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.kv.versions.rules import RULES

VERSION: Final = 10
"""The RDB version of Redis 7.0."""

_FIRST_VALKEY_VERSION: Final = 80
"""Valkey numbers its own RDB versions from here. From type 22 on, its types differ from those of Redis."""

_FOOTER: Final = struct.Struct("<HQ")
_PLAIN: Final = {STRING: 0, LIST: 1, SET: 2, HASH: 4, SORTED_SET: 5}
"""The RDB type byte of each type's plain encoding."""
_NUMBERS: Final = (struct.Struct("<b"), struct.Struct("<h"), struct.Struct("<i"))
"""The integer encodings of strings, for the markers 0xC0, 0xC1 and 0xC2."""
_COMPRESSED: Final = 0xC3
_DOUBLE: Final = struct.Struct("<d")

Counter = Callable[[int], None]
"""Counts steps, and raises when they are too many: `Budget.step` or `Budget.work`."""

_CHECKSUM_SHIFT: Final = 5
"""The checksum of 2**5 bytes is one step of work."""

_EXPANDED_SHIFT: Final = 8
"""Producing 2**8 bytes from compressed ones is one step of work."""

MAX_LZF_TOKENS: Final = SIZE_LIMITS.lzf_tokens
"""The most LZF tokens in one value, at the newest version. Text has one token per 4 to 7 bytes."""
_TOKENS_SHIFT: Final = 2
"""Decoding 2**2 LZF tokens is one step (`kv.limits.cost_limits`)."""


class Content(Struct, frozen=True):
    """A decoded value.

    Attributes:
        kind: its type code.
        elements: the string itself, the elements of a collection, or a hash's alternating fields and values.
        scores: the scores of a sorted set.
        due_ms: each hash field's expiry as a Unix time in ms, or 0; empty if no field expires.
    """

    kind: int
    elements: list[bytes]
    scores: list[float] = []
    due_ms: list[int] = []


def encode_dump(content: Content) -> bytes:
    """Encode a value as a DUMP payload."""
    parts = [bytes([_PLAIN[content.kind]])]
    if content.kind != STRING:
        parts.append(encode_length(len(content.elements) // (2 if content.kind == HASH else 1)))
    strings = map(encode_string, content.elements)
    if content.kind == SORTED_SET:
        parts += (part for element in zip(strings, map(_DOUBLE.pack, content.scores), strict=True) for part in element)
    else:
        parts += strings
    return with_footer(parts)


def with_footer(parts: Sequence[bytes], rdb_version: int = VERSION) -> bytes:
    """Join `parts`, and append the version and the checksum."""
    data = b"".join(parts) + rdb_version.to_bytes(2, "little")
    return data + crc64(data).to_bytes(8, "little")


def encode_string(data: bytes) -> bytes:
    """Encode a string, as an integer if possible."""
    number = parse_integer(data) if len(data) <= 11 else None
    if number is not None:
        for mark, form in enumerate(_NUMBERS, 0xC0):
            if -(1 << 8 * form.size - 1) <= number < 1 << 8 * form.size - 1:
                return bytes([mark]) + form.pack(number)
    return encode_length(len(data)) + data


def encode_length(size: int) -> bytes:
    """Encode a length, or any number below 2**64."""
    if size < 1 << 6:
        return size.to_bytes()
    if size < 1 << 14:
        return (1 << 14 | size).to_bytes(2)
    return b"\x80" + size.to_bytes(4) if size < 1 << 32 else b"\x81" + size.to_bytes(8)


def uncounted(steps: int) -> None:
    """The `Counter` of a caller without a budget."""


def decode_dump(
    data: bytes,
    max_bytes: int,
    max_elements: int,
    step: Counter = uncounted,
    work: Counter = uncounted,
    max_tokens: int = MAX_LZF_TOKENS,
    version: int = MACHINE_VERSION,
) -> Content:
    """Decode a DUMP payload.

    Args:
        data: the payload.
        max_bytes: the limit on the size of the value.
        max_elements: the limit on its number of elements.
        step: charges for decompression.
        work: charges for the rest of the decoding, which is done even if the value is then discarded.
        max_tokens: the limit on its LZF tokens.
        version: the machine version whose rules apply.

    Raises:
        CommandError: the payload is invalid or over a limit, or a counter refused.
    """
    reader = open_payload(data, max_bytes, max_elements, step, work, max_tokens, version)
    form = reader.take(1)[0]
    kind, read = _rdb_types(data, version).get(form) or refuse()
    elements = list(read(reader))
    reader.end()
    scores: list[float] = []
    due_ms: list[int] = []
    if form in WITH_TTLS:
        due_ms = [_time(text) for text in elements[2::3]]
        elements = [part for at, part in enumerate(elements) if at % 3 < 2]
    if kind == SORTED_SET:
        elements, scores = elements[::2], [_score(text) for text in elements[1::2]]
    names = elements[::2] if kind == HASH else elements if kind in (SET, SORTED_SET) else []
    if not elements or len(set(names)) != len(names):
        refuse()
    return Content(kind, elements, scores, due_ms if any(due_ms) else [])


def _rdb_types(data: bytes, version: int) -> _Types:
    """Return the types that the payload `data` can have at the machine `version`."""
    if not RULES[version].knows_newer_dumps:
        return _RDB_TYPES
    rdb_version, _ = _FOOTER.unpack(data[-_FOOTER.size :])
    return VALKEY_TYPES if rdb_version >= _FIRST_VALKEY_VERSION else REDIS_TYPES


def open_payload(
    data: bytes, max_bytes: int, max_elements: int, step: Counter, work: Counter, max_tokens: int, version: int
) -> Reader:
    """Verify the checksum of `data` and return a reader for its value. The arguments are as for `decode_dump`.

    Raises:
        CommandError: the checksum is wrong.
    """
    work(len(data) >> _CHECKSUM_SHIFT)
    if len(data) < _FOOTER.size or crc64(data[:-8]) != int.from_bytes(data[-8:], "little"):
        fail("DUMP payload version or checksum are wrong")
    return Reader(data[: -_FOOTER.size], max_bytes, max_elements, step, work, max_tokens, version)


def refuse() -> NoReturn:
    """Raise Redis's error for a malformed payload."""
    fail("Bad data format")


def _score(text: bytes) -> float:
    number = parse_score(text)
    return refuse() if number is None else number


def _time(text: bytes) -> int:
    number = parse_integer(text)
    return refuse() if number is None or number < 0 else number


class Reader:
    """Reads a payload sequentially, and enforces the limits on its size."""

    def __init__(
        self,
        data: bytes,
        max_bytes: int,
        max_elements: int,
        step: Counter,
        work: Counter,
        max_tokens: int,
        version: int,
    ) -> None:
        self._version = version
        self._work = work
        self._data = data
        self._at = 0
        self._max_bytes = self._bytes_left = max_bytes
        self._max_elements = self._elements_left = max_elements
        self._max_tokens = self._tokens_left = max_tokens
        self.step = step

    def take(self, size: int) -> bytes:
        """Read the next `size` bytes."""
        taken = self._data[self._at : self._at + size]
        if len(taken) != size:
            refuse()
        self._at += size
        return taken

    @property
    def at_end(self) -> bool:
        """Whether the whole payload has been read."""
        return self._at == len(self._data)

    def end(self) -> None:
        """Check that the whole payload has been read."""
        if not self.at_end:
            refuse()

    def grow(self, size: int) -> None:
        """Count `size` more bytes against the limit."""
        self._bytes_left -= size
        if self._bytes_left < 0:
            fail(f"the value exceeds the size limit of RESTORE, {self._max_bytes} bytes")

    def number(self) -> int:
        """Read a length."""
        first = self.take(1)[0]
        if first < 0x40:
            return first
        if first < 0x80:
            return (first & 0x3F) << 8 | self.take(1)[0]
        if first in (0x80, 0x81):
            return int.from_bytes(self.take(4 if first == 0x80 else 8))
        return refuse()

    def string(self) -> bytes:
        """Read a string in any encoding."""
        mark = self._data[self._at : self._at + 1]
        if mark < b"\xc0":
            size = self.number()
            self.grow(size)
            return self.take(size)
        self._at += 1
        if mark[0] == _COMPRESSED:
            packed, size = self.number(), self.number()
            self.grow(size)
            self._work(size >> _EXPANDED_SHIFT)
            found, tokens = _decompressed(self.take(packed), size, self._tokens_left, self._max_tokens)
            self._tokens_left -= tokens
            self.step(tokens >> _TOKENS_SHIFT)
            return found
        if mark[0] > _COMPRESSED:
            refuse()
        form = _NUMBERS[mark[0] - 0xC0]
        return b"%d" % int.from_bytes(self.take(form.size), "little", signed=True)

    def counted(self, each: int = 1) -> range:
        """Read an element count, and return a range over its strings, `each` per element."""
        count = self.number()
        self.add(count)
        return range(count * each)

    def nodes(self) -> range:
        """Read a node count. A useful node holds at least one element, so the count is checked against the element
        limit."""
        count = self.number()
        self.add(count)
        self.add(-count)
        return range(count)

    def add(self, count: int) -> None:
        """Count `count` more elements against the limit."""
        self._elements_left -= count
        if self._elements_left < 0:
            fail(f"the value exceeds the element limit of RESTORE, {self._max_elements} elements")
        self._work(max(count, 0))

    def listpack(self, data: bytes) -> Iterator[bytes]:
        """Yield the items of the listpack `data`."""
        return _iter_listpack(data, accepts_short=RULES[self._version].knows_newer_dumps)

    def packed(self, entries: Callable[[bytes], Iterator[bytes]], each: int) -> list[bytes]:
        """Read a string and unpack its items with `entries`. `each` items make one element."""
        found: list[bytes] = []
        for entry in entries(self.string()):
            self.add(len(found) % each == 0)
            self.grow(len(entry))
            found.append(entry)
        return found if len(found) % each == 0 else refuse()


def _decompressed(data: bytes, size: int, tokens_left: int, max_tokens: int) -> tuple[bytes, int]:
    """Decompress LZF `data` to `size` bytes. Also return the number of tokens (literal runs and back references)."""
    made = bytearray()
    at = tokens = 0
    try:
        while at < len(data):
            tokens += 1
            if tokens > tokens_left:
                fail(
                    f"the value takes too long to decompress: the limit is {max_tokens} LZF tokens; "
                    "set rdbcompression to no on the server that dumps it"
                )
            head = data[at]
            if head < 0x20:
                following = at + head + 2
                made += data[at + 1 : following]
                at = following
                continue
            count = (head >> 5) + 2
            if count == 9:
                at += 1
                count += data[at]
            back = ((head & 0x1F) << 8 | data[at + 1]) + 1
            at += 2
            start = len(made) - back
            if start < 0 or len(made) > size:
                refuse()
            made += made[start : start + count] if back >= count else (made[start:] * (1 + count // back))[:count]
    except IndexError:
        refuse()
    return (bytes(made), tokens) if len(made) == size and at == len(data) else refuse()


# Packed encodings


def _iter_intset(data: bytes) -> Iterator[bytes]:
    width, count = int.from_bytes(data[:4], "little"), int.from_bytes(data[4:8], "little")
    if width not in (2, 4, 8) or len(data) != 8 + width * count:
        refuse()
    for at in range(8, len(data), width):
        yield b"%d" % int.from_bytes(data[at : at + width], "little", signed=True)


def _iter_listpack(data: bytes, *, accepts_short: bool) -> Iterator[bytes]:
    """Yield the items of a listpack. Each is an encoding byte, the data, and their combined length, stored to be read
    backwards."""
    at = 6
    while data[at : at + 1] not in (b"", b"\xff"):
        start, head = at, data[at]
        at += 1
        if head < 0x80:
            yield b"%d" % head
        elif head < 0xC0:
            yield _slice(data, at, head & 0x3F)
            at += head & 0x3F
        elif head < 0xE0:
            number = (head & 0x1F) << 8 | _slice(data, at, 1)[0]
            yield b"%d" % (number - (1 << 13) if number >= 1 << 12 else number)
            at += 1
        elif head < 0xF1:
            width = 1 if head < 0xF0 else 4
            size = (
                (head & 0xF) << 8 | _slice(data, at, 1)[0]
                if width == 1
                else int.from_bytes(_slice(data, at, 4), "little")
            )
            yield _slice(data, at + width, size)
            at += width + size
        elif head < 0xF5:
            width = (2, 3, 4, 8)[head - 0xF1]
            yield b"%d" % int.from_bytes(_slice(data, at, width), "little", signed=True)
            at += width
        else:
            refuse()
        size = at - start
        # The long form of a boundary length begins with 0x00, and the short form with 0x7F.
        at += backlen_size(size) - (is_boundary(size) and accepts_short and data[at : at + 1] == b"\x7f")
    if at != len(data) - 1:
        refuse()


def backlen_size(size: int) -> int:
    """Return how many bytes a listpack uses for the trailing length of an item of `size` bytes.

    For a boundary length, this is the long form.
    """
    return 1 + (size >= 1 << 7) + sum(size >= (1 << bits) - 1 for bits in (14, 21, 28))


def is_boundary(size: int) -> bool:
    """Whether `size` is the largest trailing length that fits 2, 3 or 4 bytes.

    Redis 8.8 and Valkey 9.1 write it in those bytes (the short form), and Redis 7.0 with one more (the long form). Each
    crashes on reading the other form.
    """
    return size in (0x3FFF, 0x1FFFFF, 0xFFFFFFF)


def _iter_ziplist(data: bytes) -> Iterator[bytes]:
    """Yield the items of a ziplist. Each is the length of the previous item, an encoding byte, and the data."""
    at = 10
    while data[at : at + 1] not in (b"", b"\xff"):
        at += 5 if data[at] == 0xFE else 1
        head = _slice(data, at, 1)[0]
        at += 1
        if head < 0xC0:
            width = (0, 1, 4)[head >> 6]
            size = int.from_bytes(_slice(data, at, width)) | (0 if width == 4 else (head & 0x3F) << 8 * width)
            yield _slice(data, at + width, size)
            at += width + size
        elif 0xF1 <= head <= 0xFD:
            yield b"%d" % (head - 0xF1)
        else:
            width = _WIDTHS.get(head) or refuse()
            yield b"%d" % int.from_bytes(_slice(data, at, width), "little", signed=True)
            at += width
    if at != len(data) - 1:
        refuse()


_WIDTHS: Final = {0xC0: 2, 0xD0: 4, 0xE0: 8, 0xF0: 3, 0xFE: 1}
"""The width in bytes of a ziplist integer, by its encoding byte."""


def _slice(data: bytes, at: int, size: int) -> bytes:
    found = data[at : at + size]
    return found if len(found) == size else refuse()


# RDB types


def _strings(each: int) -> Callable[[Reader], Iterable[bytes]]:
    return lambda reader: (reader.string() for _ in reader.counted(each))


def _packed(entries: Callable[[bytes], Iterator[bytes]], each: int = 1) -> Callable[[Reader], Iterable[bytes]]:
    return lambda reader: reader.packed(entries, each)


def _listpack(each: int = 1) -> Callable[[Reader], Iterable[bytes]]:
    return lambda reader: reader.packed(reader.listpack, each)


def _scored(reader: Reader) -> Iterable[bytes]:
    """Read members with binary double scores."""
    for _ in reader.counted():
        yield from (reader.string(), repr(_DOUBLE.unpack(reader.take(8))[0]).encode())


def _hash_with_ttls(reader: Reader) -> Iterable[bytes]:
    """Read (field, value, expiry time) triples. A time is stored as its offset from the earliest one plus 1, or 0 for
    none."""
    first_ms = int.from_bytes(reader.take(8), "little")
    for _ in reader.counted():
        later_ms = reader.number()
        yield from (reader.string(), reader.string(), b"%d" % (first_ms + later_ms - 1 if later_ms else 0))


def _early_hash_with_ttls(reader: Reader) -> Iterable[bytes]:
    """Read (field, value, expiry time) triples as the release candidates of Redis 7.4 wrote them: the time first."""
    for _ in reader.counted():
        expires_at_ms = reader.number()
        yield from (reader.string(), reader.string(), b"%d" % expires_at_ms)


def _valkey_hash_with_ttls(reader: Reader) -> Iterable[bytes]:
    """Read (field, value, expiry time) triples. A time has 8 bytes, and is -1 for none."""
    for _ in reader.counted():
        yield from (reader.string(), reader.string())
        expires_at_ms = int.from_bytes(reader.take(8), "little", signed=True)
        yield b"0" if expires_at_ms == -1 else b"%d" % (expires_at_ms or 1)  # here, 0 is a time in the past


def _listpack_with_ttls(reader: Reader) -> Iterable[bytes]:
    """Read (field, value, expiry time) triples from a listpack, where the times are absolute."""
    reader.take(8)  # skip the earliest expiry time
    return reader.packed(reader.listpack, 3)


def _quicklist(reader: Reader) -> Iterable[bytes]:
    """Read a quicklist of ziplists."""
    return (element for _ in reader.nodes() for element in reader.packed(_iter_ziplist, 1))


def _quicklist_2(reader: Reader) -> Iterable[bytes]:
    """Read a quicklist of listpacks, and of plain nodes for elements too large for one."""
    for _ in reader.nodes():
        if reader.number() == 1:
            reader.add(1)
            yield reader.string()
        else:
            yield from reader.packed(reader.listpack, 1)


_Types = dict[int, tuple[int, Callable[[Reader], Iterable[bytes]]]]

_RDB_TYPES: Final[_Types] = {
    0: (STRING, lambda reader: [reader.string()]),
    1: (LIST, _strings(1)),
    2: (SET, _strings(1)),
    4: (HASH, _strings(2)),
    5: (SORTED_SET, _scored),
    10: (LIST, _packed(_iter_ziplist)),
    11: (SET, _packed(_iter_intset)),
    12: (SORTED_SET, _packed(_iter_ziplist, 2)),
    13: (HASH, _packed(_iter_ziplist, 2)),
    14: (LIST, _quicklist),
    16: (HASH, _listpack(2)),
    17: (SORTED_SET, _listpack(2)),
    18: (LIST, _quicklist_2),
    20: (SET, _listpack()),
    24: (HASH, _hash_with_ttls),
    25: (HASH, _listpack_with_ttls),
}
"""Maps an RDB type byte to the value's type and its reader, at machine version 1."""

REDIS_TYPES: Final[_Types] = _RDB_TYPES | {22: (HASH, _early_hash_with_ttls), 23: (HASH, _listpack(3))}
VALKEY_TYPES: Final[_Types] = _RDB_TYPES | {22: (HASH, _valkey_hash_with_ttls)}

WITH_TTLS: Final = (22, 23, 24, 25)
"""The RDB types of hashes with field TTLs."""
