"""Mutations of valid encodings: bit flips, truncations, splices, extreme numbers and replaced msgpack items.

All randomness comes from the generator passed to `mutate`. The mutations know how each format writes numbers (decimal,
big- or little-endian, msgpack) and where msgpack items begin and end, so a result is often valid except for the one
change. Each target's `repair` fixes checksums afterwards.
"""

import re
import struct
from collections.abc import Callable, Sequence
from random import Random

DEEP = 1200
"""A nesting depth that exceeds the interpreter's recursion limit."""

_NUMBERS: tuple[int, ...] = (
    0,
    1,
    -1,
    2,
    15,
    16,
    127,
    128,
    255,
    256,
    511,
    512,
    4096,
    65535,
    65536,
    2**31 - 1,
    2**31,
    2**32 - 1,
    2**32,
)
_NUMBERS += (2**53, 2**63 - 1, 2**63, 2**64 - 1, -(2**31), -(2**63))
_DIGITS = re.compile(rb"[0-9]+")

_ITEMS = (
    b"\xc0", b"\xc2", b"\xc3", b"\xa0", b"\xa1\xff", b"\xa2n9", b"\xc4\x00", b"\xc4\x01\x00", b"\x90", b"\x80",
    b"\x81\x90\x01",
    b"\xcb\x7f\xf8\x00\x00\x00\x00\x00\x00", b"\xcb\x7f\xf0\x00\x00\x00\x00\x00\x00", b"\xd4\x01\x00",
    b"\xd6\xff\x00\x00\x00\x00",
    b"\xdd\xff\xff\xff\xff", b"\xdc\xff\xff", b"\xdf\xff\xff\xff\xff", b"\xdb\xff\xff\xff\xff", b"\xc6\xff\xff\xff\xff",
    b"\xc1",
    b"\x91" * DEEP + b"\xc0", b"\xa3gen", b"\xaa../../../x", b"\xc4\x10" + bytes(16),
)  # fmt: skip
"""msgpack items that a decoder must reject where it expects another type."""

_WIDTHS = {0xCC: 1, 0xCD: 2, 0xCE: 4, 0xCF: 8, 0xD0: 1, 0xD1: 2, 0xD2: 4, 0xD3: 8, 0xCA: 4, 0xCB: 8}
_WIDTHS |= {0xD4: 2, 0xD5: 3, 0xD6: 5, 0xD7: 9, 0xD8: 17}
_LENGTHS = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
_COUNTS = {0xDC: (2, 1), 0xDD: (4, 1), 0xDE: (2, 2), 0xDF: (4, 2)}


def pack_integer(number: int) -> bytes:
    """Encode a 64-bit integer in msgpack's longest form."""
    return b"\xcf" + struct.pack(">Q", number) if number >= 0 else b"\xd3" + struct.pack(">q", number)


def items(data: bytes, limit: int = 400) -> list[tuple[int, int]]:
    """Return the start and end of the first `limit` msgpack items in `data`. For a container, only its header
    counts."""
    found: list[tuple[int, int]] = []
    position = 0
    while position < len(data) and len(found) < limit:
        begin, first = position, data[position]
        position += 1
        if first in _WIDTHS:
            position += _WIDTHS[first]
        elif first in _LENGTHS:
            width = _LENGTHS[first]
            position += width + int.from_bytes(data[position : position + width], "big")
        elif first in _COUNTS:
            position += _COUNTS[first][0]
        elif 0xA0 <= first < 0xC0:
            position += first & 31
        if position > len(data):
            break
        found.append((begin, position))
    return found


def mutate(data: bytes, rng: Random, others: Sequence[bytes], max_bytes: int) -> bytes:
    """Return `data` with 1 to 4 mutations, at most `max_bytes` long. Parts of `others` may be spliced in."""
    for _ in range(1 + min(rng.getrandbits(2), rng.getrandbits(2))):
        data = rng.choice(_CHANGES)(data, rng, others)
    return data[:max_bytes]


def _place(data: bytes, rng: Random) -> int:
    return rng.randrange(len(data) + 1)


def _flip(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    at = _place(data, rng)
    return data[:at] + bytes(byte ^ 1 << rng.randrange(8) for byte in data[at : at + 1]) + data[at + 1 :]


def _overwrite(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    at = _place(data, rng)
    return data[:at] + rng.randbytes(rng.randrange(1, 5)) + data[at + rng.randrange(5) :]


def _cut(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    at = _place(data, rng)
    return data[:at] + data[at + rng.randrange(1, 40) :] if rng.getrandbits(1) else data[:at]


def _splice(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    other = rng.choice(others) if others else data
    return data[: _place(data, rng)] + other[_place(other, rng) :]


def _repeat(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    at = _place(data, rng)
    piece = data[at : at + rng.randrange(1, 40)]
    return data[:at] + piece * rng.choice((2, 2, 3, 40)) + data[at + len(piece) :]


def _binary_number(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    at = _place(data, rng)
    width = rng.choice((1, 2, 4, 8))
    number = rng.choice((*_NUMBERS, len(data))) % (1 << 8 * width)
    return data[:at] + number.to_bytes(width, rng.choice(("big", "little"))) + data[at + width :]


def _decimal_number(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    found = list(_DIGITS.finditer(data[:4096]))
    if not found:
        return _overwrite(data, rng, others)
    match = rng.choice(found)
    near = int(match[0][:18]) + rng.choice((-1, 1))
    number = rng.choice(
        (b"%d" % near, b"%d" % rng.choice(_NUMBERS), b"9" * rng.choice((18, 19, 20, 30, 5000)), b"00", b"-0", b"")
    )
    return data[: match.start()] + number + data[match.end() :]


def _msgpack_item(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    """Replace, drop or insert one msgpack item or container header."""
    found = items(data)
    if not found:
        return _overwrite(data, rng, others)
    begin, end = rng.choice(found)
    item = pack_integer(rng.choice(_NUMBERS)) if rng.getrandbits(1) else rng.choice(_ITEMS)
    match rng.randrange(8):
        case 0:
            return data[:begin] + data[end:]
        case 1:
            return data[:begin] + item + data[begin:]
        case 2:
            return data[:begin] + data[begin:end] * 2 + data[end:]
        case 3 if (
            0x90 <= data[begin] < 0x9F or 0xA0 <= data[begin] < 0xBF
        ):  # insert an element, like a field of a newer version
            return data[:begin] + bytes([data[begin] + 1]) + data[begin + 1 : end] + item + data[end:]
        case 4 if 0x90 <= data[begin] < 0x9F:  # append one instead, which is valid if this is the outermost array
            return data[:begin] + bytes([data[begin] + 1]) + data[begin + 1 :] + item
        case _:
            return data[:begin] + item + data[end:]


def _newer_field(data: bytes, rng: Random, others: Sequence[bytes]) -> bytes:
    """Append an element to an array that extends to the end of the data, as a newer version might."""
    heads = [begin for begin, _ in items(data)[:12] if 0x90 <= data[begin] < 0x9F]
    if not heads:
        return _msgpack_item(data, rng, others)
    begin = rng.choice(heads)
    item = rng.choice((b"\x91" * DEEP + b"\xc0", rng.choice(_ITEMS), pack_integer(rng.choice(_NUMBERS))))
    return data[:begin] + bytes([data[begin] + 1]) + data[begin + 1 :] + item


_Change = Callable[[bytes, Random, Sequence[bytes]], bytes]
_CHANGES: tuple[_Change, ...] = (
    _flip, _overwrite, _cut, _splice, _repeat, _binary_number, _decimal_number, _msgpack_item, _msgpack_item,
    _newer_field,
)  # fmt: skip
