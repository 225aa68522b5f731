"""Sorted set scores: doubles, parsed, formatted and ordered as in Redis.

Redis has two parsers. A score, increment or weight must be exactly a number that a double can hold. A range bound is
whatever C's strtod makes of the text up to a NUL, so leading spaces, empty text, overflow and underflow are accepted.
Both accept infinities and hexadecimal, and reject NaN.

The sortable encoding orders bytewise as the scores do, and encodes 0 and -0 alike.
"""

import re
import struct
from typing import Final

from raftkv.kv.replies import fail

NOT_A_FLOAT: Final = "value is not a valid float"
NOT_A_BOUND: Final = "min or max is not a float"
NOT_A_NUMBER: Final = "resulting score is not a number (NaN)"

SCORE_BYTES: Final = 8

_INFINITY: Final = float("inf")
_EXACT: Final = float(2**62)
_SIGN: Final = 1 << 63
_MASK: Final = (1 << 64) - 1

_NUMBER: Final = re.compile(
    rb"[+-]?(?:0x([0-9a-f]++(?:\.[0-9a-f]*+)?|\.[0-9a-f]++)(?:p[+-]?[0-9]++)?"
    rb"|([0-9]++(?:\.[0-9]*+)?|\.[0-9]++)(?:e[+-]?[0-9]++)?"
    rb"|inf(?:inity)?)",
    re.IGNORECASE,
)
"""Matches a number, capturing its hexadecimal or decimal digits. The quantifiers are possessive, because backtracking
would take quadratic time on a long non-number."""

_SPACES: Final = b" \t\n\v\f\r"

_double = struct.Struct(">d")
_bits = struct.Struct(">Q")


def parse_score(data: bytes) -> float | None:
    """Parse a score. Return None if `data` is not a number, or overflows or underflows a double."""
    found = _NUMBER.fullmatch(data)
    if found is None:
        return None
    number = _number(found)
    digits = found[1] or found[2]
    if digits is not None and (number in (_INFINITY, -_INFINITY) or (not number and digits.strip(b"0."))):
        return None
    return number


def score(data: bytes, otherwise: str = NOT_A_FLOAT) -> float:
    """Parse a score, or fail with the text `otherwise`."""
    number = parse_score(data)
    return fail(otherwise) if number is None else number


def bound(data: bytes) -> tuple[float, bool]:
    """Parse a range bound, and return it with whether it is exclusive. Raises `CommandError` if it is invalid."""
    text = data.partition(b"\0")[0]
    is_open = text.startswith(b"(")
    if is_open:
        text = text[1:]
    if not text:
        return 0.0, is_open
    found = _NUMBER.fullmatch(text.lstrip(_SPACES))
    return fail(NOT_A_BOUND) if found is None else (_number(found), is_open)


def _number(found: re.Match[bytes]) -> float:
    """Return the double nearest to the match, or an infinity on overflow."""
    text = found[0].decode("ascii")
    if found[1] is None:
        return float(text)
    try:
        return float.fromhex(text)
    except OverflowError:
        return -_INFINITY if text.startswith("-") else _INFINITY


def to_sortable(number: float) -> bytes:
    """Encode a score as 8 bytes that sort in numeric order."""
    return _bits.pack(_sortable_bits(number))


def sortable_after(number: float) -> bytes:
    """Return the sortable encoding that immediately follows that of `number`."""
    return _bits.pack(_sortable_bits(number) + 1)


def _sortable_bits(number: float) -> int:
    bits: int = _bits.unpack(_double.pack(number + 0.0))[0]  # adding 0.0 turns -0 into 0
    return bits ^ _MASK if bits & _SIGN else bits | _SIGN


def from_sortable(data: bytes) -> float:
    """Decode the result of `to_sortable`."""
    bits: int = _bits.unpack(data)[0]
    number: float = _double.unpack(_bits.pack(bits ^ _SIGN if bits & _SIGN else bits ^ _MASK))[0]
    return number


def encode(number: float) -> bytes:
    """Encode a score for its member row. -0 becomes 0."""
    return _double.pack(number + 0.0)


def decode(data: bytes) -> float:
    """Decode the result of `encode`."""
    number: float = _double.unpack(data)[0]
    return number


def format_score_exactly(number: float) -> bytes:
    """Format a score for ZSCAN: like `format_score`, but with all digits of a large integer."""
    return b"%d" % number if abs(number) <= _EXACT and number == int(number) else format_score(number)


def format_score(number: float) -> bytes:
    """Format a score as Redis does, with 17 significant digits and no trailing zeros."""
    return b"%.17g" % number
