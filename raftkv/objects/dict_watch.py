"""Watching a `ReplicatedDict`: iterators and callbacks over the change feed of its hash."""

import asyncio
import inspect
import math
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any, Final, Self, TypeVar

from raftkv.client.embedded import EmbeddedNode
from raftkv.coordination.backend import RETRY_S, AsyncBackend, Backend, ThreadBackend, limit_until
from raftkv.coordination.watch import AsyncWatch, Watch
from raftkv.embedded.listener import Listener, check_callback, reporting
from raftkv.errors import ChangesMissed, HistoryCompacted, RaftkvError, Unavailable, Undecodable
from raftkv.objects.dict_feed import CatchingUpCursor, FeedCursor
from raftkv.objects.dict_items import DictValues
from raftkv.support.events import event_logger

Value = TypeVar("Value")

RESTART_SECONDS: Final = 2.0
"""How long a watch waits for its closed node to be started again, before the iteration ends."""

_events: Final = event_logger()
_tasks: Final[set[asyncio.Task[Any]]] = set()
"""The tasks that run callbacks. An event loop holds only weak references to them."""


@dataclass(frozen=True, slots=True)
class Change[Value]:
    """One change of a `ReplicatedDict`.

    Attributes:
        key: The key.
        value: Its new value, or None if it was deleted.
        deleted: Whether the key was deleted or has expired, or `skip_undecodable` hides its new value.
    """

    key: Any
    value: Value | None
    deleted: bool


class _GaveUp(Exception):
    """Carries `_NodeClosed` past the loop that retries after `Unavailable`."""


class _NodeClosed(Unavailable):
    """The watch's embedded node is not running. The watch continues once it is."""


def watch_cursor(key: bytes, initial: bool) -> FeedCursor:
    """Return the cursor for `ReplicatedDict.watch`."""
    return CatchingUpCursor(key, initial=True) if initial else FeedCursor(key)


class _DictWatch[Value]:
    """What a dict's watch adds to `Watch` and `AsyncWatch`."""

    _backend: Backend
    _items: Any
    _closed: Any
    _stopped_s = math.inf
    close: Callable[[], None]
    _dismissed = False

    def __init__(
        self, backend: Any, feed: FeedCursor, json: DictValues[Value], timeout: float | None, skips: bool
    ) -> None:
        self._json, self._feed = json, feed
        self._skips = feed.skips_foreign_fields = skips
        self._held_node = backend.node
        backend = backend.for_own_threads()  # a listener's thread outlasts `dismiss`
        super().__init__(backend, self._feed, timeout)  # type: ignore[call-arg]  # the next base is a watch

    @property
    def synced(self) -> bool:
        """With ``initial=True``, false until every item of the latest read of the whole dict has been yielded."""
        return not self._feed.is_catching_up and not (self._feed.has_reported_all and self._items)

    @property
    def paused_by(self) -> EmbeddedNode | None:
        """The node whose restart would let this watch continue; None if it is closed for good."""
        return None if self._closed.is_set() else self._backend.node

    def dismiss(self) -> None:
        """Close the watch because the program has closed its listener."""
        self._dismissed, self._held_node = True, None
        self.close()

    @property
    def lost_its_client(self) -> bool:
        """Whether the client was closed while the program was still listening."""
        return not self._dismissed and self._backend.closed

    async def _fill(self, end_s: float) -> bool:
        self._stopped_s = math.inf
        try:
            return await super()._fill(end_s)  # type: ignore[misc, no-any-return]
        except _GaveUp:
            raise _NodeClosed("the node of the watch is not running; start it to continue") from None

    async def _poll(self, end_s: float) -> None:
        if self._backend.node is not None and not self._backend.node.running:
            self._stopped_s = min(self._stopped_s, monotonic())
            if monotonic() >= min(self._stopped_s + RESTART_SECONDS, end_s):
                raise _GaveUp
            await self._backend.wait(self._closed, RETRY_S)
            return
        self._stopped_s = math.inf
        if self._feed.is_catching_up and isinstance(self._feed, CatchingUpCursor):
            self._items.extend(await self._feed.catch_up(self._backend, limit_until(end_s)))
            return
        await self._feed.renew_if_due(self._backend)
        try:
            await super()._poll(end_s)  # type: ignore[misc]
        except HistoryCompacted:
            await self._feed.after_gap(self._backend)

    def _take(self) -> Change[Value]:
        field, stored = self._items.popleft()
        key = self._json.key(field, stored)
        try:
            return Change(key, None if stored is None else self._json.read(field, stored), stored is None)
        except Undecodable:
            if not self._skips:
                raise
            return Change(key, None, True)


class DictWatch(_DictWatch[Value], Watch[Change[Value]]):
    """The iterator that `ReplicatedDict.watch` returns."""

    def __init__(
        self, where: Any, feed: FeedCursor, json: DictValues[Value], reconnect_timeout: float | None, skips: bool
    ) -> None:
        super().__init__(ThreadBackend(where, "ReplicatedDict"), feed, json, reconnect_timeout, skips)

    def __next__(self) -> Change[Value]:
        try:
            return super().__next__()
        except _NodeClosed:
            raise StopIteration from None


