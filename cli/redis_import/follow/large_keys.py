"""Makes a large collection in the cluster equal to the source's, by writing only the difference where it can.

It is changed in place, and has no TTL meanwhile. A reading that overlaps a change may be inexact, but that change marks
the key again. Whenever the difference cannot be applied, the key is copied whole, a page at a time.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, Final

from raftkv.client.direct import Argument
from raftkv.errors import InvalidRequest
from raftkv_cli.data.destination import KEY_ERRORS, Destination, Request, in_batches
from raftkv_cli.data.records import Element
from raftkv_cli.redis_import.collections import elements_of
from raftkv_cli.redis_import.follow.differences import element_hash, entry_changes, list_changes, member_changes
from raftkv_cli.redis_import.follow.stream_groups import (
    Group,
    count_group_items,
    group_changes,
    read_counters,
    read_groups,
)
from raftkv_cli.redis_import.keys import COLLECTIONS
from raftkv_cli.redis_import.source import Source
from raftkv_cli.redis_import.streams import entries_of

MAX_BYTES: Final = 256 << 20
"""The limit for the hashes of all collections, and so of one."""
_ELEMENT_BYTES: Final = 160
_GROUP_ITEM_BYTES: Final = 1000
_ATOMIC_LIST_BYTES: Final = 32 << 20
"""A list up to this size is read with one command. Pops would make pages skip elements, and so enlarge the difference."""


class HashCache:
    """The hashes of the collections that changed last, as the cluster has them."""

    def __init__(self) -> None:
        self._entries: dict[tuple[int, bytes], tuple[Any, int]] = {}
        self._bytes = 0

    def pop(self, db: int, key: bytes) -> Any:
        """Remove and return the hashes of a key, or None."""
        hashes, size = self._entries.pop((db, key), (None, 0))
        self._bytes -= size
        return hashes

    def put(self, db: int, key: bytes, hashes: dict[bytes, int] | list[int]) -> None:
        """Add the hashes of a key, and drop the oldest others beyond the limit."""
        size = len(key) + _ELEMENT_BYTES * (len(hashes) + 1)
        if isinstance(hashes, dict):
            size += sum(map(len, hashes))
        self._entries[db, key] = hashes, size
        self._bytes += size
        while self._bytes > MAX_BYTES:
            self.pop(*next(iter(self._entries)))


class _ClusterReader:
    def __init__(self, cluster: Destination) -> None:
        self._cluster = cluster

    def call(self, *request: Argument) -> Any:
        [reply] = self._cluster.read([request])
        if isinstance(reply, KEY_ERRORS):
            raise reply
        return reply


class LargeKeys:
    """The large collections of the database `db`, which `source` has selected. The cluster is read through `cluster`."""

    def __init__(self, source: Source, db: int, cluster: Destination, writer: Destination, cache: HashCache) -> None:
        self._source = source
        self._db = db
        self._cluster = _ClusterReader(cluster)
        self._writer = writer
        self._cache = cache

    def copy(self, key: bytes, kind: bytes) -> None:
        """Make `key` equal to the source's, which has the type `kind`. Raises `KEY_ERRORS` if that is impossible."""
        hashes = self._cache.pop(self._db, key)
        try:
            self._cache.put(self._db, key, self._write_difference(key, kind, hashes))
        except KEY_ERRORS:
            self._write(chain([("DEL", key)], COLLECTIONS[kind].requests(self._source, key, key)))
        expires_at_ms = self._source.call("PEXPIRETIME", key)
        if expires_at_ms != -1:
            self._writer.run(("PEXPIREAT", key, max(expires_at_ms, 1)))

    def copy_groups(self, key: bytes) -> None:
        """Like `copy`, for a stream whose entries and TTL are not known to have changed."""
        with suppress(*KEY_ERRORS):
            groups = self._read_source_groups(key)
            if read_counters(self._source, key) == read_counters(self._cluster, key):
                self._write_groups(key, groups)
                return
        self.copy(key, b"stream")

    def _write_difference(self, key: bytes, kind: bytes, hashes: Any) -> Any:
        """Return the new hashes."""
        _check_memory(self._source.call(COLLECTIONS[kind].length_command, key) * _ELEMENT_BYTES)
        if self._cluster.call("PEXPIRETIME", key) > 0:
            self._writer.run(("PERSIST", key))
        if self._cluster.call("TYPE", key) != kind:
            raise InvalidRequest("the cluster has no such collection")
        if hashes is None:
            hashes = self._read_hashes(key, kind.decode())
        if kind == b"list":
            self._write(list_changes(key, hashes, self._read_list(key)))
        elif kind == b"stream":
            self._write_stream(key, hashes)
        else:
            elements = _bounded(elements_of(self._source, key, kind.decode()))
            self._write(member_changes(key, kind.decode(), hashes, elements))
        return hashes

    def _read_hashes(self, key: bytes, kind: str) -> dict[bytes, int] | list[int]:
        elements = entries_of(self._cluster, key) if kind == "stream" else elements_of(self._cluster, key, kind)
        if kind == "list":
            return [hash(element[0]) for element in _bounded(elements)]
        return {element[0]: element_hash(kind, element) for element in _bounded(elements)}

    def _read_list(self, key: bytes) -> list[bytes]:
        size = self._source.optional("MEMORY", "USAGE", key, "SAMPLES", 0)
        if size is not None and size <= _ATOMIC_LIST_BYTES:
            return [*self._source.call("LRANGE", key, 0, -1)]
        return [element[0] for element in _bounded(elements_of(self._source, key, "list"))]

    def _write_stream(self, key: bytes, hashes: dict[bytes, int]) -> None:
        groups = self._read_source_groups(key)  # first, so that none is beyond the entries that are copied
        wanted = read_counters(self._source, key)
        set_counters = ("XSETID", key, wanted.last, "ENTRIESADDED", wanted.added, "MAXDELETEDID", wanted.deleted)
        self._write(chain(entry_changes(key, hashes, entries_of(self._source, key, wanted.last)), [set_counters]))
        if read_counters(self._cluster, key) != wanted._replace(length=len(hashes)):
            raise InvalidRequest("the stream's counters cannot go back")
        self._write_groups(key, groups)

    def _read_source_groups(self, key: bytes) -> dict[bytes, Group]:
        for server in (self._source, self._cluster):
            _check_memory(count_group_items(server, key) * _GROUP_ITEM_BYTES)
        return read_groups(self._source, key)

    def _write_groups(self, key: bytes, groups: dict[bytes, Group]) -> None:
        self._write(group_changes(key, read_groups(self._cluster, key), groups))
        wanted = sum(len(group.pending) + len(group.consumers) for group in groups.values())
        if count_group_items(self._cluster, key) != wanted:
            raise InvalidRequest("a pending entry has left the stream")

    def _write(self, requests: Iterable[Request]) -> None:
        for batch in in_batches(requests):
            self._writer.run(*batch)


def _bounded(elements: Iterable[Element]) -> Iterator[Element]:
    size = 0
    for element in elements:
        size += len(element[0]) + _ELEMENT_BYTES
        _check_memory(size)
        yield element


def _check_memory(size: int) -> None:
    if size > MAX_BYTES:
        raise InvalidRequest("the collection is too large to be compared in memory")
