"""The overlays of dicts and sets. A set is treated as a dict whose values are all empty."""

from collections.abc import Collection, Iterable
from hashlib import sha256
from typing import Any, ClassVar, Final

from raftkv.errors import WatchFailed
from raftkv.objects import edit_scripts
from raftkv.objects.transactions.overlay import Overlay, check_name, unsupported
from raftkv.objects.transactions.queries import MAX_CALL_WORDS, Args
from raftkv.objects.transactions.snapshot import CONFLICT, Snapshot

_NO_FIELD: Final = -2
_NO_EXPIRY: Final = -1


class _KeyedOverlay(Overlay):
    _READ_ONE: ClassVar[bytes]
    _READ_ALL: ClassVar[bytes]
    _READ_LENGTH: ClassVar[bytes]
    _READ_RANDOM: ClassVar[bytes]
    _REMOVE: ClassVar[bytes]

    def __init__(self, key: bytes, snapshot: Snapshot) -> None:
        super().__init__(key, snapshot)
        self._changed: dict[bytes, bytes | None] = {}
        """The values that the transaction has written. None is a deletion."""
        self._base: dict[bytes, bytes] | None = None
        """All items without those changes, once they have been read or cleared."""

    def _clear(self) -> None:
        self._changed, self._base = {}, {}

    def _to_value(self, reply: Any) -> Any:
        """Convert the reply to `_READ_ONE` to a value or None."""
        return reply

    async def _stored(self, fields: Iterable[bytes]) -> list[bytes | None]:
        if self._base is not None:
            return [*map(self._base.get, fields)]
        reads = [(self._READ_ONE, self._key, field) for field in fields]
        return [*map(self._to_value, await self._snapshot.read(reads, self._send))]

    async def _values(self, fields: Collection[bytes]) -> list[bytes | None]:
        changed = self._changed
        stored = iter(await self._stored([field for field in fields if field not in changed]))
        return [changed[field] if field in changed else next(stored) for field in fields]

    async def _present(self, fields: Collection[bytes]) -> list[bytes]:
        values = dict(zip(fields, await self._values(fields), strict=True))
        return [field for field, value in values.items() if value is not None]

    async def _items(self) -> dict[bytes, bytes]:
        if self._base is None:
            reply = await self._read(self._READ_ALL)
            self._base = reply if isinstance(reply, dict) else dict.fromkeys(reply, b"")
        return {field: value for field, value in (self._base | self._changed).items() if value is not None}

    async def _length(self) -> int:
        before: int = await self._read(self._READ_LENGTH) if self._base is None else len(self._base)
        missing_before = (await self._stored(self._changed)).count(None)
        return before + missing_before - [*self._changed.values()].count(None)

    async def _any(self) -> bytes | None:
        """Return an arbitrary field. Only that one joins the read set, so concurrent callers seldom conflict."""
        for field, value in self._changed.items():
            if value is not None:
                return field
        candidates: Iterable[bytes] | None = self._base
        if candidates is None:
            [candidates] = await self._send([(self._READ_RANDOM, self._key, b"%d" % (len(self._changed) + 1))])
        for field in candidates or ():
            if field not in self._changed and await self._present([field]):
                return field
        if await self._length():
            raise WatchFailed(CONFLICT)
        return None

    async def _remove(self, fields: Collection[bytes]) -> int:
        """Missing fields are written too, because an undo must know of their removal."""
        present = await self._present(fields)
        if fields:
            self._write(self._REMOVE, *fields)
            self._changed |= dict.fromkeys(fields)
        return len(present)


