"""Runs one request of a client in a thread, and hands its pages to the event loop.

The thread stays at most a few pages ahead of the client, and yields the GIL often. Whatever goes
wrong in it ends the query with an error, and never the node.
"""

import queue
import threading
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftkv.backup.full.manifest import Source, group_map_of
from raftkv.backup.full.pages import read_page
from raftkv.backup.history.changes import Comparison
from raftkv.backup.history.moved_keys import moved_keys
from raftkv.backup.history.protocol import (
    Data,
    Field,
    Found,
    Item,
    ListWrites,
    Page,
    PlanRewind,
    PlanUndo,
    ReadHash,
    Request,
)
from raftkv.backup.history.replay import Past, Replayer, Undone
from raftkv.backup.history.spans import Span
from raftkv.codec.origin import origin_of
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable
from raftkv.kv.replies import CommandError
from raftkv.kv.rows.encoding import HASH, UNIQUE_ID_ROW
from raftkv.kv.rows.store import View
from raftkv.kv.shards.state import SHARDS_ROW, decode_state
from raftkv.kv.state.keyspace import Keyspace
from raftkv.kv.state_machine import read_position
from raftkv.kv.types.hash_set import items
from raftkv.kv.types.hash_ttl import is_expired
from raftkv.raft.membership import decode_configuration
from raftkv.support import polling
from raftkv.support.events import EventLogger
from raftkv.support.slots import HOME_SLOT, routing_slot
from raftkv.support.text.advice import Advice

_PAGE_BYTES: Final = 256 << 10
_PAGES_AHEAD: Final = 4
_POLL_S: Final = 0.05
_SLICE_S: Final = 0.0005


class Present(NamedTuple):
    """The node when a query began. `now_ms` is on the log's clock, and `database` is that of the connection."""

    view: View
    source: Source
    now_ms: int
    offset_ms: int
    database: int
    quota_bytes: int | None = None


