"""Quoting of bytes as in redis-cli, and the format with one key per line. Both round-trip any bytes."""

import codecs
import os
from typing import Final

import click

from raftkv.support.text.terminal import CONTROLS

_SPACE: Final = b" \t\n\v\f\r"
_ESCAPED: Final = {
    b"\n": b"\\n",
    b"\r": b"\\r",
    b"\t": b"\\t",
    b"\a": b"\\a",
    b"\b": b"\\b",
    b"\\": b"\\\\",
    b'"': b'\\"',
}
_UNESCAPED: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"a": b"\a", b"b": b"\b"}
_HEXADECIMAL: Final = b"0123456789abcdefABCDEF"


class BadQuotes(ValueError):
    """A quote is not closed, or its closing quote is not followed by a space."""


class _Bytes(click.ParamType[bytes]):
    """An argument as the raw bytes that the shell passed."""

    name = "bytes"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> bytes:
        return value if isinstance(value, bytes) else os.fsencode(str(value))


BYTES: Final = _Bytes()


def quoted(data: bytes) -> bytes:
    """Return `data` in double quotes, escaped to ASCII."""
    parts = [b'"']
    for code in data:
        byte = bytes((code,))
        parts.append(_ESCAPED.get(byte) or (byte if 0x20 <= code < 0x7F else b"\\x%02x" % code))
    return b"".join((*parts, b'"'))


def quoted_text(data: bytes) -> bytes:
    """Return `data` in double quotes. If it is UTF-8, only control characters, quotes and backslashes are escaped."""
    try:
        text = data.decode().replace("\\", "\\\\").replace('"', '\\"')
    except UnicodeDecodeError:
        return quoted(data)
    return b'"%b"' % CONTROLS.sub(lambda found: quoted(found[0].encode())[1:-1].decode(), text).encode()


def words_of(line: bytes) -> list[bytes]:
    r"""Split a line into words at whitespace.

    Double quotes allow escapes such as ``\n`` and ``\x00``; single quotes allow only ``\'``.

    Raises:
        BadQuotes: The quoting is malformed.
    """
    words: list[bytes] = []
    at = 0
    while True:
        while at < len(line) and line[at] in _SPACE:
            at += 1
        if at == len(line):
            return words
        word, at = _word(line, at)
        words.append(word)


def _word(line: bytes, at: int) -> tuple[bytes, int]:
    """Return the word that starts at offset `at`, and the offset after it."""
    parts: list[bytes] = []
    while at < len(line) and line[at] not in _SPACE:
        byte = line[at : at + 1]
        at += 1
        if byte in (b'"', b"'"):
            text, at = _until_quote(line, at, byte)
            parts.append(text)
            if at < len(line) and line[at] not in _SPACE:
                raise BadQuotes("a closing quote must be followed by a space")
        else:
            parts.append(byte)
    return b"".join(parts), at


def _until_quote(line: bytes, at: int, quote: bytes) -> tuple[bytes, int]:
    """Return the unescaped text from offset `at` to the closing quote, and the offset after that quote."""
    parts: list[bytes] = []
    while at < len(line):
        byte, after = line[at : at + 1], line[at + 1 : at + 2]
        if byte == quote:
            return b"".join(parts), at + 1
        if byte != b"\\" or not after or (quote == b"'" and after != b"'"):
            parts.append(byte)
            at += 1
        elif (
            quote == b'"'
            and after == b"x"
            and len(code := line[at + 2 : at + 4]) == 2
            and all(one in _HEXADECIMAL for one in code)
        ):
            parts.append(bytes.fromhex(code.decode()))
            at += 4
        else:
            parts.append(_UNESCAPED.get(after, after) if quote == b'"' else after)
            at += 2
    raise BadQuotes("a quote is not closed")


def is_plain(data: bytes) -> bool:
    """Return whether `data` is UTF-8 without control characters."""
    try:
        return not CONTROLS.search(data.decode())
    except UnicodeDecodeError:
        return False


def line_of(key: bytes) -> bytes:
    """Format `key` as one line, quoted if it could not be read back otherwise."""
    return key if key and is_plain(key) and not key.startswith((b'"', codecs.BOM_UTF8)) else quoted_text(key)


def key_of(line: bytes) -> bytes:
    """Parse a line in the format of `line_of`.

    Raises:
        BadQuotes: The line starts with a quote but is not exactly one quoted word.
    """
    if not line.startswith(b'"'):
        return line
    key, end = _until_quote(line, 1, b'"')
    if end != len(line):
        raise BadQuotes("there is text after the closing quote")
    return key
