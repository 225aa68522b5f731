"""Makes a large collection in the cluster equal to the source's, by writing only the difference where it can.

It is changed in place, and has no TTL meanwhile. A reading that overlaps a change may be inexact, but that change marks
the key again. Whenever the difference cannot be applied, the key is copied whole, a page at a time.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, Final

from raftkv.admin.redis_import.collections import elements_of
from raftkv.admin.redis_import.follow.differences import element_hash, entry_changes, list_changes, member_changes
from raftkv.admin.redis_import.follow.moving_lists import aligned_pages
from raftkv.admin.redis_import.follow.stream_appends import end_changes, is_same_stream
from raftkv.admin.redis_import.follow.stream_groups import (
    Counters,
    Group,
    count_group_items,
    group_changes,
    read_counters,
    read_groups,
)
from raftkv.admin.redis_import.keys import COLLECTIONS
from raftkv.admin.redis_import.ordered_pages import OrderedPages
from raftkv.admin.redis_import.page_sizes import PageSize
from raftkv.admin.redis_import.server_info import ServerInfo
from raftkv.admin.redis_import.source import Source
from raftkv.admin.redis_import.streams import entries_after, entries_of
from raftkv.admin.transfer.destination import KEY_ERRORS, Destination, Request, in_batches
from raftkv.admin.transfer.records import Element
from raftkv.client.direct import Argument
from raftkv.errors import InvalidRequest

MAX_BYTES: Final = 256 << 20
"""The limit for the hashes of all collections, and so of one."""
_ELEMENT_BYTES: Final = 160
_GROUP_ITEM_BYTES: Final = 1000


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

    def page_size(self, key: bytes, length_command: str) -> PageSize:
        return PageSize()

    def ordered_pages(self, key: bytes, length_command: str) -> OrderedPages:
        return OrderedPages(self.call, key, PageSize())


class LargeKeys:
    """The large collections of the database `db`, which `source` has selected. The cluster is read through `cluster`."""

    def __init__(self, source: Source, db: int, cluster: Destination, writer: Destination, cache: HashCache) -> None:
        self._source = source
        self._db = db
        self._cluster = _ClusterReader(cluster)
        self._writer = writer
        self._cache = cache
        self._entry_bytes: dict[bytes, float] = {}
        """The streams that this object has copied, with the mean size of an entry at that time."""

    def forget(self, key: bytes) -> None:
        """Drop what is known about a key that is written or deleted in another way."""
        self._cache.pop(self._db, key)
        self._entry_bytes.pop(key, None)

    def copy(self, key: bytes, kind: bytes, since: ServerInfo | None = None) -> None:
        """Make `key` equal to the source's, which has the type `kind`. Raises `KEY_ERRORS` if that is impossible.

        `since` is the source's INFO from before all changes that the last copy of `key` may lack.
        """
        hashes = self._cache.pop(self._db, key)
        length, size = self._source.measure(key, "XLEN") if kind == b"stream" else (0, 0)
        try:
            self._prepare(key, kind)
            is_appended = kind == b"stream" and since is not None and self._append(key, hashes, size, since)
            if not is_appended:
                hashes = self._write_difference(key, kind, hashes)
            if hashes is not None:
                self._cache.put(self._db, key, hashes)
        except KEY_ERRORS:
            self._write(chain([("DEL", key)], COLLECTIONS[kind].requests(self._source, key, key)))
        if kind == b"stream":
            self._entry_bytes[key] = size / max(length, 1)
        expires_at_ms = self._source.call("PEXPIRETIME", key)
        if expires_at_ms != -1:
            self._writer.run(("PEXPIREAT", key, max(expires_at_ms, 1)))

    def copy_groups(self, key: bytes, since: ServerInfo | None) -> None:
        """Like `copy`, for a stream whose entries and TTL are not known to have changed."""
        with suppress(*KEY_ERRORS):
            groups = self._read_source_groups(key)
            if read_counters(self._source, key) == read_counters(self._cluster, key):
                self._write_groups(key, groups)
                return
        self.copy(key, b"stream", since)

    def _prepare(self, key: bytes, kind: bytes) -> None:
        """Remove the TTL of the cluster's collection, and check that it still exists."""
        if self._cluster.call("PEXPIRETIME", key) > 0:
            self._writer.run(("PERSIST", key))
        if self._cluster.call("TYPE", key) != kind:
            raise InvalidRequest("the cluster has no such collection")

    def _append(self, key: bytes, hashes: dict[bytes, int] | None, size: int, since: ServerInfo) -> bool:
        """Copy the changes at both ends of a stream of `size` bytes. Return False if it may have others."""
        if key not in self._entry_bytes:
            return False
        groups = self._read_source_groups(key)
        wanted, found = read_counters(self._source, key), read_counters(self._cluster, key)
        if wanted.first is None or not is_same_stream(self._source, wanted, since):
            return False
        new = min(wanted.added - found.added, wanted.length)
        new_bytes = size - int((wanted.length - new) * self._entry_bytes[key])
        pages = self._source.pages_for(key, new, new_bytes)
        entries = entries_after(pages, found.last, wanted.last)
        self._write(chain(end_changes(key, hashes, wanted.first, entries), [_set_counters(key, wanted)]))
        if read_counters(self._cluster, key) != wanted:  # entries between the ends were deleted
            return False
        self._write_groups(key, groups)
        return True

    def _write_difference(self, key: bytes, kind: bytes, hashes: Any) -> Any:
        """Return the new hashes."""
        _check_memory(self._source.call(COLLECTIONS[kind].length_command, key) * _ELEMENT_BYTES)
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
        items: list[bytes] = []
        size = 0
        for page in aligned_pages(self._source, key):
            size += sum(map(len, page))
            _check_memory(size)
            items += page
        return items

    def _write_stream(self, key: bytes, hashes: dict[bytes, int]) -> None:
        groups = self._read_source_groups(key)  # first, so that none is beyond the entries that are copied
        wanted = read_counters(self._source, key)
        changes = entry_changes(key, hashes, entries_of(self._source, key, wanted.last))
        self._write(chain(changes, [_set_counters(key, wanted)]))
        if read_counters(self._cluster, key) != wanted._replace(length=len(hashes), first=next(iter(hashes), None)):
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


def _set_counters(key: bytes, counters: Counters) -> Request:
    return "XSETID", key, counters.last, "ENTRIESADDED", counters.added, "MAXDELETEDID", counters.deleted


def _bounded(elements: Iterable[Element]) -> Iterator[Element]:
    size = 0
    for element in elements:
        size += len(element[0]) + _ELEMENT_BYTES
        _check_memory(size)
        yield element


def _check_memory(size: int) -> None:
    if size > MAX_BYTES:
        raise InvalidRequest("the collection is too large to be compared in memory")