class AsyncDictWatch(_DictWatch[Value], AsyncWatch[Change[Value]]):
    """The iterator that `raftkv.aio.ReplicatedDict.watch` returns."""

    _goes_first = False  # its start may read the whole dict

    def __init__(
        self, where: Any, feed: FeedCursor, json: DictValues[Value], reconnect_timeout: float | None, skips: bool
    ) -> None:
        super().__init__(AsyncBackend(where, "ReplicatedDict"), feed, json, reconnect_timeout, skips)

    async def __anext__(self) -> Change[Value]:
        try:
            return await super().__anext__()
        except _NodeClosed:
            raise StopAsyncIteration from None


class Callbacks[Value]:
    """The callbacks of one `on_change`. If `awaited`, they may be coroutine functions."""

    def __init__(
        self,
        name: str,
        callback: Callable[[Change[Value]], object],
        on_missed: Callable[[], object] | None,
        *,
        awaited: bool = False,
    ) -> None:
        check_callback("callback", callback, awaited=awaited)
        if on_missed is not None:
            check_callback("on_missed", on_missed, awaited=awaited)
        self._name, self._callback, self._on_missed = name, callback, on_missed

    def cursor(self, key: bytes) -> FeedCursor:
        """Return the cursor for their watch. Without `on_missed`, nobody else would close a gap."""
        return CatchingUpCursor(key, initial=False) if self._on_missed is None else FeedCursor(key)

    def in_thread(self, watch: DictWatch[Value]) -> Listener:
        """Report the changes of `watch` from a new thread. It ends with the node, and another follows a restart."""

        def report() -> None:
            with self._reporting(thread):
                while True:
                    try:
                        for change in watch:
                            self._call(self._callback, change)
                        break
                    except RaftkvError as error:
                        if not self._continues_after(error):
                            return
                        self._call(self._on_missed)
            if (node := self._paused_by(watch)) is not None:
                node.when_started(lambda: self.in_thread(watch))

        thread = threading.Thread(target=report, name=f"raftkv-watch-{self._name}", daemon=True)
        reporting[thread] = self._source
        thread.start()
        return Listener(watch.dismiss)

    def in_task(self, watch: AsyncDictWatch[Value]) -> AsyncListener:
        """Report the changes of `watch` from a new task. It ends with the node, and another follows a restart."""
        loop = asyncio.get_running_loop()

        async def report() -> EmbeddedNode | None:
            with self._reporting(asyncio.current_task()):
                while True:
                    try:
                        async for change in watch:
                            await self._await(self._call(self._callback, change))
                        return self._paused_by(watch)
                    except RaftkvError as error:
                        if not self._continues_after(error):
                            return None
                        await self._await(self._call(self._on_missed))

        def resume() -> None:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(self.in_task, watch)

        def ended(task: asyncio.Task[EmbeddedNode | None]) -> None:
            _tasks.discard(task)
            if task.cancelled() or task.exception() is not None or (node := task.result()) is None:
                watch.close()
            else:
                node.when_started(resume)

        task = loop.create_task(report())
        _tasks.add(task)
        task.add_done_callback(ended)
        return AsyncListener(watch)

    def _paused_by(self, watch: _DictWatch[Value]) -> EmbeddedNode | None:
        if watch.lost_its_client:
            reason = "its client was closed; close the listener first, or give the dict a node to outlast restarts"
            _events.warning("watch_ended", dict=self._name, reason=reason)
        return watch.paused_by

    @property
    def _source(self) -> str:
        return f"on_change of {self._name}"

    @contextmanager
    def _reporting(self, reporter: object) -> Iterator[None]:
        reporting[reporter] = self._source
        try:
            yield
        finally:
            reporting.pop(reporter, None)

    def _continues_after(self, error: RaftkvError) -> bool:
        if not isinstance(error, ChangesMissed | Undecodable):
            _events.error("watch_ended", dict=self._name, reason=str(error))
            return False
        if self._on_missed is None:
            _events.warning("changes_missed", dict=self._name, reason=str(error))
        return True

    def _call(self, function: Callable[..., object] | None, *arguments: object) -> object:
        try:
            return None if function is None else function(*arguments)
        except Exception:
            _events.exception("callback_failed", dict=self._name)
            return None

    async def _await(self, result: object) -> None:
        if inspect.isawaitable(result):
            try:
                await result
            except Exception:
                _events.exception("callback_failed", dict=self._name)


class AsyncListener(Listener):
    """A `Listener` of the asyncio dict. Awaiting it returns once the cluster records the changes, or raises."""

    def __init__(self, watch: AsyncDictWatch[Any]) -> None:
        super().__init__(watch.dismiss)
        self._watch = watch

    def __await__(self) -> Generator[Any, None, Self]:
        yield from self._watch.__await__()
        return self
