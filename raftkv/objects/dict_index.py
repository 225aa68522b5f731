"""`Index`: finds the items of a dict by a function of their values.

The reading process keeps it, without a thread. Each query first reads the dict's change feed, so the index is right
whichever program has written. After a gap in the feed, the query scans the dict again.

Invariants:

- A field is read after the feed has named it, so its label is never older than the cursor. It may be newer, so a cursor
  is given up whenever the cluster may have lost writes.
- Queries share a catch-up only if it began after their calls, and a linearizable query shares no local one.
- Starting a feed is a write. While an embedded node cannot write, a local query scans without one, and the scan is valid
  for as long as the dict keeps its revision.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from itertools import count, islice, repeat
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
    InvalidArguments,
    InvalidRequest,
    RaftkvError,
    Refused,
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
from raftkv.objects.dict_labels import Labels, ManyLabels
from raftkv.objects.dict_scan import PAGE_ITEMS
from raftkv.objects.transactions.binding import refuse_in_view

Value = TypeVar("Value")
_Result = TypeVar("_Result")

_MAX_GAPS: Final = 3


@dataclass(slots=True)
class _State:
    """What an index knows. Each step leaves it valid, so a query that fails or is cancelled loses no work."""

    labels: Labels
    cursor: int | None = None
    """The position in the feed; None before the first step, and without a feed."""
    revision: int | None = None
    """Without a feed, the dict's revision before the scan."""
    scan: int | None = 0
    """The cursor of the scan's next page; None after the last."""
    history: object = None
    """That in which `cursor` is valid; see `history_of`."""
    handshakes: int = 0
    """The client's number of connections when `cursor` was last compared with the cluster's."""
    tracked_s: float = 0.0
    local_ticket: int = -1
    """When the last complete catch-up began; see `IndexOperations._tickets`."""
    linearizable_ticket: int = -1
    """When the last one with linearizable reads began."""
    is_torn: bool = False
    """Whether a change of `labels` has been interrupted."""


