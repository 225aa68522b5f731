"""`ReplicatedList` and `ReplicatedQueue`: Redis lists of JSON values."""

from __future__ import annotations

import queue
from collections.abc import Collection, Iterable, Iterator
from datetime import timedelta
from typing import Any, Generic, TypeVar, overload

from raftkv.client.command import SHORTEST_WAIT_S
from raftkv.client.pipeline import CommandQueue
from raftkv.client.source import Source
from raftkv.errors import ReplyError
from raftkv.objects.base import (
    Backend,
    BlockingObject,
    Replicated,
    check_iterable,
    operation,
    run_blocking,
    to_integer,
    to_seconds,
)
from raftkv.objects.values.json_values import JsonValues, UnknownFields

Value = TypeVar("Value")


class ValueOperations(Replicated, Generic[Value]):
    """Operations shared by lists and queues."""

    def __init__(self, where: Backend, name: str, values: type[Value] | None, unknown: UnknownFields = None) -> None:
        super().__init__(where, name)
        self._json: JsonValues[Value] = JsonValues(values, name, unknown)

    @operation
    async def copy(self, *, consistent: bool = False) -> list[Value]:
        """Return an atomic copy as a plain list. If `consistent`, the read sees every write acknowledged before it."""
        return [self._read(stored) for stored in await self._client(consistent).lrange(self._name, 0, -1)]

    def _read(self, stored: bytes) -> Value:
        return self._json.read(hash(stored), stored)  # indexes shift, so an element is known by its contents

    async def _count(self) -> int:
        return await self._client().llen(self._name)

    async def _append(self, values: Iterable[Value]) -> None:
        check_iterable("values", values)
        stored = [self._json.encode(value) for value in values]
        if stored:
            await self._write(CommandQueue().rpush(self._name, *stored))


class ListOperations(ValueOperations[Value]):
    """List operations shared by the blocking and the asyncio class."""

    @operation
    async def append(self, value: Value) -> None:
        """Add `value` at the end."""
        await self._append([value])

    @operation
    async def extend(self, values: Iterable[Value]) -> None:
        """Add all `values` at the end, atomically.

        Raises:
            InvalidRequest: The values do not fit in one log entry. Nothing happened.
        """
        await self._append(values)

    @operation
    async def appendleft(self, value: Value) -> None:
        """Add `value` at the front."""
        await self._write(CommandQueue().lpush(self._name, self._json.encode(value)))

    @operation
    async def pop(self) -> Value:
        """Remove and return the last value.

        Raises:
            IndexError: The list is empty.
        """
        return self._popped(await self._write(CommandQueue().rpop(self._name)))

    @operation
    async def popleft(self) -> Value:
        """Remove and return the first value.

        Raises:
            IndexError: The list is empty.
        """
        return self._popped(await self._write(CommandQueue().lpop(self._name)))

    @operation
    async def keep_last(self, count: int) -> None:
        """Delete all but the last `count` values."""
        count = to_integer("count", count)
        await self._write(
            CommandQueue().ltrim(self._name, -count, -1) if count > 0 else CommandQueue().delete(self._name)
        )

    async def _get(self, index: int) -> Value:
        stored = await self._client().lindex(self._name, to_integer("index", index))
        if stored is None:
            raise IndexError(f"{self._name} has no index {index}")
        return self._read(stored)

    async def _slice(self, part: slice) -> list[Value]:
        """Return a slice. Without a step, read only that range: programs often want the tail of a long list."""
        if part.step not in (None, 1):
            stored = (await self._client().lrange(self._name, 0, -1))[part]
        elif part.stop == 0:  # LRANGE's end is inclusive, so 0 would become -1, the last element
            stored = []
        else:
            stored = await self._client().lrange(
                self._name, part.start or 0, -1 if part.stop is None else part.stop - 1
            )
        return [self._read(one) for one in stored]

    async def _set(self, index: int, value: Value) -> None:
        index, replaced = to_integer("index", index), None
        if self._json.may_continue():
            found = await self._client(consistent=True).lindex(self._name, index)
            replaced = found if self._json.may_continue(hash(found)) else None
        try:
            await self._write(
                CommandQueue().lset(self._name, index, self._json.encode(value, replaced, hash(replaced)))
            )
        except ReplyError as error:
            if "index out of range" in str(error) or "no such key" in str(error):
                raise IndexError(f"{self._name} has no index {index}") from error
            raise

    def _popped(self, answers: list[Any]) -> Value:
        [stored] = answers
        if stored is None:
            raise IndexError(f"{self._name} is empty")
        return self._json.take(stored)


