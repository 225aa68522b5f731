"""A RESP parser that preserves wire types, for programs that display replies.

hiredis is faster, but it does not distinguish a status from a bulk string or a set from an array. This parser returns
subclasses instead: `Status` is bytes, and `Set`, `Map` and `Push` are lists.

The result does not depend on how the input is split into chunks, and no memory is reserved for a declared length before
the data arrives.
"""

import re
from typing import Final

from raftkv.client.replies import Answer
from raftkv.errors import ProtocolError, ReplyError

MAX_DEPTH: Final = 64
"""Maximum nesting depth of aggregates."""
MAX_LINE_BYTES: Final = 1 << 20
_INTEGER: Final = re.compile(rb"[+-]?[0-9]{1,19}")
_MORE: Final = object()


class Status(bytes):
    """A simple string such as ``OK``, or a big number."""


class Verbatim(bytes):
    """A verbatim string without its format prefix."""


class Double(bytes):
    """A double in the server's own spelling."""


class Set(list[Answer]):
    """A set, in the order received."""


class Map(list[Answer]):
    """A map as a flat list of keys and values. A dict would not accept a key that is a list."""


class Push(list[Answer]):
    """An out-of-band push, such as a pub/sub message."""


_LISTS: Final[dict[bytes, type[list[Answer]]]] = {b"*": list, b"%": Map, b"~": Set, b">": Push}


class VerbatimReader:
    """Incremental parser with the same interface as `ReplyReader`."""

    def __init__(self) -> None:
        self._data = bytearray()
        self._open: list[tuple[list[Answer], int]] = []
        """The incomplete aggregates with their expected lengths, outermost first."""

    def feed(self, data: bytes) -> None:
        """Add received bytes to the buffer."""
        self._data += data

    @property
    def pending(self) -> bool:
        """Whether there is unconsumed data."""
        return bool(self._data or self._open)

    def take(self, answers: list[Answer], count: int) -> None:
        """Append complete replies to `answers` until it holds `count` or the buffer is exhausted.

        Raises:
            ProtocolError: The data is not valid RESP.
        """
        while len(answers) < count:
            answer = self._next()
            if answer is _MORE:
                return
            answers.append(answer)  # type: ignore[arg-type] # it is an Answer unless it is _MORE

    def _next(self) -> object:
        """Return the next complete reply, or `_MORE`."""
        while True:
            value = self._value()
            if value is _MORE:
                return _MORE
            if self._open and value is self._open[-1][0]:
                continue  # an aggregate has just been opened
            while self._open:
                inside, length = self._open[-1]
                inside.append(value)  # type: ignore[arg-type] # as above
                if len(inside) < length:
                    break
                value = self._open.pop()[0]
            else:
                return value

    def _value(self) -> object:
        """Return the next scalar, a newly opened aggregate, or `_MORE`."""
        end = self._data.find(b"\r\n", 0, MAX_LINE_BYTES)
        if end < 0:
            if len(self._data) >= MAX_LINE_BYTES:
                raise ProtocolError(f"the node did not speak RESP: a line has more than {MAX_LINE_BYTES} bytes")
            return _MORE
        mark, line = bytes(self._data[:1]), bytes(self._data[1:end])
        if mark in b"$=!" and mark:
            return self._text(mark, _integer(line), end + 2)
        del self._data[: end + 2]
        if mark in _LISTS:
            return self._begin(_LISTS[mark], _integer(line))
        match mark:
            case b"+" | b"(":
                return Status(line)
            case b"-":
                return ReplyError(line.decode("utf-8", "replace"))
            case b":":
                return _integer(line)
            case b",":
                return Double(line)
            case b"#" if line in (b"t", b"f"):
                return line == b"t"
            case b"_" if not line:
                return None
        raise ProtocolError(f"the node did not speak RESP: an answer begins with {bytes(mark + line)[:20]!r}")

    def _text(self, mark: bytes, length: int, start: int) -> object:
        if length < 0:
            del self._data[:start]
            return None
        end = start + length
        if len(self._data) < end + 2:
            return _MORE
        text = bytes(self._data[start:end])
        if self._data[end : end + 2] != b"\r\n":
            raise ProtocolError("the node did not speak RESP: a string exceeds its declared length")
        del self._data[: end + 2]
        if mark == b"!":
            return ReplyError(text.decode("utf-8", "replace"))
        return Verbatim(text[4:]) if mark == b"=" else text

    def _begin(self, kind: type[list[Answer]], length: int) -> object:
        if length < 0:
            return None
        if kind is Map:
            length *= 2
        items = kind()
        if length:
            if len(self._open) == MAX_DEPTH:
                raise ProtocolError(f"the node did not speak RESP: arrays are nested more than {MAX_DEPTH} deep")
            self._open.append((items, length))
        return items


def _integer(line: bytes) -> int:
    if not _INTEGER.fullmatch(line):
        raise ProtocolError(f"the node did not speak RESP: {line[:20]!r} is not a number")
    return int(line)
