"""A *span*: a checkpoint, and the log entries that follow it without a gap, each with the digest after it.

::

    <index>-<clock>-<digest>/state/   the checkpoint; absent for the empty state at index 0
    <index>-<clock>-<digest>/log      chunks: a header, and a msgpack list of records

The log is synced only when the span ends. A crash may lose its last chunks, which the WAL still has.
"""

import os
import re
import shutil
import struct
from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec
from msgspec import Struct

from raftkv.codec.checksum import crc32c
from raftkv.errors import Corrupt
from raftkv.kv.state_machine import Position
from raftkv.storage.disk import sync_file
from raftkv.storage.state.directory import IMMUTABLE_SUFFIXES

STATE: Final = "state"

_NAME: Final = re.compile(r"([0-9]{1,19})-([0-9]{1,19})-([0-9a-f]{32})")
_HEADER: Final = struct.Struct("<QQQQ16sII")


class Record(Struct, frozen=True, array_like=True, gc=False):
    """An applied entry, with the log's clock after it. `digest` is empty if the entry was copied from the WAL."""

    index: int
    term: int
    kind: int
    payload: bytes
    clock_ms: int
    digest: bytes


class _Header(NamedTuple):
    first: int
    last: int
    first_ms: int
    last_ms: int
    digest: bytes
    size: int
    checksum: int = 0

    def checksum_with(self, body: bytes) -> int:
        return crc32c(_HEADER.pack(*self._replace(checksum=crc32c(body))))


_decode: Final = msgspec.msgpack.Decoder(list[Record]).decode


def span_name(at: Position) -> str:
    """Return the name of the directory whose checkpoint is `at`."""
    return f"{at.index}-{at.clock_ms}-{at.digest.hex()}"


def tables_in(directory: Path) -> dict[int, os.DirEntry[str]]:
    """Return the immutable files of a store by their inodes, which all hard links to one have in common."""
    with os.scandir(directory) as entries:
        return {entry.inode(): entry for entry in entries if entry.name.endswith(IMMUTABLE_SUFFIXES)}


class Span:
    """The span in the directory `path`. Raises `Corrupt` if that is none.

    Attributes:
        index, clock_ms, checkpoint_digest: those of the checkpoint.
        last, last_ms, digest: those of the newest entry.
        first_ms: the clock at the first entry that has one, or 0.
        unstamped_ms: with a continuous backup, when this process last added an entry that does not set the clock; else 0.
        tables: the sizes of the checkpoint's tables and blob files, by inode.
        copied_bytes: the size of its other files, such as the MANIFEST.
    """

    def __init__(self, path: Path) -> None:
        if (name := _NAME.fullmatch(path.name)) is None:
            raise Corrupt(f"{path} is not part of a history")
        self.path = path
        self.index = self.last = int(name[1])
        self.clock_ms = self.last_ms = int(name[2])
        self.digest = self.checkpoint_digest = bytes.fromhex(name[3])
        self.first_ms = self.unstamped_ms = self.log_bytes = 0
        self._chunk_lasts, self._chunk_offsets = array("Q"), array("Q", [0])
        """The last entry and the offset of each chunk. They only grow, so copies of the span can share them."""
        tables = tables_in(path / STATE) if self.index else {}
        self.tables = {inode: entry.stat().st_size for inode, entry in tables.items()}
        files = (path / STATE).iterdir() if self.index else ()
        self.copied_bytes = sum(file.stat().st_size for file in files if file.suffix not in IMMUTABLE_SUFFIXES)

    @property
    def since_ms(self) -> int:
        """The log's clock at the earliest moment of the span; 0 if no entry has set it yet."""
        return self.clock_ms or self.first_ms

    def load(self, *, verify: bool) -> None:
        """Find the end of the log, and truncate what is torn. Without `verify`, only the headers are read."""
        with (self.path / "log").open("a+b") as file:
            size = file.seek(0, os.SEEK_END)
            while (header := _header_at(file, self.log_bytes, size)) and header.first == self.last + 1:
                if verify and header.checksum_with(file.read(header.size)) != header.checksum:
                    break
                self._note(header)
            file.truncate(self.log_bytes)

    def append(self, records: Sequence[Record]) -> None:
        """Add `records`, which follow the last one."""
        body, last = msgspec.msgpack.encode(records), records[-1]
        first_ms = next((record.clock_ms for record in records if record.clock_ms), 0)
        header = _Header(records[0].index, last.index, first_ms, last.clock_ms, last.digest, len(body))
        header = header._replace(checksum=header.checksum_with(body))
        with (self.path / "log").open("ab") as file:
            file.writelines((_HEADER.pack(*header), body))
        self._note(header)

    def _note(self, header: _Header) -> None:
        self.last, self.last_ms, self.digest = header.last, header.last_ms, header.digest
        self.first_ms = self.first_ms or header.first_ms
        self.log_bytes += _HEADER.size + header.size
        self._chunk_offsets.append(self.log_bytes)
        self._chunk_lasts.append(header.last)

    def sync(self) -> None:
        """Make the log durable."""
        with (self.path / "log").open("ab") as file:
            sync_file(file.fileno())

    def records(self, first: int = 0) -> Iterator[Record]:
        """Yield the records, from the chunk with the entry `first` on. Raise `Corrupt` at a damaged one."""
        offset, size = self._chunk_offsets[bisect_left(self._chunk_lasts, first)], self.log_bytes
        with (self.path / "log").open("rb") as file:
            while offset < size:
                header = _header_at(file, offset, size)
                if header is None or header.checksum_with(body := file.read(header.size)) != header.checksum:
                    raise Corrupt(f"{self.path / 'log'} is damaged at offset {offset}")
                yield from _decode(body)
                offset += _HEADER.size + header.size

    def copy_state(self, target: Path) -> None:
        """Make the new directory `target` a store that may be written, and that shares the immutable files."""
        target.mkdir()
        for file in (self.path / STATE).iterdir() if self.index else ():
            (os.link if file.suffix in IMMUTABLE_SUFFIXES else shutil.copyfile)(file, target / file.name)


def _header_at(file: BinaryIO, offset: int, size: int) -> _Header | None:
    """Read the header at `offset`. Return None unless its chunk ends within `size`."""
    file.seek(offset)
    if len(data := file.read(_HEADER.size)) < _HEADER.size:
        return None
    header = _Header(*_HEADER.unpack(data))
    return header if offset + _HEADER.size + header.size <= size else None
