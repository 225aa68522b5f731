"""Reads a stream of any length, such as standard input, as UTF-8 without a byte order mark (BOM).

Bytes that are not UTF-8 pass unchanged unless the stream is UTF-16 or UTF-32, because keys and values may be binary.
Nothing is read beyond the line that the caller asks for, so a program can write a line and wait for the reply.
"""

import codecs
import io
from collections.abc import Iterator
from itertools import chain
from typing import IO, Any

from raftkv.errors import InvalidRequest
from raftkv.support.text.files import detect_encoding


class _Chunks(io.RawIOBase):
    """A readable stream of the bytes that an iterator yields."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = filter(None, chunks)
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        rest = self._rest or memoryview(next(self._chunks, b""))
        size = min(len(buffer), len(rest))
        buffer[:size], self._rest = rest[:size], rest[size:]
        return size


def as_utf8(stream: IO[bytes]) -> IO[bytes]:
    """Return a stream of the text in `stream`. Reading it raises `InvalidRequest` at invalid UTF-16 or UTF-32."""
    return io.BufferedReader(_Chunks(_converted(stream)))


def _converted(stream: IO[bytes]) -> Iterator[bytes]:
    first = stream.readline()
    encoding = detect_encoding(first)
    try:
        if not encoding.startswith("utf-8"):
            yield from (text.encode() for text in codecs.iterdecode(chain([first], stream), encoding))
        elif first.endswith(b"\n"):
            yield from chain([first.removeprefix(codecs.BOM_UTF8)], stream)
        else:  # the whole input, whose lines may end with CR alone
            yield first.removeprefix(codecs.BOM_UTF8).replace(b"\r", b"\n")
    except UnicodeDecodeError as error:
        raise InvalidRequest(
            f"the input begins as {encoding.upper()} but does not continue so; save it as UTF-8"
        ) from error
