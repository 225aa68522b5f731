"""The packed layout of a small sorted set: one byte string, which is the end of its value row.

::

    score f64 of each member, then 0xF5, then for each member:   member  0xF5

Both parts are in the order of the set, and members are escaped as in `kv.types.packed`. So a member is found by one
substring search, and its rank is the number of separators before it. `kv.types.zset` chooses the layout, counts the
members and charges the costs.
"""

import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from raftkv.kv.algorithms.floats import SCORE_BYTES, encode
from raftkv.kv.types.packed import ESCAPE_BYTE, SEPARATOR, damaged, escape, unescape

EMPTY: Final = SEPARATOR

MAX_BYTES: Final = 8 << 10
"""The longest string. A machine rule, since version 3."""

_score_at = struct.Struct(">d").unpack_from
_IS_LITTLE_ENDIAN: Final = struct.pack("=H", 1) == b"\1\0"


def find(data: bytes, count: int, member: bytes) -> tuple[int, int, int] | None:
    """Return the rank of `member` among `count`, and the offsets at which it and the next member start; or None."""
    first = count * SCORE_BYTES
    wanted = SEPARATOR + (member if member.isascii() else escape(member)) + SEPARATOR
    at = data.rfind(wanted, first)
    if at < 0:
        return None
    return data.count(SEPARATOR, first, at), at + 1, at + len(wanted)


def score_of(data: bytes, count: int, member: bytes) -> float | None:
    """Return the score of `member`, or None."""
    place = find(data, count, member)
    if place is None:
        return None
    if place[0] >= count:
        raise damaged()
    score: float = _score_at(data, place[0] * SCORE_BYTES)[0]
    return score


def insert(data: bytes, count: int, member: bytes, score: float, any_size: bool = False) -> bytes | None:
    """Add a `member` that is not among the `count`. Return None if it does not fit, unless `any_size`."""
    added = (member if member.isascii() else escape(member)) + SEPARATOR
    if len(data) + SCORE_BYTES + len(added) > MAX_BYTES and not any_size:
        return None
    first = count * SCORE_BYTES
    numbers = scores(data, count)
    rank, after = bisect_left(numbers, score), bisect_right(numbers, score)
    if rank < after:
        rank = bisect_left(members(data, count), member, rank, after)
    at = len(data) if rank == count else len(data) - len(data[first:].split(SEPARATOR, rank + 1)[-1])
    cut = rank * SCORE_BYTES
    return b"".join((data[:cut], encode(score), data[cut:at], added, data[at:]))


def remove(data: bytes, count: int, member: bytes) -> bytes:
    """Remove a `member` that is among the `count`."""
    place = find(data, count, member)
    if place is None:
        raise damaged()
    rank, start, end = place
    cut = rank * SCORE_BYTES
    return b"".join((data[:cut], data[cut + SCORE_BYTES : start], data[end:]))


def scores(data: bytes, count: int) -> Sequence[float]:
    """Return the scores of the `count` members.

    Raises:
        StateDamaged: `data` does not hold that many.
    """
    if not data.startswith(SEPARATOR, count * SCORE_BYTES):
        raise damaged()
    numbers = array("d", data[: count * SCORE_BYTES])
    if _IS_LITTLE_ENDIAN:
        numbers.byteswap()
    return numbers


def members(data: bytes, count: int) -> list[bytes]:
    """Return the `count` members. Raises like `scores`."""
    text = data[count * SCORE_BYTES + 1 :]
    names = text.split(SEPARATOR)
    if names.pop() or len(names) != count:
        raise damaged()
    return [unescape(name) if ESCAPE_BYTE in name else name for name in names] if ESCAPE_BYTE in text else names


def decode(data: bytes, count: int) -> tuple[list[bytes], list[bytes]]:
    """Return the members, and their scores as member rows hold them. Raises like `scores`."""
    return members(data, count), [data[at : at + SCORE_BYTES] for at in range(0, count * SCORE_BYTES, SCORE_BYTES)]
