"""Parses a command file as redis-cli does, both with and without its ``--pipe`` option.

A file holds command lines, RESP arrays, or both. A malformed array ends the parsing, because the next line could be a
value that spells a command.
"""

import codecs
import re
from collections.abc import Iterator
from typing import IO, Final

from msgspec import Struct

from raftkv.errors import InvalidRequest
from raftkv.support.text.streams import as_utf8
from raftkv_cli.shell.quoting import BadQuotes, words_of

MAX_ARGUMENT_BYTES: Final = 512 << 20
"""The limit of Redis. A node applies its own."""
MAX_LINE_BYTES: Final = MAX_ARGUMENT_BYTES
_NOT_SENT: Final = "It and the lines after it were not sent"
_READ_BYTES: Final = 1 << 20
_COUNT: Final = re.compile(rb"\*([0-9]{1,9})\r?\n")
_LENGTH: Final = re.compile(rb"\$([0-9]{1,18})\r?\n")
_REPEAT: Final = re.compile(rb"[-+]?[0-9]{1,18}")


class Step(Struct, frozen=True):
    """A command to send `repeat` times, or the `problem` with a line that must not be sent."""

    line: int
    words: list[bytes]
    repeat: int = 1
    problem: str = ""


def steps_of(stream: IO[bytes]) -> Iterator[Step]:
    """Yield the commands in `stream`, up to its end or to a line that says ``quit`` or ``exit``.

    Raises:
        InvalidRequest: The input is malformed RESP or not a command file, or a line is too long.
    """
    text = as_utf8(stream)
    number = 1
    try:
        while line := text.readline(MAX_LINE_BYTES + 1):
            if len(line) > MAX_LINE_BYTES:
                raise InvalidRequest(f"line {number} is too long: the limit is {MAX_LINE_BYTES} bytes. {_NOT_SENT}")
            line = line.removeprefix(codecs.BOM_UTF8).lstrip()  # concatenated files have a BOM at the start of each
            if re.match(rb"REDIS[0-9]{4}", line):
                raise InvalidRequest(f"line {number}: this is an RDB snapshot, not a command file")
            if line.startswith((b"*", b"$")):
                words = _array(line, text, number)
                if words:
                    yield Step(number, words)
                number += sum(2 + word.count(b"\n") for word in words)
            elif line and not line.startswith(b"#"):
                step = step_of(line, number)
                if step.words and step.words[0].lower() in (b"quit", b"exit"):
                    return
                yield step
            number += 1
    except MemoryError:
        raise InvalidRequest(f"line {number} is too long for the available memory. {_NOT_SENT}") from None


def step_of(line: bytes, number: int = 0) -> Step:
    """Parse one command line. A leading number repeats the command, as in ``3 INCR a``."""
    try:
        words = words_of(line)
    except BadQuotes as error:
        return Step(number, [], problem=str(error))
    if len(words) < 2 or not _REPEAT.fullmatch(words[0]):
        return Step(number, words)
    if int(words[0]) < 1:
        return Step(number, [], problem="a repeat count must be at least 1")
    return Step(number, words[1:], int(words[0]))


def _array(header: bytes, text: IO[bytes], number: int) -> list[bytes]:
    """Read the arguments of the RESP array that begins with the line `header`."""

    def malformed(reason: str) -> InvalidRequest:
        return InvalidRequest(f"line {number}: malformed RESP: {reason}. {_NOT_SENT}")

    count = _COUNT.fullmatch(header)
    if count is None:
        raise malformed("a command must begin with a line such as *3")
    line_end = b"\r\n" if header.endswith(b"\r\n") else b"\n"
    words = []
    for position in range(1, int(count[1]) + 1):
        length = _LENGTH.fullmatch(text.readline(32))
        if length is None:
            raise malformed(f"argument {position} does not begin with its length, such as $5")
        size = int(length[1])
        if size > MAX_ARGUMENT_BYTES:
            raise malformed(f"argument {position} has {size} bytes; the limit is {MAX_ARGUMENT_BYTES}")
        word = _read(text, size)
        if len(word) != size or text.read(len(line_end)) not in (line_end, b""):
            raise malformed(f"argument {position} does not have the {size} bytes that it declares")
        words.append(word)
    return words


def _read(text: IO[bytes], size: int) -> bytes:
    """Read up to `size` bytes, without allocating more than the input holds."""
    parts = []
    while size and (part := text.read(min(size, _READ_BYTES))):
        parts.append(part)
        size -= len(part)
    return b"".join(parts)
