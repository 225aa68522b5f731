"""Where a pop keeps a value that it cannot decode: ``NAME:undecodable``. Left in place, it would block its consumers.

A pop that sees such a value coming copies it there before it removes it, so a crash leaves two copies rather than none.
The two keys may be in different shards, which rules out one atomic move. A value that arrives unseen, as in a wait, is
copied after its removal, and goes back if that is refused. In a transaction, the move is part of the commit.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count
from typing import Any, ClassVar, Final, Generic, TypeVar

from raftkv.client.command import encode
from raftkv.client.pipeline import CommandQueue
from raftkv.errors import RaftkvError, Undecodable
from raftkv.objects.base import Replicated
from raftkv.objects.dict_keys import keys_of, to_field
from raftkv.objects.transactions.binding import Binding
from raftkv.objects.transactions.keyed_overlays import DictOverlay
from raftkv.objects.transactions.list_overlay import ListOverlay
from raftkv.objects.transactions.overlay import Overlay

Value = TypeVar("Value")
_SUFFIX: Final = b":undecodable"


class Aside(Generic[Value]):
    """One pop from `owner`. `decode` takes a removed value, and `put_back` returns the command that restores it."""

    _overlay_class: ClassVar[type[Overlay]]

    def __init__(
        self, owner: Replicated, decode: Callable[[bytes], Value], put_back: Callable[[bytes], CommandQueue]
    ) -> None:
        self._owner, self._decode, self._put_back = owner, decode, put_back
        self._key = encode(owner.name) + _SUFFIX
        self._copied: bytes | None = None

    async def expect(self, stored: bytes | None, check: Callable[[bytes], object]) -> None:
        """Copy `stored`, which the pop will probably remove, if `check` raises `Undecodable` for it."""
        try:
            if stored is not None:
                check(stored)
        except Undecodable as error:
            try:
                await self._add(error.stored)
            except RaftkvError as failure:
                raise self._explained(
                    error, f"It stays, because it cannot move to {self._name}: {failure}"
                ) from failure
            self._copied = stored

    async def pop(self, remove: Callable[[], Awaitable[bytes | None]]) -> tuple[Value] | None:
        """Return the decoded value that `remove` has removed, or None if there was none."""
        try:
            stored = await remove()
        except RaftkvError as error:
            if error.definite:
                await self._discard_copy()
            raise
        if stored != self._copied:  # another caller has taken the expected value
            await self._discard_copy()
        if stored is None:
            return None
        try:
            return (self._decode(stored),)
        except Undecodable as error:
            raise self._explained(error, await self._keep(stored)) from error.__cause__

    async def _keep(self, stored: bytes) -> str:
        """Save a removed value, and return where it is."""
        if type(self._owner._where) is Binding:
            await self._add(stored)
            return f"To move it to {self._name}, catch this error and let the transaction commit"
        try:
            if stored != self._copied:
                await self._add(stored)
        except RaftkvError as failure:
            with suppress(RaftkvError):
                await self._run(self._put_back(stored))
                return f"It was put back, because it cannot move to {self._name}: {failure}"
            return f"The error may have its only copy, because it cannot move to {self._name}: {failure}"
        return f"It has moved to {self._name}"

    async def _discard_copy(self) -> None:
        copied, self._copied = self._copied, None
        if copied is not None:
            with suppress(RaftkvError):  # a spare copy is better than losing the value that was just removed
                await self._remove(copied)

    async def _add(self, stored: bytes) -> None:
        raise NotImplementedError

    async def _remove(self, stored: bytes) -> None:
        raise NotImplementedError

    async def _run(self, queue: CommandQueue) -> Any:
        [command], where = queue.take(), self._owner._where
        if type(where) is Binding:
            return (await where.run_at(self._overlay_class, self._key, [command], self._owner._timeout_s))[0]
        return await self._owner._client(consistent=True).run(command)

    @property
    def _name(self) -> str:
        return repr(self._key.decode(errors="replace"))

    @staticmethod
    def _explained(error: Undecodable, outcome: str) -> Undecodable:
        return Undecodable(f"{error}. {outcome}", error.stored, error.key)


class ListAside(Aside[Value]):
    """Keeps the values of a list, a queue or a set in a list."""

    _overlay_class = ListOverlay

    async def _add(self, stored: bytes) -> None:
        await self._run(CommandQueue().rpush(self._key, stored))

    async def _remove(self, stored: bytes) -> None:
        await self._run(CommandQueue().lrem(self._key, -1, stored))


class DictAside(Aside[Value]):
    """Keeps an item in a dict, under its key. If that has another value, it uses ``(key, 2)`` and so on."""

    _overlay_class = DictOverlay

    def __init__(self, owner: Replicated, decode: Callable[[bytes], Value], field: bytes) -> None:
        super().__init__(owner, decode, lambda stored: CommandQueue().hsetnx(owner.name, field, stored))
        self._field = field

    async def _add(self, stored: bytes) -> None:
        key = keys_of([self._field]).get(self._field, self._field)
        for number in count(1):
            field = to_field(key if number == 1 else (key, number))
            if await self._run(CommandQueue().hsetnx(self._key, field, stored)):
                return
            if await self._run(CommandQueue().hget(self._key, field)) == stored:
                return

    async def _remove(self, stored: bytes) -> None:
        """Leave the copy, because the caller that has taken the item may rely on the same one."""
