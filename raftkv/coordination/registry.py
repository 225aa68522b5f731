"""`Registry`: ordered keys with revisions, transactions and watches, apart from the Redis keys."""

from collections.abc import Iterable
from typing import Any, Final, cast

from raftkv.client.command import AnyCommand, Value, read, write
from raftkv.client.operation import operation
from raftkv.client.replies import as_integer, as_list
from raftkv.coordination import records
from raftkv.coordination.backend import AsyncBackend, Asynchronous, Backend, Coordinated, Threaded, waiting
from raftkv.coordination.lease import LeaseOperations
from raftkv.coordination.records import Data, Entries, Entry, Event, If, Put, Step, TransactionResult
from raftkv.coordination.watch import RECONNECT_TIMEOUT_S, AsyncWatch, Watch
from raftkv.errors import HistoryCompacted, InvalidRequest

_PAGE_KEYS: Final = 2_000


async def read_range(backend: Backend, start: bytes, end: bytes, limit: int | None = None) -> Entries:
    """Read the keys from `start` up to `end` as of one revision.

    A node answers a page at a time, from its present state. So after each page, the events since the previous page are
    applied to the keys read before.
    """
    rows: dict[bytes, list[Any]] = {}
    position, revision, more = start, 0, True
    while more and (limit is None or len(rows) < limit):
        count = _PAGE_KEYS if limit is None else min(limit - len(rows), _PAGE_KEYS)
        since = revision
        revision, more, page = await backend.run(
            read(as_list, "RAFTKV.REGISTRY.RANGE", position, "END", end, "LIMIT", count)
        )
        while 0 < since < revision:
            since, events = await backend.run(read(as_list, "RAFTKV.REGISTRY.HISTORY", since, start, "END", position))
            for event in events:
                key, _, _, changed_at, version, _ = event
                if changed_at <= revision and version:
                    rows[key] = event
                elif changed_at <= revision:
                    del rows[key]
        rows.update((row[0], row) for row in page)
        if more:
            position = page[-1][0] + b"\0"
    keys = sorted(rows)[:limit]
    return Entries((records.entry_of(rows[key]) for key in keys), revision, bool(more) or len(keys) < len(rows))


async def run_transaction(
    backend: Backend, when: Iterable[If], then: Iterable[Step], otherwise: Iterable[Step] = ()
) -> TransactionResult:
    """Run a registry transaction. See `Registry.transaction`."""
    branches = [*otherwise], [*then]
    words: list[Value] = [word for condition in when for word in records.condition_words(condition)]
    for name, steps in zip(("ELSE", "THEN"), branches, strict=True):
        words += [word for step in steps for word in (name, *records.step_words(step))]
    revision, succeeded, replies = await backend.run(write(as_list, "RAFTKV.REGISTRY.TXN", *words))
    results = [records.step_result(*pair, revision) for pair in zip(branches[succeeded], replies, strict=True)]
    return TransactionResult(bool(succeeded), revision, results)


class EventCursor:
    """The position of a registry watch: the last revision that it has seen."""

    marker = b"registry"

    def __init__(self, bounds: tuple[bytes, bytes], since: int | None) -> None:
        if since is not None and (type(since) is not int or since < 0):
            raise InvalidRequest(f"since is {since!r}; it must be a revision, or None to start from now")
        self._start, self._end = bounds
        self._since = since
        self._foreign = False

    async def start(self, backend: Backend) -> list[Event]:
        """Without a revision, start from the current one."""
        if self._since is None:
            # The empty key cannot exist, so this reads nothing but the revision.
            self._since = (await backend.run(read(as_list, "RAFTKV.REGISTRY.RANGE", "")))[0]
        return []

    def request(self, wait_s: float) -> AnyCommand:
        """Ask for the events after the position."""
        return waiting(wait_s, 2, "RAFTKV.REGISTRY.WATCH", self.since, self._start, "END", self._end)

    def stream(self, wait_s: float) -> AnyCommand:
        """Have the events after the position pushed."""
        return waiting(wait_s, 2, "RAFTKV.REGISTRY.STREAM", self.since, self._start, "END", self._end)

    @property
    def since(self) -> int:
        """The position."""
        return self._since or 0

    def history(self) -> AnyCommand:
        """Read the events after the position, without waiting."""
        return read(as_list, "RAFTKV.REGISTRY.HISTORY", self.since, self._start, "END", self._end)

    def probe(self) -> AnyCommand:
        """Read the registry's revision."""
        return read(as_list, "RAFTKV.REGISTRY.RANGE", self._start, "END", self._end, "LIMIT", 1)

    def resume(self, reply: Any, *, recreated: bool) -> list[Event]:
        """Raise `HistoryCompacted` unless the position is one of this cluster's revisions."""
        self._foreign = self._foreign or recreated or reply[0] < self.since
        if self._foreign:
            raise HistoryCompacted(
                f"the watch is at revision {self.since}, which this cluster has not issued: it is at revision "
                f"{reply[0]}, and may have been wiped or restored from a copy. Read the keys again"
            )
        return []

    def advance(self, reply: Any) -> list[Event]:
        """Move past `reply` and return its events."""
        self._since, rows = reply
        return [*map(records.event_of, rows)]


