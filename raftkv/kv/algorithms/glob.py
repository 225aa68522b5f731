"""Redis's glob patterns: `*` any bytes, `?` one byte, `[a-z]` and `[^a-z]` one byte of a set, and a backslash to
escape.

A pattern is split at its stars into fixed-length pieces, and each piece is searched from where the previous one ended.
The leftmost match is always good enough, so there is no backtracking. Matching takes at most len(pattern) * len(key)
steps, never exponential time; `Pattern.cost` returns that bound so that callers can limit their work.
"""

import re


class Pattern:
    """A compiled pattern."""

    def __init__(self, pattern: bytes) -> None:
        self._size = len(pattern)
        pieces = _pieces(pattern)
        self._whole = len(pieces) == 1
        self._head = re.compile(pieces[0][0], re.DOTALL)
        self._head_size = pieces[0][1]
        self._tail = re.compile(pieces[-1][0], re.DOTALL)
        self._tail_size = pieces[-1][1]
        self._middle = [re.compile(source, re.DOTALL) for source, size in pieces[1:-1] if size]

    @property
    def everything(self) -> bool:
        """Whether the pattern is `*`, which matches every key."""
        return not self._whole and self._size == 1

    def cost(self, key: bytes) -> int:
        """Return an upper bound on the steps of matching `key`."""
        return self._size * (len(key) + 1)

    def matches(self, key: bytes) -> bool:
        """Return whether the whole `key` matches."""
        if self._whole:
            return self._head.fullmatch(key) is not None
        place = self._head_size
        if place and self._head.match(key) is None:
            return False
        for piece in self._middle:
            found = piece.search(key, place)
            if found is None:
                return False
            place = found.end()
        start = len(key) - self._tail_size
        return start >= place and self._tail.fullmatch(key, start) is not None


def _pieces(pattern: bytes) -> list[tuple[bytes, int]]:
    """Split at the stars into (regular expression, number of bytes that it matches)."""
    pieces: list[tuple[bytes, int]] = []
    source, size = b"", 0
    position = 0
    while position < len(pattern):
        byte = pattern[position : position + 1]
        position += 1
        if byte == b"*":
            pieces.append((source, size))
            source, size = b"", 0
            continue
        if byte == b"[":
            one, position = _set(pattern, position)
        elif byte == b"\\" and position < len(pattern):
            one = re.escape(pattern[position : position + 1])
            position += 1
        else:
            one = b"." if byte == b"?" else re.escape(byte)
        source += one
        size += 1
    pieces.append((source, size))
    return pieces


def _set(pattern: bytes, position: int) -> tuple[bytes, int]:
    """Translate the character class whose contents start at `position`. Return its regular expression and its end.

    As in Redis, an unclosed class ends with the pattern, a range may be reversed, an empty class matches nothing, and
    its negation matches any byte.
    """
    negated = pattern[position : position + 1] == b"^"
    if negated:
        position += 1
    members: set[int] = set()
    while position < len(pattern):
        byte = pattern[position]
        if byte == 0x5C and position + 1 < len(pattern):
            members.add(pattern[position + 1])
            position += 2
        elif byte == 0x5D:
            position += 1
            break
        elif position + 2 < len(pattern) and pattern[position + 1] == 0x2D:
            low, high = sorted((byte, pattern[position + 2]))
            members.update(range(low, high + 1))
            position += 3
        else:
            members.add(byte)
            position += 1
    source = _one_of(members)
    if negated:
        return b"[^" + source + b"]" if source else b".", position
    return b"[" + source + b"]" if source else b"[^\\x00-\\xff]", position


def _one_of(members: set[int]) -> bytes:
    """Return the inside of a regular expression's character class, with as few ranges as possible, since each is slow
    to compile."""
    source = b""
    ordered = sorted(members)
    while ordered:
        low = ordered[0]
        length = next((count for count, member in enumerate(ordered) if member != low + count), len(ordered))
        source += b"\\x%02x" % low if length == 1 else b"\\x%02x-\\x%02x" % (low, low + length - 1)
        del ordered[:length]
    return source