class Query:
    """A running query, which owns the view of `present`.

    Args:
        spans: brings the archive up to date and returns its spans. It blocks.
        work: a scratch directory that does not exist yet.
    """

    def __init__(
        self, request: Request, present: Present, spans: Callable[[], list[Span]], work: Path, events: EventLogger
    ) -> None:
        self._request = request
        self._present = present
        self._spans = spans
        self._work = work
        self._events = events
        self._pages: queue.Queue[Page] = queue.Queue(_PAGES_AHEAD)
        self._progress = 0, 0
        self._cancelled = ""
        self._yield_s = 0.0
        self._sent = 0, b""
        self.ended = False
        """Whether the client has been given the last page."""
        self.thread = threading.Thread(target=self._run, name="raftkv-history", daemon=True)

    def cancel(self, reason: str) -> None:
        """End the thread soon. The client gets `reason` as an error."""
        self._cancelled = self._cancelled or reason

    def page(self, number: int) -> bytes:
        """Return the page `number`, which is the last one again or the next."""
        if number == self._sent[0] + 1 and not self.ended:
            page = Page()
            with suppress(queue.Empty):
                page = Page(last=True, error=self._cancelled) if self._cancelled else self._pages.get_nowait()
            done, total = self._progress
            self.ended = page.last
            self._sent = number, msgspec.msgpack.encode(msgspec.structs.replace(page, done=done, total=total))
        if number != self._sent[0] or not number:
            raise InvalidRequest(f"the query has no page {number}; its last one was {self._sent[0]}")
        return self._sent[1]

    def _run(self) -> None:
        page = Page()
        try:
            with closing(self._present.view), closing(self._items()) as items:
                size = 0
                for item in items:
                    self._tick()
                    data = msgspec.msgpack.encode(item)
                    page.items.append(msgspec.Raw(data))  # type: ignore[arg-type]  # it encodes as the item does
                    if (size := size + len(data)) >= _PAGE_BYTES:
                        self._put(page)
                        page, size = Page(), 0
            page = Page(page.items, last=True)
        except (InvalidRequest, CommandError) as error:
            reason = error.failure.message if isinstance(error, CommandError) else str(error)
            page = Page(last=True, error=reason, refused=True)
        except Exception as error:
            page = Page(last=True, error=f"this node could not rebuild the past: {error}")
            if not (self._cancelled or isinstance(error, Unavailable)):
                unexpected = None if isinstance(error, RaftkvError | OSError) else error
                self._events.error("history_failed", reason=str(error), exc_info=unexpected)
        with suppress(Unavailable):
            self._put(page)

    def _put(self, page: Page) -> None:
        while True:
            self._tick()
            with suppress(queue.Full):
                return self._pages.put(page, timeout=_POLL_S)

    def _tick(self) -> None:
        if self._cancelled:
            raise Unavailable(self._cancelled)
        if time.monotonic() >= self._yield_s:
            polling.sleep(0)  # release the GIL now, rather than after the switch interval
            self._yield_s = time.monotonic() + _SLICE_S

    def _note_progress(self, done: int, total: int) -> None:
        self._progress = done, total
        self._tick()

    def _items(self) -> Generator[Item]:
        request, present = self._request, self._present
        shards = decode_state(present.view.get(SHARDS_ROW))
        if shards is not None and isinstance(request, ReadHash):
            slot = HOME_SLOT if present.database else routing_slot(request.key)
            if slot not in shards.slots:
                raise InvalidRequest(f"the key belongs to the group {shards.owner(slot)}; ask one of its nodes")
        replayer = Replayer(self._spans(), self._work, present.now_ms, present.offset_ms, self._note_progress, shards)
        if isinstance(request, ListWrites):
            yield from replayer.writes(request)
            return
        if isinstance(request, PlanUndo):
            with replayer.around(request.moment, request.selection, present.source.index) as (past, undone):
                yield from self._plan(request, replayer, past, undone)
            return
        with replayer.state_at(request.moment) as past:
            if isinstance(request, PlanRewind):
                yield from self._plan(request, replayer, past)
            elif isinstance(request, ReadHash):
                keys = replayer.keys_of(past.store, past.clock_ms)
                keys.select(present.database)
                yield from _fields(keys, request.key)
            else:
                yield from _backup(past, present)

    def _plan(
        self, request: PlanRewind, replayer: Replayer, past: Past, undone: Undone | None = None
    ) -> Iterator[Item]:
        present = self._present
        keys, now = replayer.keys_of(past.store, past.clock_ms), replayer.keys_of(present.view, present.now_ms)
        time_ms = keys.to_wall_time(past.clock_ms)
        yield Found(past.place, time_ms, present.source.index, request.by_element, request.replace)
        comparison = Comparison(
            request, keys, past.place.index, now, self._tick, undone, present.quota_bytes, replayer.slots
        )
        yield from comparison.items()
        found_write = comparison.found_write
        if replayer.slots is not None:
            after = undone.after if undone else None
            for skipped in moved_keys(request.selection, keys, after, replayer.slots, self._tick):
                found_write = True
                yield skipped
        if undone and not found_write:
            raise InvalidRequest(
                f"no selected key or file was changed at position {request.moment}; {Advice.HISTORY.code()} to list "
                "the writes. Function libraries never go back, but "
                f"`raftkv backup create DEST --before {request.moment}` saves them"
            )


def _fields(keys: Keyspace, key: bytes) -> Iterator[Field]:
    if (found := keys.collection(key, HASH)) is not None:
        for name, value in items(keys, found):
            if not is_expired(keys, found, name):
                yield Field(name, value)


def _backup(past: Past, present: Present) -> Iterator[Data]:
    position = read_position(past.store)
    if position.configuration is None:
        raise InvalidRequest(f"the cluster had not formed at position {past.place}")
    origin = origin_of(past.store.get(UNIQUE_ID_ROW) or b"", decode_configuration(position.configuration))
    source = msgspec.structs.replace(
        present.source,
        created_ms=max(past.clock_ms + present.offset_ms, 0),
        index=position.index,
        term=position.term,
        machine_version=position.version,
        digest=position.digest.hex(),
        unique_id=origin.unique_id.hex(),
        incarnations=origin.incarnations,
        shards=group_map_of(past.store),
    )
    yield Data(msgspec.json.encode(source))
    start = b""
    while (found := read_page(past.store, start)) is not None:
        page, start = found
        yield Data(page)
