"""`ReplicatedDict`: a mapping stored as one Redis hash with JSON values.

Using one hash instead of one key per item lets a single read return a consistent length, item list or comparison.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterable, Iterator, KeysView, Mapping, MutableMapping, ValuesView
from types import TracebackType
from typing import Any, Final, Generic, Self, TypeVar, overload

from raftkv.client import Client
from raftkv.client.command import Command, Kind, encode
from raftkv.client.pipeline import CommandQueue
from raftkv.client.replies import as_flag, as_integer, as_string_or_none
from raftkv.errors import InvalidRequest
from raftkv.objects.base import AwaitableClient, Backend, BlockingObject, Replicated, operation, run_blocking
from raftkv.objects.json_values import JsonValues
from raftkv.objects.node import Node

Value = TypeVar("Value")
_Other = TypeVar("_Other")
Items = Mapping[str, Value] | Iterable[tuple[str, Value]]

MISSING: Final[Any] = object()
"""Sentinel for a missing value or an omitted default."""
_MAX_REPR_KEYS: Final = 100
_LOAD_ITEMS: Final = 2_000
"""Items per command in `load`. Doubling it loads 10% faster but doubles the delay for other clients."""
_LOAD_BYTES: Final = 1 << 20
_MAX_TTL_S: Final = 6e10
"""Nodes reject expiry times after about the year 4199."""
_NO_FIELD: Final = -2


class DictOperations(Replicated, Generic[Value]):
    """Dict operations shared by the blocking and the asyncio class."""

    def __init__(self, where: Backend, name: str, values: type[Value] | None) -> None:
        super().__init__(where, name)
        self._json: JsonValues[Value] = JsonValues(values)

    # Reading.

    @operation
    async def copy(self, *, consistent: bool = False) -> dict[str, Value]:
        """Return an atomic copy as a plain dict. If `consistent`, the read sees every write acknowledged before it."""
        stored = await self._client(consistent).hgetall(self._name)
        return {_key(key): self._json.decode(value) for key, value in stored.items()}

    @operation
    async def ttl(self, key: str, *, consistent: bool = False) -> float | None:
        """Return the seconds until `key` expires, or None if it does not expire. See `copy` for `consistent`.

        Raises:
            KeyError: `key` does not exist.
        """
        [left_ms] = await self._client(consistent).hpttl(self._name, _field(key))
        if left_ms == _NO_FIELD:
            raise KeyError(key)
        return None if left_ms < 0 else left_ms / 1000

    async def _get(self, key: str, default: object, consistent: bool) -> object:
        stored = await self._client(consistent).hget(self._name, _field(key))
        return default if stored is None else self._json.decode(stored)

    async def _has(self, key: object) -> bool:
        return await self._client().hexists(self._name, _field(key))

    async def _keys(self) -> list[str]:
        return [_key(field) for field in await self._client().hkeys(self._name)]

    async def _count(self) -> int:
        return await self._client().hlen(self._name)

    # Writing.

    @operation
    async def set(self, key: str, value: Value, *, ttl: float | None = None) -> None:
        """Store `value` under `key`.

        Args:
            key: The key.
            value: A value that survives a round trip through JSON.
            ttl: Seconds until the key expires, rounded to milliseconds. None means no expiry.

        Raises:
            InvalidRequest: The key, the value or `ttl` is invalid. Nothing happened.
        """
        field, stored = _field(key), self._json.encode(value)
        if ttl is None:
            await self._store(field, stored)
        else:
            await self._write(
                CommandQueue().hset(self._name, field, stored).hpexpire(self._name, _milliseconds(ttl), field)
            )

    async def _store(self, field: bytes, stored: bytes) -> None:
        await self._write_one(Command((b"HSET", encode(self._name), field, stored), Kind.WRITE, as_integer))

    @operation
    async def expire(self, key: str, ttl: float | None) -> bool:
        """Expire `key` in `ttl` seconds, or remove its expiry if `ttl` is None. Return whether the key exists.

        Storing a new value under the key also removes its expiry.

        Raises:
            InvalidRequest: `ttl` is out of range. Nothing happened.
        """
        queue, field = CommandQueue(), _field(key)
        queue = (
            queue.hpersist(self._name, field) if ttl is None else queue.hpexpire(self._name, _milliseconds(ttl), field)
        )
        return await self._write(queue) != [[_NO_FIELD]]

    @operation
    async def popitem(self) -> tuple[str, Value]:
        """Remove and return an arbitrary (key, value) pair. Unlike `dict`, there is no insertion order.

        Raises:
            KeyError: The dict is empty.
        """
        while (field := await self._client(consistent=True).hrandfield(self._name)) is not None:
            key = _key(field)
            value: Any = await self._pop(key, MISSING)
            if value is not MISSING:  # otherwise another client removed it first
                return key, value
        raise KeyError(f"{self._name} is empty")

    @operation
    async def load(self, items: Items[Value], /) -> None:
        """Store any number of `items`, split over several writes.

        This is not atomic: other clients see partial results, and items written before an error stay. The timeout
        applies to each write, which carries at most 2,000 items or about 1 MiB.
        """
        begin = [b"HSET", encode(self._name)]
        args, size_bytes = [*begin], 0
        for key, value in _pairs(items):
            field, stored = _field(key), self._json.encode(value)
            size_bytes += len(field) + len(stored)
            if len(args) >= 2 * _LOAD_ITEMS or (args != begin and size_bytes > _LOAD_BYTES):
                await self._write_one(Command(tuple(args), Kind.WRITE, as_integer))
                args, size_bytes = [*begin], len(field) + len(stored)
            args += field, stored
        if args != begin:
            await self._write_one(Command(tuple(args), Kind.WRITE, as_integer))

    @operation
    async def compare_and_set(self, key: str, expected: Value | None, value: Value) -> bool:
        """Store `value` if `key` currently holds `expected`, and return whether it was stored.

        An `expected` of None matches both a missing key and a stored null.

        Raises:
            WatchFailed: Concurrent changes to the dict forced retries until the timeout. Nothing was stored.
        """
        field, stored = _field(key), self._json.encode(value)

        async def attempt(now: AwaitableClient, queue: CommandQueue) -> bool:
            found = await now.hget(self._name, field)
            if (None if found is None else self._json.decode(found)) != expected:
                return False
            queue.hset(self._name, field, stored)
            return True

        return await self._transact(attempt)

    async def _delete(self, key: str) -> bool:
        return await self._write(CommandQueue().hdel(self._name, _field(key))) == [1]

    async def _pop(self, key: str, default: object) -> object:
        stored, _ = await self._write(CommandQueue().hget(self._name, _field(key)).hdel(self._name, _field(key)))
        return default if stored is None else self._json.decode(stored)

    async def _set_default(self, key: str, default: Any) -> Any:
        stored = self._json.encode(default)
        _, stored = await self._write(
            CommandQueue().hsetnx(self._name, _field(key), stored).hget(self._name, _field(key))
        )
        return self._json.decode(stored)

    async def _update(self, items: Items[Value], more: Mapping[str, Value]) -> None:
        changes = Changes(self)
        for key, value in _pairs(items):
            changes[key] = value
        for key, value in more.items():
            changes[key] = value
        await changes._flush(self)


class Changes(Generic[Value]):
    """Buffered changes to a dict, written atomically as one log entry. Base of both `Batch` classes."""

    def __init__(self, owner: DictOperations[Value]) -> None:
        self._owner = owner
        self._changes: dict[str, bytes | None] = {}
        self.size_bytes = 0
        """Approximate size of the buffered changes."""

    def __setitem__(self, key: str, value: Value) -> None:
        self._change(key, self._owner._json.encode(value))

    def __delitem__(self, key: str) -> None:
        self._change(key, None)

    def __len__(self) -> int:
        """Return the number of changed keys."""
        return len(self._changes)

    async def _flush(self, owner: DictOperations[Value]) -> None:
        """Write the buffered changes through `owner`. Changes added during the write stay buffered."""
        made, self._changes = self._changes, {}
        size_bytes, self.size_bytes = self.size_bytes, 0
        try:
            stored = {key: value for key, value in made.items() if value is not None}
            deleted = [key for key, value in made.items() if value is None]
            queue = CommandQueue()
            if stored:
                queue.hset(owner.name, mapping=stored)
            if deleted:
                queue.hdel(owner.name, *deleted)
            if queue:
                await owner._write(queue)
        except BaseException:
            self._changes = made | self._changes
            self.size_bytes += size_bytes
            raise

    def _change(self, key: str, stored: bytes | None) -> None:
        self.size_bytes += len(_field(key)) + len(stored or b"")
        self._changes[key] = stored


class ReplicatedDict(DictOperations[Value], BlockingObject, MutableMapping[str, Value]):
    """A replicated dict with string keys and JSON values::

        settings = ReplicatedDict(node, "settings")
        settings["colour"] = "blue"

    Reads return copies: mutating a returned list has no effect until it is assigned again. `keys`, `values`, `items`
    and iteration each work on an atomic copy.

    Every method may raise the errors of `raftkv.client.Client`: after `Refused` or `InvalidRequest` nothing happened,
    and after `Uncertain` a write may have been applied.

    Args:
        where: An embedded node, whose local and possibly stale state serves reads, or a client.
        name: The key under which the dict is stored.
        values: The value type, checked by msgspec on every read and write. By default, any JSON value.
    """

    @overload
    def __init__(self: ReplicatedDict[Any], where: Node | Client[bytes] | Client[str], name: str) -> None: ...

    @overload
    def __init__(self, where: Node | Client[bytes] | Client[str], name: str, values: type[Value]) -> None: ...

    def __init__(self, where: Node | Client[bytes] | Client[str], name: str, values: type[Value] | None = None) -> None:
        super().__init__(where, name, values)

    # Reading.

    def __getitem__(self, key: str) -> Value:
        value: Value = require_found(key, self.get(key, MISSING))
        return value

    @overload
    def get(self, key: str, default: None = None, /, *, consistent: bool = False) -> Value | None: ...

    @overload
    def get(self, key: str, default: Value | _Other, /, *, consistent: bool = False) -> Value | _Other: ...

    def get(self, key: str, default: object = None, /, *, consistent: bool = False) -> object:
        """Return the value of `key`, or `default` if it is missing.

        If `consistent`, the read sees every write acknowledged before it.
        """
        if consistent:
            return run_blocking(self._get(key, default, consistent))
        stored = self._read_scalar(b"HGET", _field(key), as_string_or_none)
        return default if stored is None else self._json.decode(stored)

    def __contains__(self, key: object) -> bool:
        return bool(self._read_scalar(b"HEXISTS", _field(key), as_flag))

    def __iter__(self) -> Iterator[str]:
        return iter(run_blocking(self._keys()))

    def __len__(self) -> int:
        return run_blocking(self._count())

    def keys(self) -> KeysView[str]:
        """Return a copy of the current keys."""
        return dict.fromkeys(self).keys()

    def items(self) -> ItemsView[str, Value]:
        """Return a copy of the current (key, value) pairs."""
        return self.copy().items()

    def values(self) -> ValuesView[Value]:
        """Return a copy of the current values."""
        return self.copy().values()

    # Writing.

    def __setitem__(self, key: str, value: Value) -> None:
        self.set(key, value)

    def __delitem__(self, key: str) -> None:
        if not run_blocking(self._delete(key)):
            raise KeyError(key)

    @overload
    def pop(self, key: str, /) -> Value: ...

    @overload
    def pop(self, key: str, default: Value | _Other, /) -> Value | _Other: ...

    def pop(self, key: str, default: object = MISSING, /) -> object:
        """Remove `key` and return its value, or `default` if it is missing. Only one concurrent caller gets the value.

        Raises:
            KeyError: `key` does not exist and no `default` was given.
        """
        return require_found(key, run_blocking(self._pop(key, default)))

    @overload
    def setdefault(self: ReplicatedDict[_Other | None], key: str, default: None = None, /) -> _Other | None: ...

    @overload
    def setdefault(self, key: str, default: Value, /) -> Value: ...

    def setdefault(self, key: str, default: Any = None, /) -> Any:
        """Atomically store `default` if `key` is missing, and return the value of `key`."""
        return run_blocking(self._set_default(key, default))

    # the base has five overloads
    def update(self, items: Items[Value] = (), /, **more: Value) -> None:  # type: ignore[override]
        """Store `items` and the keyword arguments atomically, as one log entry.

        Raises:
            InvalidRequest: The items do not fit in one entry. Nothing happened. Use `load` for any number of items.
        """
        run_blocking(self._update(items, more))

    def __ior__(self, items: Items[Value]) -> Self:
        self.update(items)
        return self

    def batch(self) -> Batch[Value]:
        """Return an empty `Batch`, which collects changes and writes them atomically."""
        return Batch(self)

    def _contents_repr(self) -> str:
        count = len(self)
        return repr(self.copy()) if count <= _MAX_REPR_KEYS else f"<{count} keys>"


class Batch(Changes[Value]):
    """Changes to a `ReplicatedDict`, written atomically at the end of a ``with`` block::

        with settings.batch() as batch:
            batch["colour"] = "blue"
            del batch["size"]

    If the block raises, nothing is written. Deleting a missing key is not an error.
    """

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None:
            self.write()

    def write(self) -> None:
        """Write the buffered changes now and empty the batch. After an error they stay buffered for a retry.

        Raises:
            InvalidRequest: The changes do not fit in one log entry. Nothing happened.
        """
        run_blocking(self._flush(self._owner))


def require_found(key: str, value: Any) -> Any:
    """Return `value`, or raise KeyError(key) if it is `MISSING`."""
    if value is MISSING:
        raise KeyError(key)
    return value


def _field(key: object) -> bytes:
    """Encode `key` as a hash field. Raise `InvalidRequest` unless it is a string that UTF-8 can encode."""
    if not isinstance(key, str):
        raise InvalidRequest(f"a key has type {type(key).__name__}; it must be str, because 1 and '1' would collide")
    try:
        return key.encode()
    except UnicodeEncodeError as error:
        raise InvalidRequest(f"the key {key!r} cannot be encoded as UTF-8: {error.reason}") from error


def _key(field: bytes) -> str:
    """Decode a hash field. Raise `InvalidRequest` if another program wrote a field that is not UTF-8."""
    try:
        return field.decode()
    except UnicodeDecodeError as error:
        raise InvalidRequest(f"the field {field!r} is not UTF-8, so it cannot be a dict key") from error


def _milliseconds(ttl: float) -> int:
    """Convert `ttl` from seconds to milliseconds, at least 1. Raise `InvalidRequest` if it is out of range."""
    if not 0 < ttl <= _MAX_TTL_S:
        raise InvalidRequest(f"ttl is {ttl}; it must be more than 0 and at most {_MAX_TTL_S:g} seconds")
    return max(round(ttl * 1000), 1)


def _pairs(items: Items[Value]) -> Iterable[tuple[str, Value]]:
    if isinstance(items, Mapping):
        return items.items()
    keys = getattr(items, "keys", None)  # the same test as in dict.update
    return items if keys is None else [(key, items[key]) for key in keys()]  # type: ignore[index]
