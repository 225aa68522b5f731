"""`ReplicatedSet`: a Redis set of JSON-encoded members.

Members have the types of a dict's keys, and are stored as values are. The cluster compares encodings, so members that
are equal in Python, such as 1, 1.0 and True, are first reduced to one. These encodings must never change.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final

from raftkv.client.pipeline import CommandQueue
from raftkv.client.replies import as_flag
from raftkv.errors import InvalidRequest
from raftkv.objects.base import BlockingObject, Replicated, check_iterable, operation, run_blocking
from raftkv.objects.dict_keys import Key, plain_key
from raftkv.objects.values import tagged_json
from raftkv.objects.values.json_values import JsonValues

Member = Key
_JSON: Final[JsonValues[Any]] = JsonValues(None)


class SetOperations(Replicated):
    """Set operations shared by the blocking and the asyncio class."""

    @operation
    async def add(self, member: Member) -> bool:
        """Add `member` and return whether it is new. Only one concurrent caller gets True."""
        return await self._write(CommandQueue().sadd(self._name, _stored(member))) == [1]

    @operation
    async def update(self, members: Iterable[Member]) -> int:
        """Add all `members` atomically and return how many are new.

        Raises:
            InvalidRequest: The members do not fit in one log entry. Nothing happened.
        """
        check_iterable("members", members)
        stored = [_stored(member) for member in members]
        return int((await self._write(CommandQueue().sadd(self._name, *stored)))[0]) if stored else 0

    @operation
    async def discard(self, member: Member) -> bool:
        """Remove `member` and return whether it was present."""
        return await self._discard(member)

    @operation
    async def remove(self, member: Member) -> None:
        """Remove `member`.

        Raises:
            KeyError: `member` is not in the set.
        """
        if not await self._discard(member):
            raise KeyError(member)

    @operation
    async def pop(self) -> Any:
        """Remove and return an arbitrary member.

        Raises:
            KeyError: The set is empty.
        """
        [stored] = await self._write(CommandQueue().spop(self._name))
        if stored is None:
            raise KeyError(f"{self._name} is empty")
        return _JSON.decode(stored)

    @operation
    async def copy(self, *, consistent: bool = False) -> set[Any]:
        """Return an atomic copy as a plain set. If `consistent`, the read sees every write acknowledged before it."""
        return {_JSON.decode(stored) for stored in await self._client(consistent).smembers(self._name)}

    async def _discard(self, member: Member) -> bool:
        stored = _sought(member)
        return stored is not None and await self._write(CommandQueue().srem(self._name, stored)) == [1]

    async def _has(self, member: object) -> bool:
        stored = _sought(member)
        return stored is not None and await self._client().sismember(self._name, stored)

    async def _count(self) -> int:
        return await self._client().scard(self._name)


class ReplicatedSet(SetOperations, BlockingObject, Collection[Any]):
    """A replicated set, whose members have the types of a `ReplicatedDict`'s keys::

        online = ReplicatedSet(node, "online")
        online.add("alice")

    For set algebra, use a copy: ``online.copy() & {"alice", "bob"}``. See `ReplicatedDict` for the arguments `where`
    and `name`, and for errors.
    """

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, set | frozenset | ReplicatedSet):
            return NotImplemented
        return self.copy() == (other.copy() if isinstance(other, ReplicatedSet) else other)

    __hash__ = None  # type: ignore[assignment]  # unhashable, like set

    def __contains__(self, member: object) -> bool:
        stored = _sought(member)
        return stored is not None and bool(self._read_scalar(b"SISMEMBER", stored, as_flag))

    def __iter__(self) -> Iterator[Any]:
        return iter(self.copy())

    def __len__(self) -> int:
        return run_blocking(self._count())

    def __copy__(self) -> set[Any]:
        return self.copy()

    def _contents_repr(self) -> str:
        return repr(self.copy())


def _sought(member: object) -> bytes | None:
    """Encode `member` for a lookup, or return None if it cannot be in a set."""
    try:
        return _stored(member)
    except InvalidRequest:
        return None


def _stored(member: object) -> bytes:
    try:
        data = tagged_json.encode(plain_key(member, "member"))
    except (ValueError, OverflowError, RecursionError) as error:
        raise InvalidRequest(f"the member cannot be stored: {error}") from error
    return tagged_json.PREFIX + data if data.startswith(b"{") else data
