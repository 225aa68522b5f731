"""Finds the types and sizes of the source's keys, and reads the small ones whole, many in one pipeline."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from msgspec import Struct

from raftkv.admin.redis_import import collections
from raftkv.admin.redis_import.page_sizes import PAGE_BYTES, PAGE_ELEMENTS
from raftkv.admin.redis_import.source import Reader, Request, Source
from raftkv.admin.redis_import.streams import stream_requests
from raftkv.admin.transfer.destination import check_size
from raftkv.admin.transfer.rdb_file import read_dump
from raftkv.admin.transfer.records import BadFile, Record
from raftkv.errors import InvalidRequest, ReplyError


class Collection(NamedTuple):
    """How one type is measured, and copied in pages."""

    length_command: bytes
    requests: Callable[[Reader, bytes, bytes], Iterator[Request]]


COLLECTIONS: Final = {
    b"list": Collection(b"LLEN", collections.list_requests),
    b"set": Collection(b"SCARD", collections.set_requests),
    b"zset": Collection(b"ZCARD", collections.sorted_set_requests),
    b"hash": Collection(b"HLEN", collections.hash_requests),
    b"stream": Collection(b"XLEN", stream_requests),
}


class WholeKey(Struct, gc=False):
    """A string with its value, or a small collection with its DUMP payload. `expires_at_ms` is 0 for never."""

    name: bytes
    type: bytes
    value: bytes
    expires_at_ms: int

    def request(self, *, replace: bool) -> tuple[bytes, ...]:
        """Return the request that creates the key."""
        if self.type == b"string":
            expiry = (b"PXAT", b"%d" % self.expires_at_ms) if self.expires_at_ms else ()
            return (b"SET", self.name, self.value, *expiry, *(() if replace else (b"NX",)))
        options = (b"ABSTTL", b"REPLACE") if replace else (b"ABSTTL",)
        return (b"RESTORE", self.name, b"%d" % self.expires_at_ms, self.value, *options)

    def record(self) -> Record | None:
        """Return the key as one record, if it can be decoded as that."""
        record = Record(self.name, self.value, expires_at_ms=self.expires_at_ms)
        if self.type == b"string":
            return record
        with suppress(BadFile):
            first = next(read_dump(self.value, record))
            if isinstance(first, Record) and not first.more:
                return first
        return None


class KeyPage:
    """Some keys of the selected database. Once `batches` has ended, each key was in a batch or is in one attribute.

    Attributes:
        missing: The keys that do not exist.
        failed: The keys that cannot be copied, with the reasons.
        large: The collections that must be read in pages, with their types.
    """

    def __init__(self, source: Source, names: Sequence[bytes]) -> None:
        self._source = source
        self._names = names
        self.missing: list[bytes] = []
        self.failed: dict[bytes, str] = {}
        self.large: dict[bytes, bytes] = {}

    def batches(self) -> Iterator[list[WholeKey]]:
        """Yield the small keys, in batches of one type that each fit one write."""
        # The source buffers all replies of a batch, and its allocator rounds each up by as much as a quarter.
        max_bytes = min(PAGE_BYTES, 3 * self._source.free_bytes // 4)
        for kind, names in self._by_type().items():
            batch: list[bytes] = []
            batch_bytes = 0
            for name, size in self._string_sizes(names) if kind == b"string" else self._small_sizes(kind, names):
                key_bytes = len(name) + size
                if batch and batch_bytes + key_bytes > max_bytes:
                    yield self._read(kind, batch)
                    batch, batch_bytes = [], 0
                batch.append(name)
                batch_bytes += key_bytes
            yield self._read(kind, batch)

    def _by_type(self) -> dict[bytes, list[bytes]]:
        found: dict[bytes, list[bytes]] = {}
        for name, kind in zip(self._names, self._source.each(b"TYPE", self._names), strict=True):
            if kind == b"string" or kind in COLLECTIONS:
                found.setdefault(kind, []).append(name)
            elif kind == b"none":
                self.missing.append(name)
            elif isinstance(kind, ReplyError):
                self.failed[name] = str(kind)
            else:
                self.failed[name] = f"raftkv does not have the type {kind.decode(errors='replace')}"
        return found

    def _lengths(self, command: bytes, names: list[bytes]) -> Iterator[tuple[bytes, int]]:
        for name, length in zip(names, self._source.each(command, names), strict=True):
            if isinstance(length, int):
                yield name, length
            else:
                self.failed[name] = str(length)

    def _string_sizes(self, names: list[bytes]) -> Iterator[tuple[bytes, int]]:
        for name, length in self._lengths(b"STRLEN", names):
            try:
                check_size(length)
            except InvalidRequest as error:
                self.failed[name] = str(error)
            else:
                yield name, length

    def _small_sizes(self, kind: bytes, names: list[bytes]) -> Iterator[tuple[bytes, int]]:
        lengths = dict(self._lengths(COLLECTIONS[kind].length_command, names))
        # An exact MEMORY USAGE visits every element, so it is asked only of short collections.
        short = [name for name, length in lengths.items() if length <= PAGE_ELEMENTS]
        replies = self._source.pipeline([("MEMORY", "USAGE", name, "SAMPLES", 0) for name in short])
        sizes = dict(zip(short, replies, strict=True))
        for name in lengths:
            if isinstance(size := sizes.get(name), int) and size <= PAGE_BYTES:
                yield name, size
            elif name in sizes and size is None:
                self.missing.append(name)
            else:
                self.large[name] = kind

    def _read(self, kind: bytes, names: list[bytes]) -> list[WholeKey]:
        values, expiry_times = self._source.values(b"GET" if kind == b"string" else b"DUMP", names)
        found = []
        for name, value, expires_at_ms in zip(names, values, expiry_times, strict=True):
            if not isinstance(expires_at_ms, int):
                self.failed[name] = str(expires_at_ms)
            elif value is None or expires_at_ms == -2:
                self.missing.append(name)
            elif isinstance(value, bytes):
                found.append(WholeKey(name, kind, value, 0 if expires_at_ms == -1 else expires_at_ms))
            else:
                self.refused(name, kind, value)
        return found

    def refused(self, name: bytes, kind: bytes, error: Exception) -> None:
        """Note that a key could not be read or written whole. A collection can still be copied in pages."""
        if kind == b"string":
            self.failed[name] = str(error)
        else:
            self.large[name] = kind
