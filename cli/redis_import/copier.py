"""Copies the keys of one database, and counts the outcomes.

Strings are copied with GET and SET, and small collections with DUMP and RESTORE, many in one pipeline. Any other
collection is built under a temporary name and then renamed, so a key appears whole or not at all. That path also takes
the small collections for which DUMP or RESTORE fails, such as those in the encoding of a future server.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple, Protocol

from raftkv.errors import InvalidRequest, RaftkvError, ReplyError
from raftkv.slots import FILE_KEYS
from raftkv_cli.data.comparison import are_equal, is_equal
from raftkv_cli.data.database_loader import DatabaseLoader
from raftkv_cli.data.destination import EXISTS, KEY_ERRORS, Destination, check_size, partial_name
from raftkv_cli.data.rdb_file import read_dump
from raftkv_cli.data.records import BadFile, Record
from raftkv_cli.redis_import import collections
from raftkv_cli.redis_import.source import PAGE_BYTES, PAGE_ELEMENTS, Request, Source
from raftkv_cli.redis_import.source_records import read_parts
from raftkv_cli.redis_import.streams import stream_requests

_BATCH_BYTES: Final = 4 * PAGE_BYTES
_LIST_ATTEMPTS: Final = 3


class _Collection(NamedTuple):
    length_command: str
    requests: Callable[[Source, bytes, bytes], Iterator[Request]]


_COLLECTIONS: Final = {
    b"list": _Collection("LLEN", collections.list_requests),
    b"set": _Collection("SCARD", collections.set_requests),
    b"zset": _Collection("ZCARD", collections.sorted_set_requests),
    b"hash": _Collection("HLEN", collections.hash_requests),
    b"stream": _Collection("XLEN", stream_requests),
}


class Outcomes(Protocol):
    """Receives one outcome for each key."""

    def copied(self) -> None:
        """A key was copied."""

    def unchanged(self) -> None:
        """The cluster already had an equal key."""

    def vanished(self) -> None:
        """A key expired or was deleted before it could be copied."""

    def failed(self, key: bytes, reason: str) -> None:
        """A key was not copied, or not exactly."""


class _Key(NamedTuple):
    name: bytes
    type: bytes
    size: int | None
    """Its size in bytes, or None if it must be read in pages."""


class Copier:
    """Copies the selected database of `source` to `destination`. Existing keys are overwritten only with `replace`.

    If the source is a raftkv cluster with files, their keys go to `files`.
    """

    def __init__(
        self, source: Source, destination: Destination, outcomes: Outcomes, files: DatabaseLoader, *, replace: bool
    ) -> None:
        self._source = source
        self._destination = destination
        self._outcomes = outcomes
        self._files = files
        self._replace = replace

    def run(self) -> None:
        """Copy every key.

        Raises:
            RaftkvError: The source or the cluster stopped answering.
        """
        for page in self._source.key_pages():
            batch: list[_Key] = []
            size = 0
            for key in self._measure(page):
                if key.name.startswith(FILE_KEYS):
                    self._copy_file_key(key)
                    continue
                if key.size is None:
                    self._copy_in_pages(key)
                    continue
                if size + key.size > _BATCH_BYTES:
                    self._copy_whole(batch)
                    batch, size = [], 0
                batch.append(key)
                size += key.size
            self._copy_whole(batch)
        self._files.finish()

    def _copy_file_key(self, key: _Key) -> None:
        parts = read_parts(self._source, key.name, key.type.decode())
        if (first := next(parts)).more:
            self._files.write_parts(first, ([part] for part in parts))
        else:
            self._files.write([first])

    def _measure(self, names: Sequence[bytes]) -> Iterator[_Key]:
        """Yield the keys that can be copied, and report the others."""
        source = self._source
        types: dict[bytes, bytes] = {}
        for name, kind in zip(names, source.pipeline([("TYPE", name) for name in names]), strict=True):
            if kind == b"none":
                self._outcomes.vanished()
            elif isinstance(kind, ReplyError):
                self._outcomes.failed(name, str(kind))
            elif kind == b"string" or kind in _COLLECTIONS:
                types[name] = kind
            else:
                self._outcomes.failed(name, f"raftkv does not have the type {kind.decode(errors='replace')}")
        commands = ["STRLEN" if kind == b"string" else _COLLECTIONS[kind].length_command for kind in types.values()]
        lengths = dict(zip(types, source.pipeline(list(zip(commands, types, strict=True))), strict=True))
        # An exact MEMORY USAGE visits every element, so it is asked only of short collections.
        short = [name for name, kind in types.items() if kind != b"string" and _at_most(lengths[name], PAGE_ELEMENTS)]
        sizes = source.pipeline([("MEMORY", "USAGE", name, "SAMPLES", 0) for name in short])
        small = {name: size for name, size in zip(short, sizes, strict=True) if _at_most(size, PAGE_BYTES)}
        for name, kind in types.items():
            try:
                if isinstance(lengths[name], ReplyError):
                    raise lengths[name]
                if kind == b"string":
                    check_size(lengths[name])
            except KEY_ERRORS as error:
                self._outcomes.failed(name, str(error))
            else:
                yield _Key(name, kind, lengths[name] if kind == b"string" else small.get(name))

    def _copy_whole(self, keys: Sequence[_Key]) -> None:
        values = self._source.pipeline([("GET" if key.type == b"string" else "DUMP", key.name) for key in keys])
        times = self._source.expiry_times([key.name for key in keys])
        writes: dict[_Key, Request] = {}
        found: dict[_Key, Record] = {}
        existing: dict[_Key, Record] = {}
        for key, value, expires_at_ms in zip(keys, values, times, strict=True):
            if isinstance(expires_at_ms, ReplyError):
                self._outcomes.failed(key.name, str(expires_at_ms))
            elif isinstance(value, ReplyError):
                self._retry_in_pages(key, value)
            elif value is None or expires_at_ms == -2:
                self._outcomes.vanished()
            else:
                writes[key] = self._write(key, value, expires_at_ms)
                found[key] = Record(key.name, value, expires_at_ms=max(expires_at_ms, 0))
        for key, reply in zip(writes, self._destination.pipeline(list(writes.values())), strict=True):
            if reply is None or (isinstance(reply, ReplyError) and reply.code == "BUSYKEY"):
                existing[key] = found[key]
            elif isinstance(reply, KEY_ERRORS):
                self._retry_in_pages(key, reply)
            else:
                self._outcomes.copied()
        self._compare(existing)

    def _compare(self, existing: dict[_Key, Record]) -> None:
        """Report the keys that the cluster has already. The value of each record is the reply to GET or DUMP."""
        records = []
        for key, record in existing.items():
            if whole := record if key.type == b"string" else _decoded(record):
                records.append(whole)
            else:
                self._copy_in_pages(key)
        for record, is_same in zip(records, are_equal(self._destination, records), strict=True):
            if is_same:
                self._outcomes.unchanged()
            else:
                self._outcomes.failed(record.key, EXISTS)

    def _write(self, key: _Key, value: bytes, expires_at_ms: int) -> Request:
        if key.type == b"string":
            expiry = ("PXAT", expires_at_ms) if expires_at_ms > 0 else ()
            return ("SET", key.name, value, *expiry, *(() if self._replace else ("NX",)))
        return ("RESTORE", key.name, max(expires_at_ms, 0), value, "ABSTTL", *(("REPLACE",) if self._replace else ()))

    def _retry_in_pages(self, key: _Key, error: RaftkvError) -> None:
        if key.type == b"string":
            self._outcomes.failed(key.name, str(error))
        else:
            self._copy_in_pages(key)

    def _copy_in_pages(self, key: _Key) -> None:
        partial = partial_name(key.name)
        try:
            if not self._replace and self._destination.run(("EXISTS", key.name)):
                if not is_equal(self._destination, read_parts(self._source, key.name, key.type.decode())):
                    raise InvalidRequest(EXISTS)
                self._outcomes.unchanged()
                return
            is_exact = self._build(key, partial)
            if not self._publish(key.name, partial):
                self._outcomes.vanished()
            elif is_exact:
                self._outcomes.copied()
            else:
                reason = "the list kept changing while it was read, so its copy may lack or repeat elements"
                self._outcomes.failed(key.name, reason)
        except KEY_ERRORS as error:
            self._discard(partial)
            if self._source.optional("EXISTS", key.name) == 0:
                self._outcomes.vanished()
            else:
                self._outcomes.failed(key.name, str(error))
        except KeyboardInterrupt:
            self._discard(partial)
            raise

    def _build(self, key: _Key, partial: bytes) -> bool:
        """Build a copy of `key` at `partial`. Return False if its elements may have moved while they were read."""
        source, requests = self._source, _COLLECTIONS[key.type].requests
        for attempt in range(_LIST_ATTEMPTS):
            if attempt:
                self._destination.run(("DEL", partial))
            # Only lists are read by position. A scan finds every element that stays, whatever happens to the others.
            is_watched = key.type == b"list" and source.pipeline([("UNWATCH",), ("WATCH", key.name)])[1] == b"OK"
            self._destination.build(partial, requests(source, key.name, partial))
            if not is_watched or source.pipeline([("MULTI",), ("EXEC",)])[1] is not None:
                return True
        return False

    def _publish(self, name: bytes, partial: bytes) -> bool:
        """Give `partial` the TTL and the name of the source's key. Return False if nothing is left of that key."""
        [expires_at_ms] = self._source.expiry_times([name])
        if isinstance(expires_at_ms, ReplyError):
            raise expires_at_ms
        expiry = ("PERSIST", partial) if expires_at_ms == -1 else ("PEXPIREAT", partial, max(expires_at_ms, 1))
        if not self._destination.run(expiry, ("EXISTS", partial)):
            return False
        if not self._destination.run(("RENAME" if self._replace else "RENAMENX", partial, name)):
            raise InvalidRequest(EXISTS)
        return True

    def _discard(self, partial: bytes) -> None:
        with suppress(RaftkvError):  # it expires anyway
            self._destination.run(("DEL", partial))


def _decoded(dumped: Record) -> Record | None:
    """Return the collection whose DUMP payload is the value of `dumped`, if that can be decoded as one record."""
    with suppress(BadFile):
        first = next(read_dump(dumped.value, dumped))
        if isinstance(first, Record) and not first.more:
            return first
    return None


def _at_most(reply: object, limit: int) -> bool:
    return isinstance(reply, int) and reply <= limit