class RegistryOperations(Coordinated):
    """The methods of both `Registry` classes."""

    @operation
    async def put(self, key: str, value: Data, *, lease: LeaseOperations | int | None = None) -> int:
        """Set `key` to `value`, and return the new revision.

        Args:
            key: A non-empty string of up to 1 KiB.
            value: Up to 1 MiB. A string is encoded as UTF-8.
            lease: A `Lease` or its id. The key is deleted when that ends. Without one, the key becomes permanent.

        Raises:
            LeaseExpired: The lease has ended. Nothing was written.
        """
        option = ("LEASE", found) if (found := records.lease_id(lease)) else ()
        words = records.key_bytes(key), records.check_data(value), *option
        return cast(int, await self._backend.run(write(as_integer, "RAFTKV.REGISTRY.PUT", *words)))

    @operation
    async def get(self, key: str) -> Entry | None:
        """Return the entry of `key`, or None if there is none."""
        _, _, rows = await self._backend.run(read(as_list, "RAFTKV.REGISTRY.RANGE", records.key_bytes(key)))
        return records.entry_of(rows[0]) if rows else None

    @operation
    async def delete(self, key: str, *, prefix: bool = False, end: str | None = None) -> int:
        """Delete `key`, all keys with the `prefix` `key`, or all from `key` up to `end`. Return how many there were.

        One call deletes at most 10,000 keys. If the range has more, it raises `ReplyError` and deletes none.
        """
        start, stop = records.bounds(key, end, exact=not prefix)
        return cast(int, (await self._backend.run(write(as_list, "RAFTKV.REGISTRY.DELETE", start, "END", stop)))[1])

    @operation
    async def range(self, prefix: str = "", *, end: str | None = None, limit: int | None = None) -> Entries:
        """Return the entries whose keys start with `prefix`, in the order of their UTF-8 bytes.

        However long the list is, it shows the registry at one revision, which is its ``revision`` attribute.

        Args:
            prefix: The common start of the keys. With `end`, the first key of the range.
            end: The first key after the range. An empty string means no upper bound.
            limit: Return at most this many entries.
        """
        if limit is not None and (type(limit) is not int or limit < 1):
            raise InvalidRequest(f"limit is {limit!r}; it must be an integer of at least 1, or None")
        return await read_range(self._backend, *records.bounds(prefix, end, exact=False), limit)

    @operation
    async def compare_and_set(
        self, key: str, value: Data, *, mod_revision: int, lease: LeaseOperations | int | None = None
    ) -> int | None:
        """Put `value` only if `key` still has `mod_revision`, or with 0, only if it does not exist.

        Returns:
            The new revision, or None if the key has changed.
        """
        unchanged = If(key, "mod_revision", "==", mod_revision)
        result = await run_transaction(self._backend, [unchanged], [Put(key, value, lease)])
        return result.revision if result else None

    @operation
    async def transaction(
        self, when: Iterable[If] = (), then: Iterable[Step] = (), otherwise: Iterable[Step] = ()
    ) -> TransactionResult:
        """Run the steps `then` if all conditions in `when` hold, or else the steps `otherwise`.

        The steps make one revision. If one fails, none takes effect. A transaction has at most 128 conditions and
        steps, and may change each key only once.

        For example, this writes two keys only if the first does not exist::

            registry.transaction(
                when=[If("config/owner", "version", "==", 0)],
                then=[Put("config/owner", "me"), Put("config/since", "today")],
                otherwise=[Range("config/")],
            )
        """
        return await run_transaction(self._backend, when, then, otherwise)


class Registry(RegistryOperations, Threaded):
    """The cluster's registry: ordered string keys with revisions, for configuration and service discovery::

        registry = raftkv.Registry(source)
        found = registry.range("services/")
        for event in registry.watch("services/", since=found.revision):
            ...

    It is thread-safe. Reads are linearizable, and writes apply once. Methods raise the errors of
    `raftkv.client.Client`.

    Keys below ``raftkv/`` are reserved. To write the registry under a lock, queue the command in the lock's
    transaction: ``t.add("RAFTKV.REGISTRY.PUT", key, value)``.

    Args:
        source: A client, an embedded node or a URL.
    """

    def watch(
        self,
        prefix: str = "",
        *,
        since: int | None = None,
        end: str | None = None,
        exact: bool = False,
        reconnect_timeout: float | None = RECONNECT_TIMEOUT_S,
    ) -> Watch[Event]:
        """Return an iterator over the changes of the keys that start with `prefix`: in order, without gap or repeat.

        Iterating raises `HistoryCompacted` if the cluster no longer has the next events.

        The same error follows a restore, and a `since` that the cluster has not reached. A cluster that was created
        again counts revisions from 1, so reset the positions that you have stored elsewhere.

        A node without a leader ends its watches, and the client moves to another node.

        The changes of one transaction share a revision. So if you store a position to resume from, store it only after
        a revision's last event. Or resume from the revision before, and expect repeated events.

        Args:
            prefix: As in `range`.
            since: Report the changes after this revision. None means after this call.
            end: As in `range`.
            exact: Watch only the key `prefix`.
            reconnect_timeout: Iterating raises `Unavailable` once no node has served the watch for about this many
                seconds. None means never.
        """
        return Watch(self._backend, EventCursor(records.bounds(prefix, end, exact=exact), since), reconnect_timeout)


class AsyncRegistry(RegistryOperations, Asynchronous):
    """`raftkv.Registry` for asyncio. Cancelling a write leaves its outcome unknown."""

    def watch(
        self,
        prefix: str = "",
        *,
        since: int | None = None,
        end: str | None = None,
        exact: bool = False,
        reconnect_timeout: float | None = RECONNECT_TIMEOUT_S,
    ) -> AsyncWatch[Event]:
        """Return the changes for ``async for``. See `raftkv.Registry.watch`."""
        cursor = EventCursor(records.bounds(prefix, end, exact=exact), since)
        return AsyncWatch(cast(AsyncBackend, self._backend), cursor, reconnect_timeout)
