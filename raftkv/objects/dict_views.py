"""What `keys`, `values` and `items` of a `ReplicatedDict` return: one moment, and the same objects in every loop.

Only iteration gives values to the program, and raises `Undecodable`. Printing, comparing and searching have no effect on
later writes.
"""

from collections.abc import ItemsView, Iterable, Iterator, KeysView, Set, ValuesView
from functools import cached_property
from itertools import chain, islice
from operator import length_hint
from typing import Any, Final

from raftkv.objects.base import BlockingObject, run_blocking
from raftkv.objects.dict_items import DictValues
from raftkv.objects.dict_keys import keys_of, sought_field
from raftkv.objects.dict_scan import Page, read_locally, read_whole

_FIRST_STEP_KEYS: Final = 256


class _Pairs:
    """The items of one page. A list of tuples would take more memory, and keep the garbage collector busy."""

    def __init__(self, items: dict[Any, Any]) -> None:
        self._keys, self._values = tuple(items), tuple(items.values())

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        return zip(self._keys, self._values, strict=True)

    def __len__(self) -> int:
        return len(self._keys)


_Part = list[Any] | _Pairs
"""The elements that one page gives."""


class Viewed(BlockingObject):
    """What a view needs of its dict."""

    _json: DictValues[Any]


class _View:
    def __init__(self, owner: Viewed) -> None:
        self._owner = self.mapping = owner
        with_values = not isinstance(self, Keys)
        pages = read_locally(owner, with_values=with_values)
        if pages is None:
            pages = [run_blocking(read_whole(owner, with_values=with_values))]
        self._unread: Iterable[Page] = pages
        """The keys of a large embedded dict are read only when they are needed."""
        if with_values:
            self._pages, self._unread = [*pages], ()

    @cached_property
    def _pages(self) -> list[Page | _Part]:
        """The first loop replaces each page with its elements, so that the data is not held twice."""
        return [*self._unread]

    def _decode(self, page: Page, peek: bool) -> _Part:
        """Return the elements of `page`. With `peek`, a value that does not fit becomes a placeholder."""
        raise NotImplementedError

    def _parts(self, *, peek: bool) -> list[_Part]:
        parts = []
        for number, page in enumerate(self._pages):
            parts.append(self._decode(page, peek) if isinstance(page, dict) else page)
            if not peek:
                self._pages[number] = parts[-1]
        return parts

    @cached_property
    def _decoded(self) -> list[_Part]:
        return self._parts(peek=False)

    @cached_property
    def _fields(self) -> Page | None:
        """The stored items for a search, or None if a loop has begun to replace them."""
        if len(self._pages) == 1 and isinstance(self._pages[0], dict):
            return self._pages[0]
        fields: Page = {}
        for page in self._pages:
            if not isinstance(page, dict):
                return None
            fields |= page
        return fields

    def __iter__(self) -> Iterator[Any]:
        return chain.from_iterable([*map(iter, self._decoded)])  # a step runs no Python code, so threads may share it

    def __reversed__(self) -> Iterator[Any]:
        return iter(list(self)[::-1])

    def __len__(self) -> int:
        return sum(map(len, self._decoded)) if "_decoded" in vars(self) else self._length

    @cached_property
    def _length(self) -> int:
        return sum(map(len, self._parts(peek=True)))

    def _current(self) -> list[Any]:
        """Return the elements with the program's edits, without giving it any that it does not have."""
        parts = self._decoded if "_decoded" in vars(self) else self._parts(peek=True)
        return list(chain.from_iterable(parts))

    def __repr__(self) -> str:
        return f"dict_{type(self).__name__.lower()}({self._current()})"


def _keys_in(fields: Iterable[Any]) -> list[Any]:
    try:
        return list(map(bytes.decode, fields))
    except UnicodeDecodeError:
        return list(keys_of(fields).values())


class _Steps(Iterator[Iterator[Any]]):
    """Decodes the keys of `pages` in steps of growing size, because a loop may end early.

    Threads and signal handlers may share it. It returns the same step until that is used up, so a caller that drops a
    step loses no key. If two decode the same step, only one result is used.
    """

    def __init__(self, pages: Iterable[Page]) -> None:
        self._pages = pages
        self._steps: dict[int, tuple[Iterator[Any], int | None]] = {}
        """By the position of its first key, each step and the position of the next."""

    def __next__(self) -> Iterator[Any]:
        start: int | None = 0
        while start is not None:
            keys, start = self._steps.get(start) or self._steps.setdefault(start, self._decode(start))
            if length_hint(keys):
                return keys
        raise StopIteration

    def _decode(self, start: int) -> tuple[Iterator[Any], int | None]:
        """The first step stays within the first page, which may be the only one that has been read."""
        end = 4 * start + _FIRST_STEP_KEYS if start else min(len(next(iter(self._pages), ())) or 1, _FIRST_STEP_KEYS)
        keys = _keys_in([*islice(chain.from_iterable(self._pages), start, end)])
        return iter(keys), end if start + len(keys) == end else None


class _UnreadKeys(Iterator[Any]):
    """The keys of `steps`, which may have to wait for the store. Unlike a `chain`, it does not end at an exception."""

    def __init__(self, steps: _Steps) -> None:
        self._steps = steps
        self._keys: Iterator[Any] = iter(())

    def __next__(self) -> Any:
        while True:
            for key in self._keys:
                return key
            self._keys = next(self._steps)


class Keys(_View, KeysView[Any]):
    """The keys."""

    def _parts(self, *, peek: bool) -> list[_Part]:
        return [_keys_in(page) for page in self._pages]

    def __iter__(self) -> Iterator[Any]:
        pages = self._unread
        if not isinstance(pages, list):
            return _UnreadKeys(_Steps(pages))
        if len(pages) == 1 and len(pages[0]) <= _FIRST_STEP_KEYS:
            return iter(_keys_in(pages[0]))
        return chain.from_iterable(_Steps(pages))

    def __contains__(self, key: object) -> bool:
        return sought_field(key) in (self._fields or ())


class Values(_View, ValuesView[Any]):
    """The values."""

    def _decode(self, page: Page, peek: bool) -> _Part:
        json = self._owner._json
        if all(map(bytes.isascii, page)) and (values := json.read_plain(page.values())) is not None:
            return values
        return [*(json.show_all(page) if peek else json.read_all(page)).values()]

    def __contains__(self, value: object) -> bool:
        return value in self._current()


class Items(_View, ItemsView[Any, Any]):
    """The (key, value) pairs."""

    def __init__(self, owner: Viewed, skip_undecodable: bool) -> None:
        super().__init__(owner)
        self._skips = skip_undecodable

    def _decode(self, page: Page, peek: bool) -> _Part:
        json = self._owner._json
        if not peek:
            return _Pairs(json.read_all(page, skip=self._skips))
        return _Pairs(json.peek_all(page)[0] if self._skips else json.show_all(page))

    @cached_property
    def _by_key(self) -> dict[Any, Any]:
        return dict(self._current())

    def __contains__(self, item: object) -> bool:
        field = sought_field(item[0]) if isinstance(item, tuple) and item else None
        if field is None:
            return False
        if "_decoded" in vars(self) or self._fields is None:
            known = self._by_key
        elif field in self._fields:
            known = self._owner._json.peek_all({field: self._fields[field]})[0]
        else:
            return False
        pairs: Set[object] = known.items()
        return item in pairs

    def __le__(self, other: Set[Any]) -> bool:
        return all(item in other for item in self._current()) if isinstance(other, Set) else NotImplemented

    def __ge__(self, other: Set[Any]) -> bool:
        return other <= self if isinstance(other, Items) else super().__ge__(other)
