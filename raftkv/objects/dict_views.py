"""What `keys`, `values` and `items` of a `ReplicatedDict` return: one moment, and the same objects in every loop.

Only iteration gives values to the program. Printing, comparing and searching have no effect on later writes.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import ItemsView, Iterator, KeysView, Set, ValuesView
from functools import cached_property
from typing import Any

from raftkv.objects.base import BlockingObject, run_blocking
from raftkv.objects.dict_keys import keys_of, sought_field
from raftkv.objects.dict_scan import Page, read_whole
from raftkv.objects.values.json_values import JsonValues


class Viewed(BlockingObject):
    """What a view needs of its dict."""

    _json: JsonValues[Any]

    @abstractmethod
    def _decodable(self, fields: Page, *, peek: bool = False) -> dict[Any, Any]: ...


class _View:
    def __init__(self, owner: Viewed) -> None:
        self._owner = self.mapping = owner
        self._fields = run_blocking(read_whole(owner, with_values=not isinstance(self, Keys)))

    def _elements(self, *, peek: bool) -> list[Any]:
        raise NotImplementedError

    @cached_property
    def _decoded(self) -> list[Any]:
        return self._elements(peek=False)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._decoded)

    def __reversed__(self) -> Iterator[Any]:
        return iter(self._decoded[::-1])

    def __len__(self) -> int:
        return len(self._decoded) if "_decoded" in vars(self) else self._length

    @cached_property
    def _length(self) -> int:
        return len(self._elements(peek=True))

    def _current(self) -> list[Any]:
        """Return the elements with the program's edits, without giving it any that it does not have."""
        return self._decoded if "_decoded" in vars(self) else self._elements(peek=True)

    def __repr__(self) -> str:
        return f"dict_{type(self).__name__.lower()}({self._current()})"


class Keys(_View, KeysView[Any]):
    """The keys."""

    def _elements(self, *, peek: bool) -> list[Any]:
        return list(keys_of(self._fields).values())

    def __contains__(self, key: object) -> bool:
        return sought_field(key) in self._fields


class Values(_View, ValuesView[Any]):
    """The values. Only their order relates them to the keys, so none is left out."""

    def _elements(self, *, peek: bool) -> list[Any]:
        json, fields = self._owner._json, self._fields
        return [json.peek(fields[field]) if peek else json.read(field, fields[field]) for field in keys_of(fields)]

    def __contains__(self, value: object) -> bool:
        return value in self._current()


class Items(_View, ItemsView[Any, Any]):
    """The (key, value) pairs."""

    def _elements(self, *, peek: bool) -> list[Any]:
        return list(self._owner._decodable(self._fields, peek=peek).items())

    @cached_property
    def _by_key(self) -> dict[Any, Any]:
        return dict(self._decoded)

    def __contains__(self, item: object) -> bool:
        field = sought_field(item[0]) if isinstance(item, tuple) and item else None
        if field is None or field not in self._fields:
            return False
        if "_decoded" in vars(self):
            known = self._by_key
        else:
            known = self._owner._decodable({field: self._fields[field]}, peek=True)
        pairs: Set[object] = known.items()
        return item in pairs

    def __le__(self, other: Set[Any]) -> bool:
        return all(item in other for item in self._current()) if isinstance(other, Set) else NotImplemented

    def __ge__(self, other: Set[Any]) -> bool:
        return other <= self if isinstance(other, Items) else super().__ge__(other)
