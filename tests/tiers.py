"""Decides which tests and cases run in `make test`, in `make test-slow`, and only in `make test-all`."""

import os
from pathlib import Path

LONG_TESTS = frozenset(
    line
    for line in Path(__file__).with_name("long_tests.txt").read_text().splitlines()
    if line and not line.startswith("#")
)
ROTATION = int(os.environ.get("TEST_ROTATION") or 0)
"""Moves every sample by this many cases. Only CI sets it, so that `make test` is repeatable."""


def is_listed_as_long(node_id: str) -> bool:
    """Return whether `long_tests.txt` names the module of this test."""
    return node_id.partition("::")[0] in LONG_TESTS


def sample_of(cases: int, count: int) -> set[int]:
    """Return the positions of `count` evenly spaced cases."""
    return {(place * cases // count + ROTATION) % cases for place in range(count)}


def part(text: str) -> slice:
    """Parse `K/N`, the Kth of N interleaved parts of a list."""
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return slice(number - 1, None, count)