class DictOverlay(_KeyedOverlay):
    """A dict."""

    _READ_ONE = b"HGET"
    _READ_ALL = b"HGETALL"
    _READ_LENGTH = b"HLEN"
    _READ_RANDOM = b"HRANDFIELD"
    _REMOVE = b"HDEL"

    def __init__(self, key: bytes, snapshot: Snapshot) -> None:
        super().__init__(key, snapshot)
        self._ttls_ms: dict[bytes, int] = {}
        """The TTLs that the transaction has set or removed. They count from the commit."""

    async def _answer(self, name: bytes, words: Args) -> Any:
        match name:
            case b"HGET":
                return (await self._values(words))[0]
            case b"HMGET":
                return await self._values(words)
            case b"HEXISTS":
                return len(await self._present(words))
            case b"HLEN":
                return await self._length()
            case b"HGETALL":
                return await self._items()
            case b"HKEYS":
                return [*await self._items()]
            case b"HRANDFIELD":
                return await self._any()
            case b"HPTTL":
                return [await self._ttl_ms(words[-1])]
            case b"HSCAN":
                raise unsupported("scan()", "use items() or get_many()")
        return await self._change(name, words)

    async def _change(self, name: bytes, words: Args) -> Any:
        match name:
            case b"HSET":
                self._set(words)
                return 0
            case b"HSETNX":
                return int(await self._compare_and_set(*words) == 1)
            case b"RAFTKV.HCAS":
                return await self._compare_and_set(*words)
            case b"HDEL":
                return await self._remove(words)
            case b"HPEXPIRE":
                return await self._expire(words[3:], int(words[0]))
            case b"HPERSIST":
                return await self._expire(words[2:], _NO_EXPIRY)
        return await super()._answer(name, words)

    def _set(self, pairs: Args) -> None:
        for field, value in zip(pairs[::2], pairs[1::2], strict=True):
            check_name("a key", field)
            self._changed[field], self._ttls_ms[field] = value, _NO_EXPIRY
        self._write(b"HSET", *pairs)

    async def _compare_and_set(self, field: bytes, value: bytes, *options: bytes) -> Any:
        """The dict puts the expiry first among the `options`, and the condition last."""
        [found] = await self._values([field])
        if not _matches(found, options[-2:]):
            return [found]
        if found is not None and options[0] == b"KEEPTTL":
            self._write(b"RAFTKV.HCAS", field, value, *options)
            self._changed[field] = value
        else:
            self._set((field, value))
            if options[:1] == (b"PX",):
                await self._expire((field,), int(options[1]))
        return 1

    async def _expire(self, fields: Args, ttl_ms: int) -> list[int]:
        present = await self._present(fields)
        head = (b"HPERSIST", self._key) if ttl_ms == _NO_EXPIRY else (b"HPEXPIRE", self._key, b"%d" % ttl_ms)
        for start in range(0, len(present), MAX_CALL_WORDS):
            part = present[start : start + MAX_CALL_WORDS]
            self._writes.append((*head, b"FIELDS", b"%d" % len(part), *part))
        ttls_ms = dict.fromkeys(present, ttl_ms)
        self._ttls_ms |= ttls_ms
        return [1 if field in ttls_ms else _NO_FIELD for field in fields]

    async def _ttl_ms(self, field: bytes) -> int:
        """The time left changes by itself, so the read set has the time of expiry instead."""
        if not await self._present([field]):
            return _NO_FIELD
        if field in self._ttls_ms:
            return self._ttls_ms[field]
        words = (b"FIELDS", b"1", field)
        expiry = await self._read(b"HPEXPIRETIME", *words)
        if expiry == [_NO_EXPIRY]:
            return _NO_EXPIRY
        [left_ms], current = await self._send([(b"HPTTL", self._key, *words), (b"HPEXPIRETIME", self._key, *words)])
        if current != expiry:
            raise WatchFailed(CONFLICT)
        return int(left_ms)


def _matches(found: bytes | None, condition: Args) -> bool:
    match condition:
        case [b"IFEQ", old]:
            return found == old
        case [b"IFSHA256", digest]:
            return found is not None and sha256(found).hexdigest().encode() == digest
    return found is None


class SetOverlay(_KeyedOverlay):
    """A set."""

    _READ_ONE = b"SISMEMBER"
    _READ_ALL = b"SMEMBERS"
    _READ_LENGTH = b"SCARD"
    _READ_RANDOM = b"SRANDMEMBER"
    _REMOVE = b"SREM"

    def _to_value(self, reply: Any) -> Any:
        return b"" if reply else None

    async def _answer(self, name: bytes, words: Args) -> Any:
        match name:
            case b"SISMEMBER":
                return len(await self._present(words))
            case b"SCARD":
                return await self._length()
            case b"SMEMBERS":
                return [*await self._items()]
            case b"SADD":
                return await self._add(words)
            case b"SREM":
                return await self._remove(words)
            case b"SPOP":
                if (member := await self._any()) is not None:
                    await self._remove([member])
                return member
        return await super()._answer(name, words)

    async def _edit(self, script: str, words: Args) -> None:
        if script == edit_scripts.KEEP_MEMBERS:
            await self._remove((await self._items()).keys() - words)
        elif script == edit_scripts.TOGGLE_MEMBERS:
            present = await self._present(words)
            await self._add(words)
            await self._remove(present)
        else:
            await super()._edit(script, words)

    async def _add(self, members: Args) -> int:
        check_name("a member", max(members, key=len))
        present = set(await self._present(members))
        if added := {member: b"" for member in members if member not in present}:
            self._write(b"SADD", *added)
            self._changed |= added
        return len(added)
