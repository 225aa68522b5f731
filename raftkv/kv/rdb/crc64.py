"""The checksum that Redis puts behind a dumped value: CRC-64 by Jones, reflected, which begins with 0.

A checksum is the remainder of a polynomial, and the remainder of a sum is the sum of the remainders. So a long text is folded: its first
part is multiplied by what the powers of x that it stands at leave, and added to the rest. On Python's integers that takes some tens of
operations on all bytes at once, where one byte after the other would take a second for ten MiB.

Reflected means that the highest power of x is the lowest bit.
"""

from __future__ import annotations

from functools import cache
from typing import Final

_POLYNOMIAL: Final = 0x95AC9329AC4BC9B5
"""x^64, which is the same as these lower powers."""
_BITS: Final = 64
_FEW_BYTES: Final = 512
"""So many bytes are faster one by one."""


def _shift(remainder: int, times: int) -> int:
    """`remainder` multiplied by x, so many times."""
    for _ in range(times):
        remainder = remainder >> 1 ^ (_POLYNOMIAL if remainder & 1 else 0)
    return remainder


_TABLE: Final = tuple(_shift(byte, 8) for byte in range(256))


def crc64(data: bytes) -> int:
    """The checksum of `data`."""
    remainder = 0
    for byte in _folded(data):
        remainder = _TABLE[(remainder ^ byte) & 0xFF] ^ remainder >> 8
    return remainder


def _folded(data: bytes) -> bytes:
    """Few bytes with the checksum of `data`."""
    number, bits = int.from_bytes(data, "little"), 8 * len(data)
    while bits > 8 * _FEW_BYTES:
        power = (bits - _BITS).bit_length() - 1  # the rest are the 2^power bits behind the first part
        first_bits = bits - (1 << power)
        first = _multiply(number & (1 << first_bits) - 1, _remainder(power))
        rest = number >> first_bits
        first_bits += _BITS - 1
        bits = max(first_bits, 1 << power)
        number = first << bits - first_bits ^ rest << bits - (1 << power)
    missing = -bits % 8
    return (number << missing).to_bytes((bits + missing) // 8, "little")


def _multiply(number: int, factor: int) -> int:
    """Their product without carries."""
    product = 0
    while factor:
        lowest = factor & -factor
        product ^= number << lowest.bit_length() - 1
        factor ^= lowest
    return product


@cache
def _remainder(power: int) -> int:
    """What x^(2^`power`) leaves."""
    if power < 6:
        return 1 << _BITS - 1 - (1 << power)
    half = _remainder(power - 1)
    square = _multiply(half, half)
    remainder = 0
    for place in range(2 * _BITS - 1):  # from the highest power on
        remainder = _shift(remainder, 1) ^ (square >> place & 1) << _BITS - 1
    return remainder
