"""The overlay of a list or a queue.

The list consists of what the transaction has added at the front, the rest of the stored list, and what it has added at
the back. Work at one end does not read the length, so a consumer does not conflict with producers.
"""

from collections import deque
from dataclasses import dataclass, field
from typing import Any, Final

from raftkv.errors import ReplyError
from raftkv.objects import edit_scripts
from raftkv.objects.transactions.overlay import Overlay, parse_int64, unsupported
from raftkv.objects.transactions.queries import Args
from raftkv.objects.transactions.snapshot import Snapshot

_EDITS: Final = {
    edit_scripts.INSERT: "insert() inside a list",
    edit_scripts.POP: "pop() or del inside a list",
    edit_scripts.DELETE_SLICE: "del of a list's slice",
}
_REWRITE: Final = "edit a copy(), then call clear() and extend()"


@dataclass
class _End:
    added: deque[bytes] = field(default_factory=deque)
    """From the outside inwards."""
    removed: int = 0
    """The number of stored elements."""


class ListOverlay(Overlay):
    """A list or a queue."""

    def __init__(self, key: bytes, snapshot: Snapshot) -> None:
        super().__init__(key, snapshot)
        self._clear()
        self._is_cleared = False

    def _clear(self) -> None:
        self._is_cleared = True
        self._front, self._back = _End(), _End()
        self._replaced: dict[int, bytes] = {}
        """By the index in the stored list."""
        self._pending: deque[tuple[bytes, Args]] = deque()
        """The pushes and trims since the last read. A trim needs the length, so only the next read applies them."""

    async def _edit(self, script: str, words: Args) -> None:
        raise unsupported(_EDITS.get(script, "a method that runs a script"), _REWRITE)

    async def _answer(self, name: bytes, words: Args) -> Any:
        match name:
            case b"LPUSH" | b"RPUSH":
                self._defer(name, words)
                return 0
            case b"LTRIM":
                self._defer(name, words)
                return b"OK"
            case b"BLPOP":
                raise unsupported("a get() that waits", "call get() without a timeout, and catch queue.Empty")
            case b"LREM":
                raise unsupported("a list's remove()", _REWRITE)
        await self._apply_pending()
        match name:
            case b"LLEN":
                return await self._length()
            case b"LINDEX":
                return await self._get(parse_int64(words[0]))
            case b"LRANGE":
                return await self._range(*map(parse_int64, words))
            case b"LSET":
                return await self._set(parse_int64(words[0]), words[1])
            case b"LPOP" | b"RPOP":
                return await self._pop(name)
        return await super()._answer(name, words)

    def _defer(self, name: bytes, words: Args) -> None:
        self._write(name, *words)
        self._pending.append((name, words))

    async def _apply_pending(self) -> None:
        while self._pending:
            name, words = self._pending.popleft()
            if name == b"LTRIM":
                await self._keep_last(-int(words[0]))
            else:
                (self._front if name == b"LPUSH" else self._back).added.extendleft(words)

    async def _keep_last(self, count: int) -> None:
        excess = await self._length() - count
        while excess > 0 and self._front.added:
            self._front.added.popleft()
            excess -= 1
        stored = max(min(excess, len(await self._kept())), 0)
        self._front.removed += stored
        for _ in range(excess - stored):
            self._back.added.pop()

    async def _kept(self) -> range:
        """Return the indexes of the stored elements that are left."""
        length = 0 if self._is_cleared else await self._read(b"LLEN")
        return range(self._front.removed, length - self._back.removed)

    async def _length(self) -> int:
        return len(self._front.added) + len(await self._kept()) + len(self._back.added)

    async def _stored(self, end: _End, distance: int) -> bytes | None:
        """Return the element at `distance` from `end`, among the stored ones that are left."""
        is_front = end is self._front
        if self._is_cleared or self._replaced or self._opposite(end).removed:
            kept = await self._kept()
            if distance >= len(kept):
                return None
            index = kept[distance if is_front else -1 - distance]
        else:
            index = end.removed + distance if is_front else -1 - end.removed - distance
        value: bytes | None = self._replaced.get(index) or await self._read(b"LINDEX", b"%d" % index)
        return value

    def _opposite(self, end: _End) -> _End:
        return self._back if end is self._front else self._front

    async def _get(self, index: int) -> bytes | None:
        end, distance = (self._front, index) if index >= 0 else (self._back, -1 - index)
        if distance < len(end.added):
            return end.added[distance]
        distance -= len(end.added)
        value, beyond = await self._stored(end, distance), self._opposite(end).added
        if value is not None or not beyond:
            return value
        distance -= len(await self._kept())
        return beyond[-1 - distance] if distance < len(beyond) else None

    async def _pop(self, name: bytes) -> bytes | None:
        end = self._front if name == b"LPOP" else self._back
        value: bytes | None
        if end.added:
            value = end.added.popleft()
        elif (value := await self._stored(end, 0)) is not None:
            end.removed += 1
        elif beyond := self._opposite(end).added:
            value = beyond.pop()
        else:
            return None
        self._write(name)
        return value

    async def _range(self, first: int, last: int) -> Any:
        if self._front == self._back == _End() and not self._replaced and not self._is_cleared:
            return await self._read(b"LRANGE", b"%d" % first, b"%d" % last)
        wanted = range(await self._length())[first : last + 1 or None]

        def part_at(offset: int) -> slice:
            return slice(max(wanted.start - offset, 0), max(wanted.stop - offset, 0))

        front, kept, back = [*self._front.added], await self._kept(), [*reversed(self._back.added)]
        indexes = kept[part_at(len(front))]
        stored = await self._read(b"LRANGE", b"%d" % indexes[0], b"%d" % indexes[-1]) if indexes else []
        middle = map(self._replaced.get, indexes, stored, strict=False)
        return [*front[part_at(0)], *middle, *back[part_at(len(front) + len(kept))]]

    async def _set(self, index: int, value: bytes) -> bytes | ReplyError:
        length, kept, front = await self._length(), await self._kept(), self._front.added
        if not -length <= index < length:
            return ReplyError("ERR index out of range")  # an IndexError, after which the transaction may go on
        self._write(b"LSET", b"%d" % index, value)
        index %= length
        if index < len(front):
            front[index] = value
        elif index < len(front) + len(kept):
            self._replaced[kept[index - len(front)]] = value
        else:
            self._back.added[length - 1 - index] = value
        return b"OK"
