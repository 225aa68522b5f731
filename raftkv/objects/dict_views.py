"""What `keys`, `values` and `items` of a `ReplicatedDict` return. `dict_scan` decides which writes they show.

Only iteration gives values to the program. Printing, comparing and searching have no effect on later writes.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import ItemsView, Iterable, Iterator, KeysView, Set, Sized, ValuesView
from functools import cached_property
from itertools import chain
from typing import Any

from raftkv.objects.base import BlockingObject, run_blocking
from raftkv.objects.dict_scan import Page, Scan
from raftkv.objects.json_values import JsonValues


class Viewed(BlockingObject, Sized):
    """What a view needs of its dict."""

    _json: JsonValues[Any]

    @staticmethod
    @abstractmethod
    def _field_of(key: object) -> bytes | None: ...

    @staticmethod
    @abstractmethod
    def _keys_of(fields: Iterable[bytes]) -> list[str]: ...

    @abstractmethod
    def _decodable(self, fields: Page, *, peek: bool = False) -> dict[str, Any]: ...


class _View:
    def __init__(self, owner: Viewed) -> None:
        self._owner = self.mapping = owner
        self._scan = run_blocking(Scan.start(owner, with_values=not isinstance(self, Keys)))

    @staticmethod
    def _decode(owner: Viewed, page: Page, peek: bool) -> list[Any]:
        raise NotImplementedError

    def _elements(self, *, peek: bool) -> Iterator[Any]:
        owner, decode = self._owner, self._decode  # a loop must not keep the view's own scan open
        return chain.from_iterable(decode(owner, page, peek) for page in _pages(self._scan.again()))

    @cached_property
    def _decoded(self) -> list[Any]:
        return list(self._elements(peek=False))

    def _whole(self) -> Page | None:
        """Return all items if they have been read. Otherwise the dict itself can answer for the view."""
        scan = self._scan
        if scan.whole is None and scan.saved:
            scan.whole = {field: stored for page in _pages(scan.again()) for field, stored in page.items()}
        return scan.whole

    def _stored(self, key: object) -> Page:
        """Return the item of `key`, if there is one."""
        whole, field = self._whole(), self._owner._field_of(key)
        if field is None:
            return {}
        stored = self._owner._plain().hget(self._owner.name, field) if whole is None else whole.get(field)
        return {} if stored is None else {field: stored}

    def __iter__(self) -> Iterator[Any]:
        return self._elements(peek=False) if self._scan.whole is None else iter(self._decoded)

    def __reversed__(self) -> Iterator[Any]:
        return iter(self._decoded[::-1])

    def __len__(self) -> int:
        if "_decoded" in vars(self):
            return len(self._decoded)
        return len(self._owner) if self._whole() is None else self._length

    @cached_property
    def _length(self) -> int:
        return sum(1 for _ in self._elements(peek=True))

    def __repr__(self) -> str:
        return f"dict_{type(self).__name__.lower()}({list(self._elements(peek=True))})"


def _pages(scan: Scan) -> Iterator[Page]:
    while (page := run_blocking(scan.next_page())) is not None:
        yield page


class Keys(_View, KeysView[str]):
    """The keys."""

    @staticmethod
    def _decode(owner: Viewed, page: Page, peek: bool) -> list[Any]:
        return owner._keys_of(page)

    def __contains__(self, key: object) -> bool:
        return bool(self._stored(key))


class Values(_View, ValuesView[Any]):
    """The values. Only their order relates them to the keys, so none is left out."""

    @staticmethod
    def _decode(owner: Viewed, page: Page, peek: bool) -> list[Any]:
        fields = [owner._field_of(key) or b"" for key in owner._keys_of(page)]
        return [owner._json.peek(page[field]) if peek else owner._json.read(field, page[field]) for field in fields]

    def __contains__(self, value: object) -> bool:
        return value in self._elements(peek=True)


class Items(_View, ItemsView[str, Any]):
    """The (key, value) pairs."""

    @staticmethod
    def _decode(owner: Viewed, page: Page, peek: bool) -> list[Any]:
        return list(owner._decodable(page, peek=peek).items())

    def __contains__(self, item: object) -> bool:
        return isinstance(item, tuple) and bool(item) and item in self._decode(self._owner, self._stored(item[0]), True)

    def __le__(self, other: Set[Any]) -> bool:
        return all(item in other for item in self._elements(peek=True)) if isinstance(other, Set) else NotImplemented

    def __ge__(self, other: Set[Any]) -> bool:
        return other <= self if isinstance(other, Items) else super().__ge__(other)
