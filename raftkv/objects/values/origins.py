"""Remembers where the records that a program has read came from, by the identity of their Python objects.

An object that allows weak references is remembered while it lives. The others, such as Structs and dicts, must be held
so that their ids stay unique, and only the latest are. Nothing here takes a lock, so finalizers and forks are safe.
"""

import weakref
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from raftkv.objects.values.value_parts import SCALARS, contents

MAX_HELD: Final = 20_000
"""The most reads whose objects are held, among the values with unknown fields and among those without."""
_UNIT_BYTES: Final = 256
"""A read counts once more for each this many stored bytes."""


class _Held:
    """Holds an object that allows no weak references, and is referenced in its place."""

    __slots__ = ("__weakref__", "value")

    def __init__(self, value: object) -> None:
        self.value = value


def _hold(queue: deque[Any], entry: object, size_bytes: int) -> None:
    queue.extend([None] * min(size_bytes // _UNIT_BYTES, MAX_HELD // 4))
    queue.append(entry)


class Origins:
    """A table from objects to their origins."""

    def __init__(self) -> None:
        self._table: dict[int, tuple[object, object]] = {}
        self._held: deque[list[_Held] | None] = deque(maxlen=MAX_HELD)
        self._deferred: deque[tuple[object, object, int] | None] = deque(maxlen=MAX_HELD)

    @property
    def overflowed(self) -> bool:
        """Whether an object that is still in use may have been dropped."""
        return len(self._held) == self._held.maxlen

    def add(self, found: Iterable[tuple[object, object]], size_bytes: int) -> None:
        """Remember the (object, origin) pairs of one value."""
        held, table = [], self._table
        for value, origin in found:
            if type(value) in (list, tuple):  # only their elements can have fields
                continue

            def remove(_: object, key: int = id(value)) -> None:
                table.pop(key, None)

            try:
                table[id(value)] = weakref.ref(value, remove), origin
            except TypeError:
                held.append(_Held(value))
                table[id(value)] = weakref.ref(held[-1], remove), origin
        if held:
            _hold(self._held, held, size_bytes)

    def defer(self, value: object, origin: object, size_bytes: int) -> None:
        """Note one origin for all objects in `value`. This is cheap, because only `add_deferred` looks into it."""
        _hold(self._deferred, (value, origin, size_bytes), size_bytes)

    def add_deferred(self) -> None:
        """Remember the objects of the latest values that were given to `defer`."""
        with suppress(IndexError):
            while True:
                if entry := self._deferred.popleft():
                    value, origin, size_bytes = entry
                    self.add([(one, origin) for one in _containers_in(value)], size_bytes)

    def of(self, value: object) -> Any:
        """Return the origin of `value`, or None."""
        return self._table.get(id(value), (None, None))[1]

    def has_any_of(self, value: object) -> bool:
        """Return whether `value` contains a remembered object."""
        return bool(self._table) and any(id(one) in self._table for one in _containers_in(value))


def _containers_in(value: object) -> Iterable[object]:
    found, left = {}, [value]
    while left:
        one = left.pop()
        if type(one) not in SCALARS and id(one) not in found:
            found[id(one)] = one
            left += contents(one)
    return found.values()
