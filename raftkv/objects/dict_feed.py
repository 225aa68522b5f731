"""The cursors of a dict's watch: positions in the change feed of its hash (`kv.coordination.hash_feeds`).

Their items are the stored (field, value) pairs, with None for a deletion. `FeedCursor` reports a gap in the feed, and
`CatchingUpCursor` closes it by reading the whole hash.
"""

import math
from collections.abc import Iterable
from time import monotonic
from typing import Any, Final

from raftkv.client.command import AnyCommand, Command, Kind
from raftkv.client.pipeline import CommandQueue
from raftkv.client.replies import as_integer, as_is
from raftkv.coordination.backend import Backend, waiting
from raftkv.errors import ChangesMissed, HistoryCompacted, InvalidRequest, ReplyError, Unavailable, Uncertain
from raftkv.objects.dict_keys import to_key

RENEW_SECONDS: Final = 600.0
"""How often a watch or an index asks for its feed again. The cluster keeps a feed for an hour."""
_PAGE_ITEMS: Final = 1_000
_PAGES_BETWEEN_FOLDS: Final = 4
"""A long scan also follows the feed, which would otherwise drop the changes since its beginning."""


def _is_key(field: bytes) -> bool:
    try:
        to_key(field)
    except InvalidRequest:
        return False
    return True


class FeedCursor:
    """A position in the feed of the hash `key`."""

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._position = 0
        self._renewed_s = 0.0
        self.is_catching_up = False
        """Whether the next items come from `catch_up`, and not from a `request`."""
        self.has_reported_all = False
        """Whether the latest items came from a read of the whole hash."""
        self.skips_foreign_fields = False
        """Whether to leave out the fields that another program has written, and that no key of a dict has."""

    async def start(self, backend: Backend) -> list[Any]:
        """See `Cursor`."""
        self._position = await self._track(backend)
        return []

    async def renew_if_due(self, backend: Backend) -> None:
        """Keep the feed from ending."""
        if monotonic() - self._renewed_s > RENEW_SECONDS:
            await self._track(backend)

    async def _track(self, backend: Backend, limit_s: float = math.inf) -> int:
        try:
            position: int = await backend.run(self.probe(), limit_s)
        except Uncertain as error:  # repeating it is harmless
            raise Unavailable(str(error)) from error
        self._renewed_s = monotonic()
        return position

    def probe(self) -> AnyCommand:
        """See `Cursor`."""
        return Command((b"RAFTKV.HTRACK", self._key), Kind.WRITE, as_integer)

    def resume(self, reply: Any, *, recreated: bool) -> list[Any]:
        """See `Cursor`."""
        if recreated or reply < self._position:
            self._position = 0  # no feed has this position, so the gap is reported even if the restart fails
            raise HistoryCompacted("the cluster has lost the watch's position")
        return []

    def request(self, wait_s: float) -> AnyCommand:
        """See `Cursor`."""
        return waiting(wait_s, 3, "RAFTKV.HWATCH", self._key, self._position)

    def advance(self, reply: Any) -> list[Any]:
        """See `Cursor`."""
        self._position, changes = reply
        return self._reported(changes)

    def _reported(self, items: Iterable[Any]) -> list[Any]:
        return [item for item in items if _is_key(item[0])] if self.skips_foreign_fields else list(items)

    async def after_gap(self, backend: Backend) -> None:
        """Leave a position that the feed no longer has."""
        await self.start(backend)
        raise ChangesMissed(
            "changes of the dict were missed, because the watch fell too far behind or the whole dict was replaced; "
            "the watch continues from now. To keep a copy of the dict, use watch(initial=True)"
        ) from None


