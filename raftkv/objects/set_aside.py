"""Where a pop keeps a value that it cannot decode: ``NAME:undecodable``. Left in place, it would block its consumers.

A pop that sees such a value coming copies it there before it removes it, so a crash leaves two copies rather than none.
The two keys may be in different shards, which rules out one atomic move. A value that arrives unseen, as in a wait, is
copied after its removal, and goes back if that is refused. In a transaction, the move is part of the commit.

This is also where a cancelled pop puts its value back, unless it has named the key to remove.
"""

import asyncio
import secrets
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import Any, ClassVar, Final, TypeVar

from raftkv.client import cancelled_pops
from raftkv.client.command import Command, Kind, encode
from raftkv.client.pipeline import CommandQueue
from raftkv.client.replies import as_is
from raftkv.errors import RaftkvError, Undecodable
from raftkv.objects.base import Replicated
from raftkv.objects.dict_keys import keys_of, to_field
from raftkv.objects.transactions.binding import Binding
from raftkv.objects.transactions.keyed_overlays import DictOverlay
from raftkv.objects.transactions.list_overlay import ListOverlay
from raftkv.objects.transactions.overlay import Overlay

Value = TypeVar("Value")
_SUFFIX: Final = b":undecodable"
_NO_EXPIRY: Final = -1


class Aside[Value]:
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
                await self._copy(error.stored)
            except RaftkvError as failure:
                raise self._explained(
                    error, f"It stays, because it cannot move to {self._name}: {failure}"
                ) from failure

    async def pop(self, removal: CommandQueue) -> tuple[Value] | None:
        """Run `removal`, whose first reply is the removed value or None. Return that value decoded, or None."""
        try:
            replies = await self._owner._pop_with(removal, self._restore)
        except RaftkvError as error:
            if error.definite:
                await self._discard_copy()
            raise
        try:
            return await self.decoded(replies[0])
        except asyncio.CancelledError:
            if self._owner._is_cancellable:
                client: Any = self._owner._unchecked()
                await cancelled_pops.in_background(client, self._restore(replies), encode(self._owner.name))
            raise

    async def _restore(self, replies: list[Any]) -> None:
        """Undo the removal that had `replies`."""
        if replies[0] is not None:
            await self._run(self._put_back(replies[0]))
        await self._discard_copy()

    async def decoded(self, stored: bytes | None) -> tuple[Value] | None:
        """Return what `pop` does, after a removal that has replied with `stored`."""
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
            await self._settle(stored)
        except RaftkvError as failure:
            with suppress(RaftkvError):
                await self._run(self._put_back(stored))
                return f"It was put back, because it cannot move to {self._name}: {failure}"
            return f"The error may have its only copy, because it cannot move to {self._name}: {failure}"
        return f"It has moved to {self._name}"

    async def _copy(self, stored: bytes) -> None:
        """Save a value before its removal."""
        await self._add(stored)
        self._copied = stored

    async def _settle(self, stored: bytes) -> None:
        """Save a value after its removal."""
        if stored != self._copied:
            await self._add(stored)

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
    """Keeps an item in a dict, under its key and with its expiry. If that key is taken, it uses ``(key, 2)`` and so on.

    Only the caller that has removed the item stores it so. The copy before the removal has a key of its own,
    ``(key, "pending", token)``, so that a caller who is overtaken can discard it without harm to the others.
    """

    _overlay_class = DictOverlay

    def __init__(self, owner: Replicated, decode: Callable[[bytes], Value], field: bytes) -> None:
        super().__init__(owner, decode, lambda stored: self._storing(encode(owner.name), field, stored))
        self._field = field
        self._pending = b""
        self._ttls_ms: dict[bytes, int] = {}
        """The time that the expected value had left, if it expires."""

    def removal(self) -> CommandQueue:
        """Return the commands that remove the item. If it may have to go back, they also read its expiry."""
        name = self._owner.name
        queue = CommandQueue().hget(name, self._field)
        return (queue.hpttl(name, self._field) if self._owner._is_cancellable else queue).hdel(name, self._field)

    async def _restore(self, replies: list[Any]) -> None:
        stored, [left_ms], _ = replies
        if left_ms >= 0:
            self._ttls_ms[stored] = max(left_ms, 1)
        await super()._restore(replies)

    async def _copy(self, stored: bytes) -> None:
        [left_ms] = await self._owner._client(consistent=True).hpttl(self._owner.name, self._field)
        if left_ms >= 0:
            self._ttls_ms[stored] = max(left_ms, 1)
        if type(self._owner._where) is not Binding:
            self._pending = self._field_with("pending", secrets.token_hex(8))
            await self._run(self._storing(self._key, self._pending, stored))
            self._copied = stored

    async def _settle(self, stored: bytes) -> None:
        try:
            await self._add(stored)
        except RaftkvError:
            if self._copied is None:
                raise
        else:
            await self._discard_copy()

    async def _add(self, stored: bytes) -> None:
        for number in count(1):
            field = self._field_with() if number == 1 else self._field_with(number)
            if await self._run(self._storing(self._key, field, stored)) == 1 or await self._keeps(field, stored):
                return

    async def _keeps(self, field: bytes, stored: bytes) -> bool:
        """Return whether an earlier copy at `field` has this value, and does not expire."""
        is_equal = await self._run(CommandQueue().hget(self._key, field)) == stored
        return bool(is_equal and await self._run(CommandQueue().hpttl(self._key, field)) == [_NO_EXPIRY])

    async def _remove(self, stored: bytes) -> None:
        await self._run(CommandQueue().hdel(self._key, self._pending))

    def _field_with(self, *suffix: str | int) -> bytes:
        key = keys_of([self._field]).get(self._field, self._field)
        return to_field((key, *suffix) if suffix else key)

    def _storing(self, key: bytes, field: bytes, stored: bytes) -> CommandQueue:
        """Return the command that stores the item unless `field` exists. Its reply is 1 if it has."""
        queue = CommandQueue()
        if (ttl_ms := self._ttls_ms.get(stored)) is None:
            queue.hsetnx(key, field, stored)
        else:
            queue.run(Command((b"RAFTKV.HCAS", key, field, stored, b"PX", b"%d" % ttl_ms), Kind.WRITE, as_is))
        return queue
