"""Parses durations and sizes that are written with a unit.

Size units mean what they mean in redis.conf: ``KB``, ``MB``, ``GB`` and ``TB`` are powers of 1,024, like ``KiB`` and
``Ki``, while ``K``, ``M``, ``G`` and ``T`` are powers of 1,000. Letter case does not matter.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from fractions import Fraction

_MAX_LETTERS: Final = 64
_NUMBER: Final = r"(?:[0-9]+(?:_[0-9]{3})*(?:\.[0-9]*)?|\.[0-9]+)"
_TERM: Final = re.compile(rf"({_NUMBER}) *([a-z]+) *")
_MS_PER_UNIT: Final = {
    name: ms
    for names, ms in (
        ("ms msec millisecond milliseconds", 1),
        ("s sec secs second seconds", 1_000),
        ("m min mins minute minutes", 60_000),
        ("h hr hrs hour hours", 3_600_000),
        ("d day days", 86_400_000),
        ("w week weeks", 604_800_000),
    )
    for name in names.split()
}
_BYTES_PER_UNIT: Final = {"b": 1, "byte": 1, "bytes": 1} | {
    prefix + suffix: (1024 if suffix else 1000) ** power
    for power, prefix in enumerate("kmgt", 1)
    for suffix in ("", "b", "i", "ib")
}


def parse_duration_ms(text: str) -> Fraction:
    """Return the exact number of milliseconds in a duration such as ``500ms``, ``1.5s`` or ``1h30m``.

    Raises:
        ValueError: `text` is not a duration with a unit.
    """
    total = _total(text, _MS_PER_UNIT)
    if total is None:
        raise ValueError("write a number with one of the units ms, s, m, h or d, such as 500ms")
    return total


def parse_whole_ms(text: str) -> int:
    """Like `parse_duration_ms`, but also raise `ValueError` for a fraction of a millisecond."""
    duration_ms = parse_duration_ms(text)
    if duration_ms.denominator != 1:
        raise ValueError("round it to a millisecond")
    return int(duration_ms)


def parse_size_bytes(text: str) -> int:
    """Return the number of bytes, rounded down, in a size such as ``64MB`` or ``1.5GiB``, or a rate such as ``1MB/s``.

    Raises:
        ValueError: `text` is not a size with a unit.
    """
    total = _total(text.removesuffix("/s"), _BYTES_PER_UNIT)
    if total is None:
        raise ValueError("write a number with one of the units B, KB, MB, GB or TB, such as 64MB")
    return int(total)


def _total(text: str, units: Mapping[str, int]) -> Fraction | None:
    """Return the sum of the terms in `text`, or None unless it consists of numbers that each have one of `units`."""
    from fractions import Fraction  # it would slow the start of every client

    text = text.strip().lower()
    if not 0 < len(text) <= _MAX_LETTERS:
        return None
    total, position = Fraction(0), 0
    while position < len(text):
        term = _TERM.match(text, position)
        if term is None or term[2] not in units:
            return None
        total += Fraction(term[1].replace("_", "")) * units[term[2]]
        position = term.end()
    return total