class IndexOperations[Value]:
    """The methods of the blocking and the asyncio index."""

    def __init__(
        self,
        owner: Replicated,
        json: DictValues[Value],
        function: Callable[[Value], Any],
        skips: bool,
        many: bool = False,
    ) -> None:
        refuse_in_view(owner._where, "index()")
        check_callback("function", function)
        self._owner, self._json, self._function, self._skips, self._many = owner, json, function, skips, many
        self._idle: list[_State] = []
        """The state, unless a query has it. So a forked child or another event loop never shares one in use."""
        self._steps = 0
        self._tickets = count()
        """Orders the calls of queries and the beginnings of catch-ups."""

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._owner, self._json, self._function, self._skips, self._many)

    @operation
    async def find(self, label: Hashable, /, *, consistent: bool = False) -> dict[Any, Value]:
        """Return the items that have `label`. If `consistent`, an embedded node too sees every acknowledged write."""
        return await self._items(lambda labels: zip(labels.fields(label), repeat(label)), consistent)

    @operation
    async def range(
        self,
        start: Any = None,
        stop: Any = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        consistent: bool = False,
    ) -> dict[Any, Value]:
        """Return up to `limit` items with ``start <= label < stop``, in the order of their labels.

        None is no bound. Items with equal labels come in any order. An item with many labels comes once, at its lowest
        label between the bounds. See `find` for `consistent`.

        With `reverse`, the highest label comes first, and an item with many labels comes at its highest. The bounds
        keep their meaning. The first call sorts the labels. After that, the cost in either direction follows the
        number of items returned and the dict's changes since the last query, and not the size of the dict.

        Raises:
            InvalidArguments: Two labels, or a label and a bound, have no order.
        """
        if limit is not None and to_integer("limit", limit) < 0:
            raise InvalidRequest(f"limit is {limit}; it must be at least 0, or None for no limit")
        most = None if limit is None else min(limit, 1 << 62)
        return await self._items(lambda labels: islice(labels.between(start, stop, reverse), most), consistent)

    @operation
    async def counts(self, *, consistent: bool = False) -> Counter[Any]:
        """Return the number of items for each label. See `find` for `consistent`."""
        return Counter(await self._query(Labels.counts, consistent))

    async def _items(
        self, select: Callable[[Labels], Iterable[tuple[bytes, Any]]], consistent: bool
    ) -> dict[Any, Value]:
        wanted = await self._query(lambda labels: list(select(labels)), consistent)
        items, json = {}, self._json
        for start in range(0, len(wanted), PAGE_ITEMS):
            if start:
                await self._yield_to_other_tasks()
            page = dict(wanted[start : start + PAGE_ITEMS])
            for name, stored in zip(page, await self._stored([*page], consistent), strict=True):
                with suppress(Undecodable):  # it has changed just now, like one with another label
                    if stored is not None and self._has_label(name, value := json.read(name, stored), page[name]):
                        items[to_key(name)] = value
        return items

    async def _stored(self, fields: list[bytes], consistent: bool) -> list[bytes | None]:
        """Read `fields`, in halves if their values exceed the node's limit. The node never refuses a single field."""
        try:
            return await self._client(consistent).hmget(self._owner.name, fields)
        except ReplyError as error:
            if "ask for fewer fields" not in str(error) or not (half := len(fields) // 2):
                raise
        return await self._stored(fields[:half], consistent) + await self._stored(fields[half:], consistent)

    async def _query(self, answer: Callable[[Labels], _Result], consistent: bool) -> _Result:
        called, is_linearizable = next(self._tickets), self._is_linearizable(consistent)
        async with AsyncExitStack() as held:
            await self._lock(held)
            try:
                state = self._idle.pop()
            except IndexError:
                state = self._new_state()
            try:
                if called < (state.linearizable_ticket if is_linearizable else state.local_ticket):
                    return answer(state.labels)
                for _ in range(_MAX_GAPS + 1):
                    began = next(self._tickets)
                    if await self._catch_up(state, consistent):
                        state.local_ticket = began
                        if is_linearizable:
                            state.linearizable_ticket = began
                        return answer(state.labels)
                    state = self._new_state()
            finally:
                self._idle[:] = [] if state.is_torn else [state]
        raise ChangesMissed(
            f"{self._owner.name} was replaced, or changed faster than it could be read, in {_MAX_GAPS + 1} attempts to "
            "index it; try again"
        )

    def _new_state(self) -> _State:
        return _State(ManyLabels() if self._many else Labels())

    async def _lock(self, held: AsyncExitStack) -> None:
        """Wait for the other queries, for as long as they make progress: a scan may outlast any timeout."""
        lock = key_locks.broadcast_lock if isinstance(self, AsyncOperations) else key_locks.thread_lock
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
        if state.cursor is None and state.revision is None:
            await self._begin(state, consistent)
        if state.scan is not None:
            scan, page = await client.hscan(name, state.scan, count=PAGE_ITEMS)
            self._apply(state, page.items())
            state.scan = scan or None
        if state.cursor is None:
            return state.scan is None
        cursor, names, has_more = await client.run(read(as_is, "RAFTKV.HWATCH", name, state.cursor, "NAMES"))
        if changed := dict.fromkeys(names):
            self._apply(state, zip(changed, await client.hmget(name, changed), strict=True))
        state.cursor = cursor
        return state.scan is None and not has_more

    async def _begin(self, state: _State, consistent: bool) -> None:
        """Take the position from which the scan counts: in the feed if possible, and otherwise the dict's revision."""
        if self._may_track(consistent):
            try:
                state.cursor = await self._track(state)
            except Refused:
                if self._is_linearizable(consistent):
                    raise
        if state.cursor is None:
            state.revision = await self._revision(consistent)
        state.history, state.handshakes = self._history()

    def _may_track(self, consistent: bool) -> bool:
        """A local query does not wait for an election, just as a local read does not."""
        node = self._owner._where.node
        return consistent or node is None or not node.state.is_leaderless()

    async def _revision(self, consistent: bool) -> int:
        revisions: list[int] = await self._client(consistent).run(read(as_is, "RAFTKV.REVISIONS", self._owner.name))
        return revisions[0]

    async def _is_cursor_valid(self, state: _State, consistent: bool) -> bool:
        """Also keeps the feed from ending. As for a watch, a new connection may lead to a cluster that has lost writes."""
        history, handshakes = self._history()
        if history != state.history:
            return False
        if state.cursor is None:
            return state.revision == await self._revision(consistent)
        is_new = handshakes != state.handshakes and self._is_linearizable(consistent)
        if is_new or (monotonic() - state.tracked_s > RENEW_SECONDS and self._may_track(consistent)):
            with suppress(RaftkvError):  # reads go on without a majority, and with a full disk
                if await self._track(state) < state.cursor:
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

    def _has_label(self, name: bytes, value: Value, label: object) -> bool:
        found = self._label(name, value)
        return bool(label in found if self._many else label == found)

    def _label(self, name: bytes, value: Value) -> Any:
        """Return the label of an item, or with `many` the set of its labels."""
        try:
            label = self._function(value)
            hash(label := _as_set(label) if self._many else label)
        except Exception as error:
            error.add_note(f"in the index of {self._owner.name}, for the key {to_key(name)!r}")
            raise
        return label


def _as_set(labels: Iterable[Hashable] | None) -> frozenset[Hashable]:
    if isinstance(labels, str | bytes | bytearray):
        raise InvalidArguments(
            f"with many=True, the function must return several labels; put {labels!r:.100} in a list"
        )
    return frozenset(() if labels is None else labels) - {None}


class Index(IndexOperations[Value], BlockingOperations):
    """Finds the items of a dict by their labels. `ReplicatedDict.index` creates one.

    A query raises what the function raises for an item, with a note that names its key. It raises `ChangesMissed` if it
    had to start again four times, because the dict was replaced or changed too fast.

    Threads or tasks can share an index. Queries that run at once then share the request for the dict's recent changes.
    On an embedded node, a query without ``consistent=True`` needs no majority, like the dict's other local reads.

    An index has no thread, and keeps each item's key and labels in your process's memory. Its user needs the
    permissions for RAFTKV.HTRACK, RAFTKV.HWATCH, HSCAN and HMGET. Through a client, a query sees every acknowledged
    write.

    - The returned items always match the query. But an item that changes or expires during the query may be missing, so
      you may get fewer than ``limit``. `counts` includes an expired item until the cluster has removed that item.
    - If the function raises for an item, or an item is undecodable, every query raises until you repair the item.
    - The next query reads the whole dict again after missed changes, an hour without a query, a restore, or a split of
      the cluster.
    - A transaction's view has no index. Find the keys outside the transaction, and check them inside with ``get_many``.
    - An index does not enforce unique labels. To keep a value unique, store that value as the key of a second dict, in
      the same transaction.
    """


class AsyncIndex(IndexOperations[Value], AsyncOperations):
    """`raftkv.objects.Index` for asyncio."""
