"""LCS: the longest common subsequence of two strings.

The textbook dynamic program takes time and memory proportional to the product of the lengths, so that product is
limited.
"""

from collections.abc import Sequence
from typing import ClassVar, Final

from raftkv.kv.arguments import SYNTAX_ERROR, integer
from raftkv.kv.command import Command, Read
from raftkv.kv.commands.declaration import TWO_KEYS, Family
from raftkv.kv.replies import Reply, fail
from raftkv.kv.rows.encoding import STRING
from raftkv.kv.state.keyspace import Keyspace

FAMILY: Final = Family("string")


MAX_STEPS: Final = 4 << 20
"""The limit on the product of the lengths: about 1 second, in a background thread."""

_LEAST_ROW: Final = 16
"""A row of the table costs at least as much time and memory as this many cells."""

_BYTES_PER_STEP: Final = 12
"""Each cell is charged like this many bytes of visited elements, so a transaction can afford one LCS of the maximum
size."""

_WORD_BYTES: Final = 21
"""No valid argument is longer than this."""

Match = tuple[int, int, int]
"""A common run: its start in each string, and its length."""


class CommonSubsequence(Read, frozen=True, array_like=True, gc=False, tag=48):
    """LCS. As in Redis, the options in `words` are parsed only after both keys' types have been checked."""

    slow: ClassVar[bool] = True

    key: bytes
    other: bytes
    words: tuple[bytes, ...] = ()

    def read(self, keys: Keyspace) -> Reply:
        strings = []
        for key in (self.key, self.other):
            value = keys.value(key)
            if value is not None and value.type != STRING:
                fail("The specified keys must contain string values")
            strings.append(b"" if value is None else value.data)
        asked, least = _options(self.words)
        if {"idx", "len"} <= asked:
            fail("If you want both the length and indexes, please just use IDX.")
        one, other = strings if all(strings) else (b"", b"")
        steps = len(one) * max(len(other), _LEAST_ROW)
        if steps > MAX_STEPS:
            fail(f"LCS takes too long: the product of the lengths of the two strings may be at most {MAX_STEPS}")
        keys.visit(_BYTES_PER_STEP * steps)
        keys.work(steps >> 4)  # half its real time, so that it refuses nothing that version 1 allowed
        lengths = _lengths(one, other)
        if "len" in asked:
            return lengths[len(one)][len(other)]
        matches = _matches(one, other, lengths)
        if "idx" not in asked:
            return b"".join(one[start : start + size] for start, _, size in reversed(matches))
        shown: list[Reply] = []
        for start, at, size in matches:
            if size >= least:
                ends: list[Reply] = [[start, start + size - 1], [at, at + size - 1]]
                shown.append([*ends, size] if "withmatchlen" in asked else ends)
        return {b"matches": shown, b"len": lengths[len(one)][len(other)]}


def _options(words: Sequence[bytes]) -> tuple[set[str], int]:
    """Parse the options into a set of flags and MINMATCHLEN."""
    asked: set[str] = set()
    least = 0
    position = 0
    while position < len(words):
        option = words[position].upper()
        if option in (b"IDX", b"LEN", b"WITHMATCHLEN"):
            asked.add(option.decode("ascii").lower())
        elif option == b"MINMATCHLEN" and position + 1 < len(words):
            position += 1
            least = integer(words[position])
        else:
            fail(SYNTAX_ERROR)
        position += 1
    return asked, least


def _lengths(one: bytes, other: bytes) -> list[list[int]]:
    """Return the table whose cell [i][j] is the LCS length of `one[:i]` and `other[:j]`."""
    above = [0] * (len(other) + 1)
    lengths = [above]
    for byte in one:
        row = [0]
        left = 0
        for place, same in enumerate(other):
            left = above[place] + 1 if same == byte else max(above[place + 1], left)
            row.append(left)
        lengths.append(row)
        above = row
    return lengths


def _matches(one: bytes, other: bytes, lengths: list[list[int]]) -> list[Match]:
    """Return the runs of the subsequence that Redis would choose, last first."""
    found: list[Match] = []
    i, j = len(one), len(other)
    while i and j:
        size = 0
        while i and j and one[i - 1] == other[j - 1]:
            i, j, size = i - 1, j - 1, size + 1
        if size:
            found.append((i, j, size))
        elif lengths[i - 1][j] > lengths[i][j - 1]:
            i -= 1
        else:
            j -= 1
    return found


def _parse_lcs(args: Sequence[bytes]) -> Command:
    return CommonSubsequence(args[1], args[2], tuple(arg[:_WORD_BYTES] for arg in args[3:]))


FAMILY.declare(
    "lcs",
    -3,
    "readonly",
    _parse_lcs,
    "Find the longest common subsequence",
    since="7.0.0",
    keys=TWO_KEYS,
    differs=f"the product of the lengths may be at most {MAX_STEPS:,}",
)
