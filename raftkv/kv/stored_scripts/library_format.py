"""Redis's formats for libraries: the first line of a source, and the payload of FUNCTION DUMP.

Replicas never parse these, so what they accept is no machine rule.
"""

import re
from collections.abc import Iterable
from typing import Final

from raftkv.kv.arguments import printable
from raftkv.kv.rdb.format import MAX_LZF_TOKENS, encode_string, open_payload, uncounted, with_footer
from raftkv.kv.replies import fail
from raftkv.kv.stored_scripts.libraries import MAX_FUNCTIONS, MAX_TOTAL_BYTES
from raftkv.kv.versions import MACHINE_VERSION

MAX_SOURCE_BYTES: Final = 4 << 20
"""The size of one library. Other writes wait while the leader compiles it."""

_MAX_LINE_BYTES: Final = 1 << 10
_NAME: Final = re.compile(rb"\w+")
_WORD: Final = re.compile(rb"""([^\s"']*)(?:"([^"]*)"|'([^']*)')?(?!\S)""")
_OPCODE: Final = b"\xf5"
"""Precedes each source in a payload, as in an RDB file."""


def library_name(source: bytes) -> bytes:
    """Return the name that a library declares in a first line such as ``#!lua name=jobs``.

    Raises:
        CommandError: that line is invalid, or the library is too large.
    """
    if len(source) > MAX_SOURCE_BYTES:
        fail(f"the library has {len(source)} bytes; the limit is {MAX_SOURCE_BYTES}")
    if not source.startswith(b"#!"):
        fail("Missing library metadata")
    engine, *options = _first_words(source)
    name = None
    for option in options:
        if option[:5].lower() != b"name=":
            fail(f"Invalid metadata value given: {printable(option)}")
        if name is not None:
            fail("Invalid metadata value, name argument was given multiple times")
        name = option[5:]
    if name is None:
        fail("Library name was not given")
    if not _NAME.fullmatch(name):
        fail(
            "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
        )
    if engine.lower() != b"#!lua":
        fail(f"Engine '{printable(engine[2:])}' not found")
    return name


def _first_words(source: bytes) -> list[bytes]:
    """Split the first line into words, each of which may end with a quoted part."""
    end = source.find(b"\n")
    if end < 0:
        fail("Invalid library metadata")
    if end > _MAX_LINE_BYTES:
        fail(f"the first line of a library has at most {_MAX_LINE_BYTES} bytes")
    line, words = source[:end], []
    while line := line.lstrip():
        word = _WORD.match(line) or fail("Invalid library metadata")
        words.append(b"".join(word.groups(b"")))
        line = line[word.end() :]
    return words


def encode_libraries(sources: Iterable[bytes]) -> bytes:
    """Return the payload that holds `sources`."""
    return with_footer([_OPCODE + encode_string(source) for source in sources])


def decode_libraries(payload: bytes) -> list[bytes]:
    """Return the sources in a payload.

    Raises:
        CommandError: it is invalid or over a limit.
    """
    reader = open_payload(
        payload, MAX_TOTAL_BYTES, MAX_FUNCTIONS, uncounted, uncounted, MAX_LZF_TOKENS, MACHINE_VERSION
    )
    sources = []
    while not reader.at_end:
        if reader.take(1) != _OPCODE:
            fail("given type is not a function")
        reader.add(1)
        sources.append(reader.string())
    return sources
