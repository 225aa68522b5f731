"""`Index`: finds the items of a dict by a function of their values.

The reading process keeps it, without a thread. Each query first reads the dict's change feed, so the index is right
whichever program has written. After a gap in the feed, the query scans the dict again.

Invariant: a field is read after the feed has named it, so its label is never older than the cursor. It may be newer, so
a cursor is given up whenever the cluster may have lost writes.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from itertools import islice
from time import monotonic
from typing import Any, Final, TypeVar

from raftkv.client.channel import history_of
from raftkv.client.command import encode, read, write
from raftkv.client.operation import AsyncOperations, BlockingOperations, operation
from raftkv.client.replies import as_integer, as_is
from raftkv.embedded.listener import check_callback
from raftkv.errors import (
    Busy,
    ChangesMissed,
    InvalidRequest,
    RaftkvError,
    ReplyError,
    Unavailable,
    Uncertain,
    Undecodable,
)
from raftkv.objects import key_locks
from raftkv.objects.base import AwaitableClient, Replicated, to_integer
from raftkv.objects.dict_feed import RENEW_SECONDS
from raftkv.objects.dict_items import DictValues, with_bulk_advice
from raftkv.objects.dict_keys import to_key
from raftkv.objects.dict_labels import Labels
from raftkv.objects.dict_scan import PAGE_ITEMS
from raftkv.objects.transactions.binding import refuse_in_view

Value = TypeVar("Value")
_Result = TypeVar("_Result")

_MAX_GAPS: Final = 3


@dataclass(slots=True)
class _State:
    """What an index knows. Each step leaves it valid, so a query that fails or is cancelled loses no work."""

    labels: Labels = field(default_factory=Labels)
    cursor: int | None = None
    """The position in the feed; None before the first step."""
    scan: int | None = 0
    """The cursor of the scan's next page; None after the last."""
    history: object = None
    """That in which `cursor` is valid; see `history_of`."""
    handshakes: int = 0
    """The client's number of connections when `cursor` was last compared with the cluster's."""
    tracked_s: float = 0.0
    is_torn: bool = False
    """Whether a change of `labels` has been interrupted."""


