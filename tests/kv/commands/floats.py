"""Floating-point arguments, and a comparison that allows for the rounding of Redis."""

from fractions import Fraction

FLOATS = [
    b"1.5",
    b"-0.25",
    b"3",
    b"1e3",
    b"-1e-2",
    b"x",
    b"",
    b"inf",
    b"-inf",
    b"nan",
    b" 1",
    b"1 ",
    b"+.5",
    b"5.",
    b".",
    b"0e99999999",
]


def near(expected: bytes, got: bytes) -> bool:
    """Whether two decimal numbers are the same but for the error of Redis's 64 binary digits."""
    one, other = Fraction(expected.decode()), Fraction(got.decode())
    return abs(one - other) <= (abs(other) + 2**11) / 2**62
