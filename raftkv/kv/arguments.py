"""Parses request arguments as Redis does, with Redis's error texts.

An integer has one valid spelling, as in Redis's string2ll: no leading zeros, plus sign, spaces or minus zero. Invalid
arguments raise `CommandError`.
"""

import re
from typing import Final, NoReturn

from raftkv.kv.replies import fail
from raftkv.kv.rows.databases import DATABASES

INT64_MAX: Final = 2**63 - 1
INT64_MIN: Final = -(2**63)

NOT_AN_INTEGER: Final = "value is not an integer or out of range"
SYNTAX_ERROR: Final = "syntax error"
NO_DATABASE: Final = "DB index is out of range"

_INTEGER: Final = re.compile(rb"-?[1-9][0-9]{0,18}|0")
_CURSOR: Final = re.compile(rb"[+-]?[0-9]{1,40}")


def parse_integer(data: bytes) -> int | None:
    """Parse a 64-bit integer; return None if `data` is not one."""
    if len(data) > 20 or _INTEGER.fullmatch(data) is None:
        return None
    number = int(data)
    return number if INT64_MIN <= number <= INT64_MAX else None


def integer(data: bytes) -> int:
    """Parse a 64-bit integer, or raise `CommandError`."""
    number = parse_integer(data)
    return fail(NOT_AN_INTEGER) if number is None else number


def integer_at_least(data: bytes, least: int, message: str) -> int:
    """Parse a 64-bit integer of at least `least`, or raise `CommandError` with `message`."""
    number = parse_integer(data)
    return fail(message) if number is None or number < least else number


def cursor(data: bytes) -> int:
    """Parse a scan cursor, or raise `CommandError`. Like C's strtoul, this accepts a sign and leading zeros."""
    if not data:
        return 0
    if _CURSOR.fullmatch(data) is None or abs(int(data)) >= 2**64:
        fail("invalid cursor")
    return int(data) % 2**64


def random_count(data: bytes) -> int:
    """Parse the count of SRANDMEMBER or HRANDFIELD, or raise `CommandError`. A negative count allows repeats."""
    number = integer(data)
    if number == INT64_MIN:
        fail(f"value is out of range, value must between {-INT64_MAX} and {INT64_MAX}")
    return number


def printable(data: bytes) -> str:
    """Format `data` for an error message: stop at a NUL and replace line breaks with spaces. Invalid UTF-8 is
    preserved."""
    text = data.partition(b"\0")[0].replace(b"\r", b" ").replace(b"\n", b" ")
    return text.decode("utf-8", "surrogateescape")


def printable_text(data: bytes) -> str:
    """Like `printable`, but replace invalid UTF-8. Use this in errors of writes, which are stored in the
    state as text."""
    return printable(data).encode("utf-8", "surrogateescape").decode("utf-8", "replace")


def expiry(amount: int, unit_ms: int, command: str) -> int:
    """Convert `amount` units of `unit_ms` to milliseconds. Overflow from adding the current time is checked on apply.

    Raises:
        CommandError: the result does not fit in 64 bits.
    """
    if not -(2**63 // unit_ms) <= amount <= INT64_MAX // unit_ms:
        invalid_expiry(command)
    return amount * unit_ms


def invalid_expiry(command: str) -> NoReturn:
    """Raise Redis's error for an expiry time that is out of range."""
    fail(f"invalid expire time in '{command}' command")


def integer_32(data: bytes, not_a_number: str = "") -> int:
    """Parse a 32-bit integer, or raise `CommandError`, with the text `not_a_number` if given."""
    number = parse_integer(data)
    if number is None:
        return fail(not_a_number or NOT_AN_INTEGER)
    if not -(2**31) <= number < 2**31:
        fail(not_a_number or f"value is out of range, value must between {-(2**31)} and {2**31 - 1}")
    return number


def database(data: bytes) -> int:
    """Parse the number of a database, or raise `CommandError`."""
    number = integer_32(data)
    if not 0 <= number < DATABASES:
        fail(NO_DATABASE)
    return number


def timeout_in_ms(arg: bytes) -> int:
    """Parse a timeout in milliseconds, with the errors of WAIT."""
    timeout_ms = parse_integer(arg)
    if timeout_ms is None:
        fail("timeout is not an integer or out of range")
    if timeout_ms < 0:
        fail("timeout is negative")
    return timeout_ms