class QueueOperations(ValueOperations[Value]):
    """Queue operations shared by the blocking and the asyncio class."""

    @operation
    async def put(self, value: Value) -> None:
        """Add `value` at the back of the queue."""
        await self._append([value])

    @operation
    async def get(self, timeout: float | timedelta = 0.0) -> Value:  # noqa: ASYNC109 # cancelling could lose a value
        """Remove and return the oldest value.

        Args:
            timeout: Seconds to wait if the queue is empty. This time is added to the call's own timeout.

        Raises:
            queue.Empty: No value arrived in time.
            Uncertain: A value may have been removed. If so, it is lost.
        """
        stored: bytes | None
        timeout = to_seconds("timeout", timeout)
        if timeout > 0:
            taken = await self._client().blpop(self._name, max(timeout, SHORTEST_WAIT_S))
            stored = None if taken is None else taken[1]
        else:
            stored = await self._client().lpop(self._name)
        if stored is None:
            raise queue.Empty
        return self._json.take(stored)


class _Values(ValueOperations[Value], BlockingObject, Collection[Value]):
    """The `Collection` methods of the blocking list and queue."""

    def __contains__(self, value: object) -> bool:
        return value in self._peek()

    def __iter__(self) -> Iterator[Value]:
        return iter(self.copy())

    def __len__(self) -> int:
        return run_blocking(self._count())

    def _contents_repr(self) -> str:
        return repr(self._peek())

    def _peek(self) -> list[Value]:
        return [self._json.peek(stored) for stored in self._plain().lrange(self._name, 0, -1)]

    def __copy__(self) -> list[Value]:
        return self.copy()


class ReplicatedList(ListOperations[Value], _Values[Value]):
    """A replicated list that grows and shrinks at both ends::

        history = ReplicatedList(node, "history")
        history.append({"who": "alice", "what": "login"})

    Reads return copies: mutating a returned value has no effect until it is assigned again. See `ReplicatedDict` for
    errors.

    Args:
        where: An embedded node, whose local and possibly stale state serves reads, or a client.
        name: The key under which the list is stored.
        values: The value type, checked by msgspec on every read and write. By default, as for `ReplicatedDict`.
        unknown_fields: As for `ReplicatedDict`.
    """

    @overload
    def __init__(self: ReplicatedList[Any], where: Source, name: str) -> None: ...

    @overload
    def __init__(
        self, where: Source, name: str, values: type[Value], *, unknown_fields: UnknownFields = None
    ) -> None: ...

    def __init__(
        self, where: Source, name: str, values: type[Value] | None = None, *, unknown_fields: UnknownFields = None
    ) -> None:
        super().__init__(where, name, values, unknown_fields)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, list | ReplicatedList):
            return NotImplemented
        return self._peek() == (other._peek() if isinstance(other, ReplicatedList) else other)

    __hash__ = None  # type: ignore[assignment]  # unhashable, like list

    @overload
    def __getitem__(self, index: int) -> Value: ...

    @overload
    def __getitem__(self, index: slice) -> list[Value]: ...

    def __getitem__(self, index: int | slice) -> Value | list[Value]:
        return run_blocking(self._slice(index)) if isinstance(index, slice) else run_blocking(self._get(index))

    def __reversed__(self) -> Iterator[Value]:
        return reversed(self.copy())

    def __setitem__(self, index: int, value: Value) -> None:
        run_blocking(self._set(index, value))


class ReplicatedQueue(QueueOperations[Value], _Values[Value]):
    """A replicated FIFO work queue::

        jobs = ReplicatedQueue(node, "jobs")
        jobs.put({"send": "letter"})
        job = jobs.get(timeout=60)

    Delivery is at most once: a value goes to one consumer and is not redelivered if that consumer crashes. For retries,
    run one of the Redis job queues that the manual lists. The arguments are those of `ReplicatedList`.
    """

    @overload
    def __init__(self: ReplicatedQueue[Any], where: Source, name: str) -> None: ...

    @overload
    def __init__(
        self, where: Source, name: str, values: type[Value], *, unknown_fields: UnknownFields = None
    ) -> None: ...

    def __init__(
        self, where: Source, name: str, values: type[Value] | None = None, *, unknown_fields: UnknownFields = None
    ) -> None:
        super().__init__(where, name, values, unknown_fields)
