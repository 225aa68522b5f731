"""Checks the nesting depth of msgpack data without recursion and without decoding it.

A decoder recurses into each nested array, and stack limits differ between processes. Data that all replicas must decode
alike therefore has to be shallow, which this module checks before the data is accepted.

The check reads each byte at most once and keeps one counter per level, up to the requested depth. Invalid msgpack is
not an error here: a decoder would stop at the same byte.
"""

from typing import Final

_BYTES, _ITEMS, _PAIRS = 0, 1, 2
"""The unit that a value's length field counts."""

_FORMATS: Final[dict[int, tuple[int, int, int]]] = {
    **{0xC4 + power: (1 << power, 0, _BYTES) for power in range(3)},  # bin 8, 16, 32
    **{0xC7 + power: (1 << power, 1, _BYTES) for power in range(3)},  # ext
    **{0xCA + power: (0, 4 << power, _BYTES) for power in range(2)},  # float
    **{0xCC + power: (0, 1 << power, _BYTES) for power in range(4)},  # uint
    **{0xD0 + power: (0, 1 << power, _BYTES) for power in range(4)},  # int
    **{0xD4 + power: (0, 1 + (1 << power), _BYTES) for power in range(5)},  # fixext
    **{0xD9 + power: (1 << power, 0, _BYTES) for power in range(3)},  # str
    **{0xDC + power: (2 << power, 0, _ITEMS) for power in range(2)},  # array 16, 32
    **{0xDE + power: (2 << power, 0, _PAIRS) for power in range(2)},  # map
    **dict.fromkeys((0xC0, 0xC2, 0xC3), (0, 0, _BYTES)),  # nil, false, true
}
"""Maps a value's first byte to (size of its length field, fixed bytes that follow, what the length counts), for the
formats that do not pack their length into that byte."""


def nested_deeper(data: bytes, most: int) -> bool:
    """Return whether the valid prefix of `data` has an array or map nested inside `most` others."""
    missing = [1]  # the values still expected at the top level and in each open container
    position = 0
    while missing and position < len(data):
        if not missing[-1]:
            missing.pop()
            continue
        missing[-1] -= 1
        head = data[position]
        position += 1
        if head < 0x80 or head >= 0xE0:  # fixint
            continue
        if head < 0xA0:  # fixmap or fixarray
            values = 2 * (head & 15) if head < 0x90 else head & 15
        elif head < 0xC0:  # fixstr
            position += head & 31
            continue
        elif head not in _FORMATS:
            return False
        else:
            size, fixed, counts = _FORMATS[head]
            length = int.from_bytes(data[position : position + size], "big")
            position += size + fixed
            if counts == _BYTES:
                position += length
                continue
            values = length * counts
        if len(missing) > most:
            return True
        missing.append(values)
    return False
