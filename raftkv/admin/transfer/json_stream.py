"""Walks the outer objects and arrays of a JSON document, so that only one member at a time is in memory.

The `json` module parses the members. Every method raises `BadFile`, with the line.
"""

import json
import re
from collections.abc import Iterator
from typing import IO, Any, Final

from raftkv.admin.transfer.records import BadFile

CHUNK_CHARACTERS: Final = 1 << 18
_LOOKAHEAD: Final = 16
"""A token that ends or fails this close to the end of the buffer may continue in the file."""

_next_token: Final = re.compile(r"[^ \t\r\n]").search
_plain_name: Final = re.compile(r'"([^"\\\x00-\x1f]*)": *').match
_decode: Final = json.JSONDecoder(parse_int=float).raw_decode  # `int` refuses long numbers


class JsonStream:
    """A position in the JSON text of `file`."""

    def __init__(self, file: IO[str]) -> None:
        self._file = file
        self._text = ""
        self._at = self._start = self._counted = 0
        self._line = 1

    def line(self) -> int:
        """Return the current line number."""
        self._line += self._text.count("\n", self._counted, self._at)
        self._counted = self._at
        return self._line

    def value(self) -> Any:
        """Read one value. Its numbers are floats; `source` has their exact text."""
        self._peek()
        while True:
            try:
                value, end = _decode(self._text, self._at)
            except json.JSONDecodeError as error:
                may_continue = error.pos + _LOOKAHEAD > len(self._text) or error.msg.startswith("Unterminated")
                if may_continue and self._extend():
                    continue
                self._at = error.pos
                reason = error.msg.removesuffix(" at").removesuffix(" starting")
                raise BadFile(f"invalid JSON: {reason}", self.line()) from error
            except RecursionError as error:
                raise BadFile("the value is nested too deeply", self.line()) from error
            if end + _LOOKAHEAD <= len(self._text) or not self._extend():
                self._start, self._at = self._at, end
                return value

    def source(self) -> str:
        """Return the text of the value that was just read."""
        return self._text[self._start : self._at]

    def items(self, opening: str = "[", closing: str = "]") -> Iterator[int]:
        """Yield the line of each item of an array. The caller reads the item."""
        self._expect(opening)
        if self._peek() == closing:
            self._at += 1
            return
        yield self.line()
        while self._expect("," + closing) == ",":
            if self._peek() == closing:
                raise BadFile(f"invalid JSON: a comma comes before {closing!r}", self.line())
            yield self.line()

    def members(self) -> Iterator[tuple[str, int]]:
        """Yield the name and line of each member of an object. The caller reads its value."""
        for line in self.items("{", "}"):
            if plain := _plain_name(self._text, self._at):  # a fast path for names without escapes
                self._at = plain.end()
                yield plain[1], line
                continue
            if not isinstance(name := self.value(), str):
                raise BadFile("invalid JSON: expected a name in double quotes", line)
            self._expect(":")
            yield name, line

    def end(self) -> None:
        """Check that nothing follows."""
        if self._peek():
            raise BadFile("there is more text after the end of the JSON document", self.line())

    def _expect(self, allowed: str) -> str:
        found = self._peek()
        if not found or found not in allowed:
            expected, shown = " or ".join(map(repr, allowed)), repr(found) if found else "the end of the file"
            raise BadFile(f"expected {expected}, but found {shown}", self.line())
        self._at += 1
        return found

    def _peek(self) -> str:
        """Skip whitespace, and return the next character, or "" at the end."""
        if (character := self._text[self._at : self._at + 1]) > " ":
            return character
        while (found := _next_token(self._text, self._at)) is None:
            self._at = len(self._text)
            if not self._extend():
                return ""
        self._at = found.start()
        return found[0]

    def _extend(self) -> bool:
        """Read on, and return whether there was more. The buffer doubles, so a long value takes linear time."""
        if more := self._file.read(max(CHUNK_CHARACTERS, len(self._text) - self._at)):
            self.line()
            self._text, self._at, self._counted = self._text[self._at :] + more, 0, 0
        return bool(more)
