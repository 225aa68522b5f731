"""`Record`: a key with its value, or with a part of a large collection, so that no collection has to fit in memory."""

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import Struct, structs

from raftkv.errors import RaftkvError
from raftkv.support.slots import FILE_KEYS
from raftkv.support.text.terminal import printable

PART_ELEMENTS: Final = 1000
PART_BYTES: Final = 1 << 20
REGISTRY: Final = "registry"
"""The type of a registry key. It belongs to no database."""
SCALARS: Final = ("string", REGISTRY)

Element = tuple[bytes, ...]
"""list, set: (item,); zset: (member, score); hash: (field, value[, expiry in Unix ms]); stream: (id, field, value…)."""


class Record(Struct, array_like=True, gc=False):
    """A key, or one part of it.

    Attributes:
        value: The content of the `SCALARS`; the other types have `elements`.
        line: Its line in a text file, or 0.
        expires_at_ms: A Unix time, or 0 for never.
        stream: A stream's counters and consumer groups, as a DUMP payload without entries. Only in the first part.
        more: Whether the next record continues this key.
    """

    key: bytes
    value: bytes = b""
    line: int = 0
    db: int = 0
    expires_at_ms: int = 0
    type: str = "string"
    elements: tuple[Element, ...] = ()
    stream: bytes = b""
    more: bool = False


def is_file_key(record: Record) -> bool:
    """Return whether `record` belongs to the file system."""
    return record.key.startswith(FILE_KEYS) and record.type != REGISTRY


class Unsupported(Struct):
    """Something in a valid file that raftkv cannot hold."""

    reason: str
    db: int = 0
    key: bytes | None = None


class Note(Struct):
    """Something that the user should know about a file, and that is no failure."""

    text: str


class Library(Struct):
    """A library of functions."""

    source: bytes


Item = Record | Library | Unsupported | Note


class BadFile(RaftkvError):
    """A file cannot be imported. The message names the line and the key, as far as they are known."""

    def __init__(self, reason: object, line: int = 0, key: bytes | None = None) -> None:
        place = [f"line {line}"] if line else []
        if key is not None:
            place.append(f'key "{printable(key[:200])}"')
        super().__init__(f"{', '.join(place)}: {reason}" if place else str(reason))


def in_parts(record: Record, elements: Iterable[Element]) -> Iterator[Record]:
    """Yield at least one copy of `record`, each with as many of `elements` as fit one write."""
    part: list[Element] = []
    size = 0
    for element in elements:
        element_bytes = sum(map(len, element)) + 8 * len(element)
        if part and (len(part) == PART_ELEMENTS or size + element_bytes > PART_BYTES):
            yield structs.replace(record, elements=tuple(part), more=True)
            record, part, size = structs.replace(record, stream=b""), [], 0
        part.append(element)
        size += element_bytes
    yield structs.replace(record, elements=tuple(part))
