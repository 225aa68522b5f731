"""Sine, cosine and arcsine that give the same bits on every platform.

The results of `math.sin` and its relatives depend on the C library, so replicas could disagree about a distance. These
functions use only what IEEE 754 rounds correctly: the four basic operations and the square root. They sum Taylor series
and are accurate to about two units in the last place. Their results enter the state, so neither a coefficient nor the
order of the operations may change within a machine version.
"""

from math import comb, factorial, pi, sqrt
from typing import Final

_HALF_PI: Final = pi / 2
_HALF_PI_REST: Final = 6.123233995736766e-17
"""What `_HALF_PI` lacks of the true value."""

# The coefficients after the first term, highest power first. Python divides integers with correct rounding.
_SINE: Final = tuple((-1) ** n / factorial(2 * n + 1) for n in range(8, 0, -1))
_COSINE: Final = tuple((-1) ** n / factorial(2 * n) for n in range(9, 0, -1))
_ARCSINE: Final = tuple(comb(2 * n, n) / (4**n * (2 * n + 1)) for n in range(24, 0, -1))


def sin(angle: float) -> float:
    """Return the sine of an angle from -pi to pi."""
    return _shifted_sine(angle, 0)


def cos(angle: float) -> float:
    """Return the cosine of an angle from -pi to pi. It is never 0."""
    return _shifted_sine(angle, 1)


def asin(sine: float) -> float:
    """Return the arcsine of a number from 0 to 1."""
    if sine > 0.5:  # the series converges slowly here
        return _HALF_PI - (2 * asin(sqrt((1 - sine) / 2)) - _HALF_PI_REST)
    return sine + sine * _series(_ARCSINE, sine * sine)


def _shifted_sine(angle: float, quarter_turns: int) -> float:
    """Return the sine of `angle` plus `quarter_turns` right angles."""
    nearest = round(angle / _HALF_PI)
    rest = angle - nearest * _HALF_PI - nearest * _HALF_PI_REST
    quadrant = nearest + quarter_turns
    value = 1 + _series(_COSINE, rest * rest) if quadrant & 1 else rest + rest * _series(_SINE, rest * rest)
    return -value if quadrant & 2 else value


def _series(coefficients: tuple[float, ...], square: float) -> float:
    total = 0.0
    for coefficient in coefficients:
        total = (total + coefficient) * square
    return total
