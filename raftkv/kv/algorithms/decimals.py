"""Decimal arithmetic for INCRBYFLOAT and HINCRBYFLOAT, which gives the same digits on every replica.

The sum is exact, and is then rounded half-even to 17 decimal places and formatted without an exponent or trailing
zeros. Redis uses the processor's 80-bit floating point instead. The results agree up to about 17 significant digits;
beyond that Redis shows binary rounding errors.

The accepted range is Redis's: numbers that would overflow or underflow its long double are invalid. Hexadecimal
numbers, which Redis accepts, are invalid here.
"""

import re
from decimal import MAX_EMAX, MIN_EMIN, ROUND_HALF_EVEN, Context, Decimal
from typing import Final

from raftkv.kv.replies import fail

MAX_DECIMAL_BYTES: Final = 5 * 1024 - 1
"""The longest number that Redis parses."""

DIGITS_SHIFT: Final = 4
"""Computing and storing 2**4 digits is one step of work: a short argument such as 1e4000 makes thousands."""

NOT_A_FLOAT: Final = "value is not a valid float"

UNLIKE_REDIS: Final = "sums are exact, without binary rounding errors; hexadecimal numbers are refused"
"""The note in the command reference for commands that add decimals."""

EXACT: Final = Context(prec=20_000, rounding=ROUND_HALF_EVEN, Emin=MIN_EMIN, Emax=MAX_EMAX, traps=[])
"""A context with enough precision for the sum of any two accepted numbers. Never use the thread's context here, as
`abs` and `+` do: application code may change it."""

_PLACES: Final = EXACT.create_decimal("1e-17")
LARGEST: Final = EXACT.create_decimal((2**64 - 1) << (16383 - 63))
_SMALLEST: Final = EXACT.divide(EXACT.create_decimal(1), EXACT.create_decimal(2**16446))
"""Half of the smallest long double. Redis rounds anything up to this to 0."""

_DECIMAL: Final = re.compile(rb"[+-]?(?:[0-9]++(?:\.[0-9]*+)?|\.[0-9]++)(?:e[+-]?([0-9]++))?", re.IGNORECASE)
_INFINITY: Final = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)
_EXPONENT_DIGITS: Final = 6


def parse_decimal(data: bytes) -> Decimal | None:
    """Parse a number, which may be infinite. Return None if `data` is invalid."""
    if len(data) > MAX_DECIMAL_BYTES:
        return None
    if _INFINITY.fullmatch(data) is not None:
        return Decimal("-Infinity" if data.startswith(b"-") else "Infinity")
    found = _DECIMAL.fullmatch(data)
    if found is None:
        return None
    text = data.decode("ascii")
    if found[1] is not None and len(found[1].lstrip(b"0")) > _EXPONENT_DIGITS:
        text = text[: text.lower().index("e")]
        return None if EXACT.create_decimal(text) else Decimal(0)
    number = EXACT.create_decimal(text)
    size = number.copy_abs()
    return number if not size or _SMALLEST < size <= LARGEST else None


def add_decimals(number: Decimal, amount: Decimal) -> bytes:
    """Add two numbers and format the sum.

    Raises:
        CommandError: the sum is infinite or out of range.
    """
    total = EXACT.add(number, amount)
    if not total.is_finite() or total.copy_abs() > LARGEST:
        fail("increment would produce NaN or Infinity")
    return format_decimal(total)


def format_decimal(number: Decimal) -> bytes:
    """Format `number` for a reply."""
    text = f"{EXACT.quantize(number, _PLACES):f}".rstrip("0").rstrip(".")
    return b"0" if text == "-0" else text.encode("ascii")
