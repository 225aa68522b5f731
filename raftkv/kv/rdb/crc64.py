"""The checksum of a DUMP payload: CRC-64/Jones, reflected, with an initial value of 0.

A bytewise loop in Python takes 1 second per 10 MiB, so long inputs are *folded* first. A CRC is a polynomial remainder,
and remainders are linear. So the first part of the input can be multiplied by the remainder of its power of x and added
to the rest, which takes a few dozen big-integer operations.

"Reflected" means that the highest power of x is the lowest bit.
"""

from __future__ import annotations

from functools import cache
from typing import Final

_POLYNOMIAL: Final = 0x95AC9329AC4BC9B5
"""The remainder of x^64: the generator polynomial without its leading term."""
_BITS: Final = 64
_FEW_BYTES: Final = 512
"""Inputs up to this size are faster byte by byte."""


def _shift(remainder: int, times: int) -> int:
    """Multiply `remainder` by x^`times`, modulo the generator."""
    for _ in range(times):
        remainder = remainder >> 1 ^ (_POLYNOMIAL if remainder & 1 else 0)
    return remainder


_TABLE: Final = tuple(_shift(byte, 8) for byte in range(256))


def crc64(data: bytes, remainder: int = 0) -> int:
    """Return the checksum of `data`. To continue an input, pass the checksum of its earlier part as `remainder`."""
    if remainder and len(data) > _FEW_BYTES:  # folding starts from 0, so add the remainder to the first bytes
        data, remainder = (int.from_bytes(data[:8], "little") ^ remainder).to_bytes(8, "little") + data[8:], 0
    for byte in _folded(data):
        remainder = _TABLE[(remainder ^ byte) & 0xFF] ^ remainder >> 8
    return remainder


def _folded(data: bytes) -> bytes:
    """Return a short input with the same checksum as `data`."""
    number, bits = int.from_bytes(data, "little"), 8 * len(data)
    while bits > 8 * _FEW_BYTES:
        power = (bits - _BITS).bit_length() - 1  # split off the last 2^power bits
        first_bits = bits - (1 << power)
        first = _multiply(number & (1 << first_bits) - 1, _remainder(power))
        rest = number >> first_bits
        first_bits += _BITS - 1
        bits = max(first_bits, 1 << power)
        number = first << bits - first_bits ^ rest << bits - (1 << power)
    missing = -bits % 8
    return (number << missing).to_bytes((bits + missing) // 8, "little")


def _multiply(number: int, factor: int) -> int:
    """Return the carry-less product."""
    product = 0
    while factor:
        lowest = factor & -factor
        product ^= number << lowest.bit_length() - 1
        factor ^= lowest
    return product


@cache
def _remainder(power: int) -> int:
    """Return the remainder of x^(2^`power`)."""
    if power < 6:
        return 1 << _BITS - 1 - (1 << power)
    half = _remainder(power - 1)
    square = _multiply(half, half)
    remainder = 0
    for place in range(2 * _BITS - 1):  # highest power first
        remainder = _shift(remainder, 1) ^ (square >> place & 1) << _BITS - 1
    return remainder