class CatchingUpCursor(FeedCursor):
    """After a gap it reports the state of one moment: with `initial` all items, also at the start; else those that differ.

    A scan mixes moments, so the changes since its beginning are folded into it, up to the feed's end. That may take
    many requests. Each call of `catch_up` keeps its progress, so the caller's timeout may end between any two.
    """

    def __init__(self, key: bytes, *, initial: bool) -> None:
        super().__init__(key)
        self.is_catching_up = self._reports_all = initial
        self._known: dict[bytes, int | None] = {}
        """The fields that the program may know of, each with the hash of the value that it knows, if that is certain."""
        self._copy: dict[bytes, bytes] | None = None
        self._scan: int | None = None
        """The cursor of the copy's next page; None after the last."""
        self._pages_since_fold = 0

    async def start(self, backend: Backend) -> list[Any]:
        """See `Cursor`."""
        if not self.is_catching_up:
            await super().start(backend)
            try:
                await self._learn_items(backend)
            except ReplyError as error:
                if error.code != "NOPERM":  # following the feed needs no HSCAN
                    raise
        items: list[Any] = []
        while self.is_catching_up:
            items = await self.catch_up(backend)
        return items

    async def _learn_items(self, backend: Backend) -> None:
        """Note the items as of the cursor's position. The scan may see later values, so those count as uncertain."""
        cursor, position, has_more = None, self._position, True
        while cursor != 0:
            cursor, page = await backend.run(self._page(cursor or 0))
            self._known.update((field, hash(stored)) for field, stored in page.items())
        try:
            while has_more:
                position, fields, has_more = await backend.run(self._names_since(position))
                self._known |= dict.fromkeys(fields)
        except HistoryCompacted:
            self._known = dict.fromkeys(self._known)

    def _page(self, cursor: int) -> AnyCommand:
        return CommandQueue().hscan(self._key, cursor, count=_PAGE_ITEMS).take()[0]

    def _names_since(self, position: int) -> AnyCommand:
        return Command((b"RAFTKV.HWATCH", self._key, b"%d" % position, b"NAMES"), Kind.READ, as_is)

    def advance(self, reply: Any) -> list[Any]:
        """See `Cursor`."""
        changes, self.has_reported_all = super().advance(reply), False
        for field, stored in changes:
            if stored is None:
                self._known.pop(field, None)
            else:
                self._known[field] = hash(stored)
        return changes

    async def after_gap(self, backend: Backend) -> None:
        """Begin to catch up."""
        self.is_catching_up = True

    async def catch_up(self, backend: Backend, limit_s: float = math.inf) -> list[Any]:
        """Take one step. The last returns deletions for the fields that have vanished, and the items."""
        copy = self._copy
        if copy is None:
            self._position = await self._track(backend, limit_s)
            self._copy, self._scan, self._pages_since_fold = {}, 0, 0
        elif self._scan is not None and self._pages_since_fold < _PAGES_BETWEEN_FOLDS:
            cursor, page = await self._read_page(backend, self._scan, limit_s)
            copy |= page
            self._scan, self._pages_since_fold = cursor or None, self._pages_since_fold + 1
        elif await self._fold(backend, copy, limit_s):
            self._pages_since_fold = 0
            if self._scan is None:
                self._copy, self.is_catching_up, self.has_reported_all = None, False, True
                return self._changes_to(copy)
        return []

    async def _read_page(self, backend: Backend, cursor: int, limit_s: float) -> Any:
        try:
            return await backend.run(self._page(cursor), limit_s)
        except ReplyError as error:
            if error.code != "NOPERM" or self._reports_all:
                raise
            self._copy, self.is_catching_up = None, False
            raise ChangesMissed(
                f"changes of the dict were missed, and catching up needs the permission for HSCAN: {error}"
            ) from error

    def _changes_to(self, copy: dict[bytes, bytes]) -> list[Any]:
        """Repeating unchanged items could take a slow callback so long that the feed has the next gap."""
        known, self._known = self._known, {field: hash(stored) for field, stored in copy.items()}
        items = [item for item in copy.items() if self._reports_all or known.get(item[0]) != hash(item[1])]
        return self._reported([*((field, None) for field in known if field not in copy), *items])

    async def _fold(self, backend: Backend, copy: dict[bytes, bytes], limit_s: float) -> bool:
        """Apply a page of the feed to `copy`. Return whether that led to a state which the hash had during the call."""
        try:
            end, fields, has_more = await backend.run(self._names_since(self._position), limit_s)
            reply = await backend.run(self.request(0), limit_s) if fields else None
        except HistoryCompacted:
            self._copy = None
            return False
        changes = [] if reply is None else reply[1][: len(fields)]  # the page may have grown, and end inside a write
        if len(changes) < len(fields):  # a node that lags has answered
            return False
        for field, stored in changes:
            if stored is None:
                copy.pop(field, None)
            else:
                copy[field] = stored
        self._position = end
        return not has_more