class IndexOperations[Value]:
    """The methods of the blocking and the asyncio index."""

    def __init__(
        self, owner: Replicated, json: DictValues[Value], function: Callable[[Value], Hashable], skips: bool
    ) -> None:
        refuse_in_view(owner._where, "index()")
        check_callback("function", function)
        self._owner, self._json, self._function, self._skips = owner, json, function, skips
        self._idle: list[_State] = []
        """The state, unless a query has it. So a forked child or another event loop never shares one in use."""
        self._steps = 0

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._owner, self._json, self._function, self._skips)

    @operation
    async def find(self, label: Hashable, /, *, consistent: bool = False) -> dict[Any, Value]:
        """Return the items that have `label`. If `consistent`, an embedded node too sees every acknowledged write."""
        return await self._items(lambda labels: labels.fields(label), consistent)

    @operation
    async def range(
        self, start: Any = None, stop: Any = None, *, limit: int | None = None, consistent: bool = False
    ) -> dict[Any, Value]:
        """Return up to `limit` items with ``start <= label < stop``, in the order of their labels.

        None is no bound. Items with equal labels come in any order. See `find` for `consistent`.

        Raises:
            InvalidArguments: Two labels, or a label and a bound, have no order.
        """
        if limit is not None and to_integer("limit", limit) < 0:
            raise InvalidRequest(f"limit is {limit}; it must be at least 0, or None for no limit")
        most = None if limit is None else min(limit, 1 << 62)
        return await self._items(lambda labels: islice(labels.between(start, stop), most), consistent)

    @operation
    async def counts(self, *, consistent: bool = False) -> Counter[Any]:
        """Return the number of items for each label. See `find` for `consistent`."""
        return Counter(await self._query(Labels.counts, consistent))

    async def _items(self, select: Callable[[Labels], Iterable[bytes]], consistent: bool) -> dict[Any, Value]:
        wanted = await self._query(lambda labels: [(one, labels.of_field[one]) for one in select(labels)], consistent)
        items, json = {}, self._json
        for start in range(0, len(wanted), PAGE_ITEMS):
            if start:
                await self._yield_to_other_tasks()
            page = dict(wanted[start : start + PAGE_ITEMS])
            for name, stored in zip(page, await self._client(consistent).hmget(self._owner.name, page), strict=True):
                with suppress(Undecodable):  # it has changed just now, like one with another label
                    if stored is not None and self._label(name, value := json.read(name, stored)) == page[name]:
                        items[to_key(name)] = value
        return items

    async def _query(self, answer: Callable[[Labels], _Result], consistent: bool) -> _Result:
        async with AsyncExitStack() as held:
            await self._lock(held)
            try:
                state = self._idle.pop()
            except IndexError:
                state = _State()
            try:
                for _ in range(_MAX_GAPS + 1):
                    if await self._catch_up(state, consistent):
                        return answer(state.labels)
                    state = _State()
            finally:
                self._idle[:] = [] if state.is_torn else [state]
        raise ChangesMissed(
            f"{self._owner.name} was replaced, or changed faster than it could be read, in {_MAX_GAPS + 1} attempts to "
            "index it; try again"
        )

    async def _lock(self, held: AsyncExitStack) -> None:
        """Wait for the other queries, for as long as they make progress: a scan may outlast any timeout."""
        lock = key_locks.task_lock if isinstance(self, AsyncOperations) else key_locks.thread_lock
        while True:
            steps, seconds = self._steps, self._owner._seconds()
            try:
                return await held.enter_async_context(lock(self, seconds))
            except Busy:
                if steps == self._steps:
                    raise Busy(f"another query of the index has waited {seconds:g} s for the cluster") from None

    async def _catch_up(self, state: _State, consistent: bool) -> bool:
        """Bring `state` up to the present. Return False at a gap."""
        try:
            while True:
                is_current = await self._step(state, consistent)
                self._steps += 1
                if not await self._is_cursor_valid(state, consistent):
                    return False
                if is_current:
                    return True
                await self._yield_to_other_tasks()
        except ReplyError as error:
            if error.code != "COMPACTED":
                raise
            return False

    async def _step(self, state: _State, consistent: bool) -> bool:
        """Read a page of the scan and one of the feed. Return whether both have ended."""
        client, name = self._client(consistent), self._owner.name
        if state.cursor is None:
            state.cursor = await self._track(state)
            state.history, state.handshakes = self._history()
        if state.scan is not None:
            scan, page = await client.hscan(name, state.scan, count=PAGE_ITEMS)
            self._apply(state, page.items())
            state.scan = scan or None
        cursor, names, has_more = await client.run(read(as_is, "RAFTKV.HWATCH", name, state.cursor, "NAMES"))
        if changed := dict.fromkeys(names):
            self._apply(state, zip(changed, await client.hmget(name, changed), strict=True))
        state.cursor = cursor
        return state.scan is None and not has_more

    async def _is_cursor_valid(self, state: _State, consistent: bool) -> bool:
        """Also keeps the feed from ending. As for a watch, a new connection may lead to a cluster that has lost writes."""
        history, handshakes = self._history()
        if history != state.history:
            return False
        is_new = handshakes != state.handshakes and self._is_linearizable(consistent)
        if is_new or monotonic() - state.tracked_s > RENEW_SECONDS:
            with suppress(RaftkvError):  # reads go on without a majority, and with a full disk
                if await self._track(state) < (state.cursor or 0):
                    return False
            state.handshakes = handshakes
        return True

    async def _track(self, state: _State) -> int:
        state.tracked_s = monotonic()
        try:
            cursor: int = await self._owner._unchecked().run(write(as_integer, "RAFTKV.HTRACK", self._owner.name))
        except Uncertain as error:  # repeating it is harmless
            raise Unavailable(str(error)) from error
        return cursor

    def _history(self) -> tuple[object, int]:
        return history_of(self._owner._where.client(), encode(self._owner.name))

    def _is_linearizable(self, consistent: bool) -> bool:
        """Of all other reads, only those of an embedded node never go back in time."""
        return consistent or self._owner._where.node is None

    def _client(self, consistent: bool) -> AwaitableClient:
        return self._owner._client(self._is_linearizable(consistent))

    async def _yield_to_other_tasks(self) -> None:
        if isinstance(self, AsyncOperations):
            await asyncio.tasks.sleep(0)

    def _apply(self, state: _State, items: Iterable[tuple[bytes, bytes | None]]) -> None:
        json, labels = self._json, []
        for name, stored in items:
            label = None
            if stored is not None:
                try:
                    json.key(name, stored)
                    value = json.peek(stored, name)
                except Undecodable as error:
                    if not self._skips:
                        raise with_bulk_advice(error) from error.__cause__
                else:
                    label = self._label(name, value)
            labels.append((name, label))
        state.is_torn = True
        for name, label in labels:
            state.labels.put(name, label)
        state.is_torn = False

    def _label(self, name: bytes, value: Value) -> Hashable:
        try:
            hash(label := self._function(value))
        except Exception as error:
            error.add_note(f"in the index of {self._owner.name}, for the key {to_key(name)!r}")
            raise
        return label


class Index(IndexOperations[Value], BlockingOperations):
    """Finds the items of a dict by their labels. `ReplicatedDict.index` creates one.

    A query raises what the function raises for an item, with a note that names its key. It raises `ChangesMissed` if it
    had to start again four times, because the dict was replaced or changed too fast.
    """


class AsyncIndex(IndexOperations[Value], AsyncOperations):
    """`raftkv.objects.Index` for asyncio."""
