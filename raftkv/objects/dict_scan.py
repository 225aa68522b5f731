"""Reads the items of a dict for a loop or a view: a small dict at one moment, a large one page by page.

A scan never shows the later writes of its own thread, so a loop may change its dict. Before such a write could affect
a page that is still to come, the scan saves the remaining pages. Other writers' changes to a large dict may show.
"""

from __future__ import annotations

import threading
import weakref
import zlib
from collections.abc import Collection
from typing import Final

from msgspec import msgpack

from raftkv.objects.base import Replicated

MAX_ITEMS_AT_ONCE: Final = 10_000
PAGE_ITEMS: Final = 500

Page = dict[bytes, bytes]


class _OpenScans(threading.local):
    def __init__(self) -> None:
        self.scans: weakref.WeakSet[Scan] = weakref.WeakSet()


_open: Final = _OpenScans()


class Scan:
    """A position in the hash of `owner`. Unless `with_values`, the values in its pages are empty.

    Attributes:
        whole: All items, if they were read at once.
        saved: The compressed pages that were read ahead of a write, with the cursor after each, by their own cursor.
    """

    def __init__(self, owner: Replicated, with_values: bool, whole: Page | None) -> None:
        self._owner, self._with_values, self.whole = owner, with_values, whole
        self.saved: dict[int, tuple[int | None, bytes]] = {}
        self._cursor: int | None = 0
        self._page: Page = {}
        if whole is None:
            self._identity = owner._where.identity, owner.name
            _open.scans.add(self)

    @classmethod
    async def start(cls, owner: Replicated, *, with_values: bool) -> Scan:
        """Return a scan from the first item."""
        client, name, whole = owner._client(), owner.name, None
        if await client.hlen(name) <= MAX_ITEMS_AT_ONCE:
            whole = await client.hgetall(name) if with_values else dict.fromkeys(await client.hkeys(name), b"")
        return cls(owner, with_values, whole)

    def again(self) -> Scan:
        """Return another scan of the same items, from the first."""
        scan = Scan(self._owner, self._with_values, self.whole)
        scan.saved = self.saved
        return scan

    async def next_page(self) -> Page | None:
        """Return the next items, or None at the end."""
        if self._cursor is None:
            return None
        if self.whole is not None:
            self._cursor, self._page = None, self.whole
        elif self._cursor in self.saved:
            self._cursor, data = self.saved[self._cursor]
            self._page = msgpack.decode(zlib.decompress(data))
        else:
            self._cursor, self._page = await self._fetch(self._cursor)
        return self._page

    async def _fetch(self, cursor: int) -> tuple[int | None, Page]:
        # Release 0.1.0 lacks NOVALUES.
        cursor, page = await self._owner._client().hscan(self._owner.name, cursor, count=PAGE_ITEMS)
        return cursor or None, page if self._with_values else dict.fromkeys(page, b"")

    async def _save(self) -> None:
        cursor = self._cursor
        _open.scans.discard(self)  # concurrent tasks need not repeat this
        try:
            while cursor is not None:
                if cursor not in self.saved:
                    after, page = await self._fetch(cursor)
                    self.saved[cursor] = after, zlib.compress(msgpack.encode(page), 1)
                cursor = self.saved[cursor][0]
        except BaseException:
            _open.scans.add(self)
            raise


async def before_write(owner: Replicated, fields: Collection[bytes] | None) -> None:
    """Keep a write to `fields`, or else to the whole dict, out of this thread's scans."""
    for scan in list(_open.scans) if _open.scans else ():
        is_read = fields is not None and all(field in scan._page for field in fields)
        if not is_read and scan._identity == (owner._where.identity, owner.name):
            await scan._save()
