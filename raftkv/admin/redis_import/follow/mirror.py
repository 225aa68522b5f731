"""Makes keys of one database equal to the source's, and finds those that are not."""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from raftkv.admin.redis_import.collections import split_page
from raftkv.admin.redis_import.follow.claim import Claim
from raftkv.admin.redis_import.follow.guarded_writes import GuardedDestination
from raftkv.admin.redis_import.follow.large_keys import HashCache, LargeKeys
from raftkv.admin.redis_import.keys import KeyPage, WholeKey
from raftkv.admin.redis_import.page_sizes import PAGE_BYTES
from raftkv.admin.redis_import.server_info import ServerInfo
from raftkv.admin.redis_import.source import Source
from raftkv.admin.redis_import.source_records import read_parts
from raftkv.admin.shards.keys import revisions_of
from raftkv.admin.transfer.comparison import Equality, are_equal, is_equal
from raftkv.admin.transfer.destination import KEY_ERRORS, Destination
from raftkv.admin.transfer.leftovers import key_pages
from raftkv.client import Client
from raftkv.kv.command import MAX_KEY_BYTES

_ANNOUNCED: Final = Equality(expiry_tolerance_ms=0, stream_state=False)
"""Compares all that cannot change without an announcement."""


class Mirror:
    """The database `db` on both sides. Call `select` before the other methods.

    Attributes:
        failed: The keys whose last copy failed, with the reasons. The cluster does not have them.
        costs_s: The time that the costliest keys took in the last `copy_changed`.
    """

    def __init__(self, source: Source, db: int, client: Client[bytes], claim: Claim, cache: HashCache) -> None:
        self.db = db
        self._source = source
        self._client = client
        self._cluster = Destination(client)
        self._writer = GuardedDestination(client, claim)
        self._large = LargeKeys(source, db, self._cluster, self._writer, cache)
        self._streams: dict[bytes, int | None] = {}
        """All streams. A small one has the hash of what was written."""
        self.failed: dict[bytes, str] = {}
        self.costs_s: dict[bytes, float] = {}

    def select(self) -> None:
        """Select the database on the source."""
        self._source.call("SELECT", self.db)

    def extra_pages(self) -> Iterator[list[bytes]]:
        """Yield the keys that only the cluster has."""
        for page in key_pages(self._client):
            yield [name for name, count in zip(page, self._source.each(b"EXISTS", page), strict=True) if count != 1]

    def copy_changed(self, names: set[bytes], since: ServerInfo) -> None:
        """Copy or delete `names`, which changed after the INFO `since`, and copy the consumer groups of all streams."""
        self.costs_s = {}
        other_streams = [name for name in self._streams if name not in names]
        for page in split_page([*names], 1):
            self.copy(page, since)
        for page in split_page(other_streams, 1):
            self.copy(page, since, only_groups=True)

    def copy(
        self,
        names: Sequence[bytes],
        since: ServerInfo | None = None,
        *,
        compare: bool = False,
        only_groups: bool = False,
    ) -> None:
        """Copy or delete one page of keys. With `compare`, those that are equal are not written."""
        page = KeyPage(self._source, names)
        for batch in _joined(self._outdated(page, names, compare=compare)):
            self._write(batch, page)
        for name, kind in page.large.items():
            self._copy_large(name, kind, page, since, only_groups=only_groups)
        for name in names:
            self.failed.pop(name, None)
            if name not in page.large:
                self._large.forget(name)
        for name in page.failed:
            self._large.forget(name)
            self._streams.pop(name, None)
        self.failed |= page.failed
        if extra := self._existing([*page.missing, *page.failed]):
            self._writer.run(*(("DEL", name) for name in extra))
        self.costs_s = dict(Counter(self.costs_s).most_common(3))

    def differing(self, names: Sequence[bytes]) -> list[bytes]:
        """Return those of one page of keys that differ in a way that the source should announce. Nothing is written."""
        page = KeyPage(self._source, [name for name in names if name not in self.failed])
        found = []
        for batch in page.batches():
            for key in self._unequal(batch):
                if key.record() is None:
                    page.large[key.name] = key.type
                elif not self._is_same_hyperloglog(key):
                    found.append(key.name)
        found += [name for name, kind in page.large.items() if not self._is_large_equal(name, kind)]
        return [*found, *page.failed, *self._existing(page.missing)]

    def _outdated(self, page: KeyPage, names: Sequence[bytes], *, compare: bool) -> Iterator[list[WholeKey]]:
        """Yield the small keys that must be written."""
        streams = {name: self._streams.pop(name) for name in names if name in self._streams}
        for batch in page.batches():
            if batch and batch[0].type == b"stream":
                self._streams |= {key.name: hash((key.value, key.expires_at_ms)) for key in batch}
                yield [key for key in batch if self._streams[key.name] != streams.get(key.name)]
            else:
                yield self._unequal(batch) if compare else batch

    def _write(self, keys: list[WholeKey], page: KeyPage) -> None:
        began_s = time.monotonic()
        replies = self._writer.pipeline([key.request(replace=True) for key in keys])
        byte_s = (time.monotonic() - began_s) / (1 + sum(len(key.value) for key in keys))
        for key, reply in zip(keys, replies, strict=True):
            self.costs_s[key.name] = byte_s * len(key.value)
            if reply != b"OK":
                page.refused(key.name, key.type, reply)

    def _copy_large(
        self, name: bytes, kind: bytes, page: KeyPage, since: ServerInfo | None, *, only_groups: bool
    ) -> None:
        began_s = time.monotonic()
        try:
            if only_groups and kind == b"stream":
                self._large.copy_groups(name, since)
            else:
                self._large.copy(name, kind, since)
        except KEY_ERRORS as error:
            page.failed[name] = str(error)
        if kind == b"stream":
            self._streams[name] = None
        self.costs_s[name] = time.monotonic() - began_s

    def _existing(self, names: list[bytes]) -> list[bytes]:
        """Return those of `names` that the cluster has."""
        found = []
        for page in split_page([name for name in names if len(name) <= MAX_KEY_BYTES], 1):
            revisions = revisions_of(self._client, page)
            found += [name for name, revision in zip(page, revisions, strict=True) if revision >= 0]
        return found

    def _unequal(self, keys: list[WholeKey]) -> list[WholeKey]:
        """Return those of `keys` that are not known to be equal."""
        records = [record for key in keys if (record := key.record())]
        results = are_equal(self._cluster, records, _ANNOUNCED)
        equal = {record.key for record, is_same in zip(records, results, strict=True) if is_same}
        return [key for key in keys if key.name not in equal]

    def _is_same_hyperloglog(self, key: WholeKey) -> bool:
        """PFCOUNT caches its result in bytes 8 to 15, without a notification."""
        if key.type != b"string" or not key.value.startswith(b"HYLL"):
            return False
        value, expires_at_ms = self._cluster.read([("GET", key.name), ("PEXPIRETIME", key.name)])
        return isinstance(value, bytes) and value[16:] == key.value[16:] and expires_at_ms == (key.expires_at_ms or -1)

    def _is_large_equal(self, name: bytes, kind: bytes) -> bool:
        with suppress(*KEY_ERRORS):
            return is_equal(self._cluster, read_parts(self._source, name, kind.decode()), _ANNOUNCED)
        return False


def _joined(batches: Iterator[list[WholeKey]]) -> Iterator[list[WholeKey]]:
    """Join short batches, because each write takes several round trips."""
    joined: list[WholeKey] = []
    for batch in batches:
        joined += batch
        if sum(len(key.value) for key in joined) > PAGE_BYTES:
            yield joined
            joined = []
    yield joined
