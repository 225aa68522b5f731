"""SORT and SORT_RO, for lists, sets and sorted sets.

Elements are compared as numbers, or with ALPHA bytewise, regardless of the node's locale. BY sorts by the values of
other keys, and GET returns the values of other keys in place of the elements. A pattern without `*` names no key, so
with BY it disables sorting.

SORT is classified as a write, so it goes through the log and has a write's limits even without STORE. SORT_RO is a
read.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Annotated, ClassVar, Final

from msgspec import Meta, Struct

from raftkv.kv.algorithms.floats import parse_score
from raftkv.kv.algorithms.sorting import sorted_in_runs
from raftkv.kv.arguments import INT64_MAX, INT64_MIN, SYNTAX_ERROR, integer
from raftkv.kv.command import MAX_KEY_BYTES, MAX_REPLY_BYTES, Command, Read, Trait, Write
from raftkv.kv.commands.declaration import Family
from raftkv.kv.key_access import READ, WRITE, KeyQuery, Keys
from raftkv.kv.key_events import EventClass, Events, Outcome
from raftkv.kv.replies import Reply, fail
from raftkv.kv.rows.encoding import HASH, LIST, SET, SORTED_SET, STRING
from raftkv.kv.state.keyspace import ELEMENTS_PER_COMMAND, Changes, Keyspace
from raftkv.kv.state.keyspace_values import WRONG_TYPE
from raftkv.kv.types.collection import Collection, decode_collection
from raftkv.kv.types.hash_set import members, value_of
from raftkv.kv.types.hash_ttl import is_expired
from raftkv.kv.types.list import between, push
from raftkv.kv.types.zset import elements_of

FAMILY: Final = Family("generic")


_ITSELF: Final = b"#"
_SPACES: Final = b" \t\n\v\f\r"
_ITEM_BYTES: Final = 8

_Integer = Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX)]


class Order(Struct, frozen=True, array_like=True, gc=False):
    """The options of SORT. `by` is a pattern or None, `gets` are patterns, and a negative `count` means all."""

    by: bytes | None = None
    offset: _Integer = 0
    count: _Integer = -1
    gets: tuple[bytes, ...] = ()
    descending: bool = False
    alphabetic: bool = False

    @property
    def sorts(self) -> bool:
        """Whether the elements are sorted at all."""
        return self.by is None or b"*" in self.by

    def within(self, total: int) -> tuple[int, int]:
        """Return the half-open range that LIMIT selects from `total` elements."""
        start = min(max(self.offset, 0), total)
        return start, total if self.count < 0 else min(start + self.count, total)


class SortedElements(Read, frozen=True, array_like=True, gc=False, tag=194):
    """SORT_RO."""

    key: bytes
    order: Order

    def read(self, keys: Keyspace) -> Reply:
        return list(_bounded(keys, _results(keys, self.key, self.order, stored=False)))


class Sort(Write, frozen=True, array_like=True, gc=False, tag=195):
    """SORT. Stores the result as a list at `to`, or replies with it if `to` is None."""

    logged_as: ClassVar[str] = "SORT"
    slow: ClassVar[bool] = True
    replaces = True

    key: bytes
    order: Order
    to: bytes | None = None

    def apply(self, changes: Changes) -> Reply:
        found = _results(changes, self.key, self.order, stored=self.to is not None)
        if self.to is None:
            reply: list[Reply] = list(_bounded(changes, found))
            changes.budget.answer(sum(len(item) for item in reply if isinstance(item, bytes)))
            return reply
        values = list(_visited(changes, found))
        before = changes.metadata(self.to)
        if before is not None:
            changes.delete(self.to, before)
        if values:
            made = changes.open(self.to, LIST)
            push(changes, made, values, left=False)
            changes.save(made)
        return len(values)

    @property
    def grows(self) -> bool:  # type: ignore[override]
        return self.to is not None

    def events(self, outcome: Outcome) -> Events:
        return outcome.stored(EventClass.LIST, "sortstore")


def _bounded(keys: Keyspace, found: Iterable[bytes | None]) -> Iterator[bytes | None]:
    size = 0
    for item in found:
        size += _ITEM_BYTES + (0 if item is None else len(item))
        if size > keys.limits.reply_bytes:
            fail(f"SORT found more than {keys.limits.reply_bytes} bytes; use LIMIT")
        yield item


def _visited(changes: Changes, found: Iterable[bytes | None]) -> Iterator[bytes]:
    """Yield the items to store, charging a visit for writing each."""
    for item in found:
        value = item or b""
        changes.visit(len(value))
        yield value


def _results(keys: Keyspace, key: bytes, order: Order, *, stored: bool) -> Iterator[bytes | None]:
    """Iterate over the items of the result."""
    value = keys.value(key)
    if value is None:
        return iter(())
    if value.type not in (LIST, SET, SORTED_SET):
        fail(WRONG_TYPE, "WRONGTYPE")
    collection = decode_collection(key, value)
    # Redis sorts here too, because its sets have no defined order
    if not order.sorts and stored and collection.kind == SET:
        order = Order(None, order.offset, order.count, order.gets, order.descending, alphabetic=True)
    elements = _sorted(keys, collection, order) if order.sorts else _unsorted(keys, collection, order)
    if not order.gets:
        return iter(elements)
    patterns = [*map(_Pattern, order.gets)]
    return (pattern.look_up(keys, element) for element in elements for pattern in patterns)


def _unsorted(keys: Keyspace, collection: Collection, order: Order) -> list[bytes]:
    start, stop = order.within(collection.count)
    if collection.kind == LIST:
        if order.descending:
            start, stop = collection.count - stop, collection.count - start
        return list(between(keys, collection, start, stop, backwards=order.descending))
    return list(islice(_elements(keys, collection, backwards=order.descending), start, stop))


def _elements(keys: Keyspace, collection: Collection, *, backwards: bool = False) -> Iterator[bytes]:
    if collection.kind == LIST:
        return between(keys, collection, 0, collection.count)
    if collection.kind == SET:
        return members(keys, collection)
    return (member for member, _ in elements_of(keys, collection, backwards=backwards))


def _sorted(keys: Keyspace, collection: Collection, order: Order) -> list[bytes]:
    by = None if order.by is None else _Pattern(order.by)
    keys.expect(collection.count)
    weighed: list[tuple[object, bytes]] = []
    for element in _elements(keys, collection):
        weight = element if by is None else by.look_up(keys, element)
        weighed.append((_alpha_key(weight) if order.alphabetic else (_number(weight), element), element))
    weighed = sorted_in_runs(weighed, key=lambda pair: pair[0], reverse=order.descending)
    start, stop = order.within(len(weighed))
    return [element for _, element in weighed[start:stop]]


def _alpha_key(weight: bytes | None) -> tuple[bool, bytes]:
    """Return the sort key for ALPHA. Elements without a weight come first."""
    return weight is not None, weight or b""


def _number(weight: bytes | None) -> float:
    """Parse a weight like C's strtod. A missing weight is 0."""
    text = b"" if weight is None else weight.partition(b"\0")[0]
    number = parse_score(text.lstrip(_SPACES)) if text else 0.0
    return fail("One or more scores can't be converted into double") if number is None else number


class _Pattern:
    """A BY or GET pattern, parsed once: it may be megabytes long, and is used for every element."""

    def __init__(self, pattern: bytes) -> None:
        self._is_element = pattern == _ITSELF
        self._prefix, star, rest = pattern.partition(b"*")
        self._names_key = bool(star)
        suffix, _, self._field = rest.partition(b"->")
        self._suffix = suffix if self._field else rest

    def look_up(self, keys: Keyspace, element: bytes) -> bytes | None:
        """Substitute `element` into the pattern, and return the string at that key, or the hash field
        named after `->`."""
        if not self._names_key:
            keys.work(1)
            return element if self._is_element else None
        found = self._find(keys, element)
        keys.visit(0 if found is None else len(found))
        return found

    def _find(self, keys: Keyspace, element: bytes) -> bytes | None:
        if len(self._prefix) + len(element) + len(self._suffix) > keys.limits.name_bytes:
            return None
        value = keys.value(self._prefix + element + self._suffix)
        field = self._field
        if value is None or value.type != (HASH if field else STRING) or len(field) > keys.limits.name_bytes:
            return None
        if not field:
            return value.data
        collection = decode_collection(b"", value)
        return None if is_expired(keys, collection, field) else value_of(keys, collection, field, counted=False)


def _parse(args: Sequence[bytes], *, may_store: bool) -> tuple[Order, bytes | None]:
    by: bytes | None = None
    to: bytes | None = None
    offset, count = 0, -1
    gets: list[bytes] = []
    descending = alphabetic = False
    rest = list(args[:1:-1])  # reversed, so that pop() returns the next argument
    while rest:
        option = rest.pop().upper()
        if option in (b"ASC", b"DESC"):
            descending = option == b"DESC"
        elif option == b"ALPHA":
            alphabetic = True
        elif option == b"LIMIT" and len(rest) >= 2:
            offset, count = integer(rest.pop()), integer(rest.pop())
        elif option == b"STORE" and rest and may_store:
            to = rest.pop()
        elif option == b"BY" and rest:
            pattern = rest.pop()
            if by is None or b"*" in by:  # in Redis a later BY cannot turn sorting back on
                by = pattern
        elif option == b"GET" and rest:
            gets.append(rest.pop())
        else:
            fail(SYNTAX_ERROR)
    if to is not None and len(to) > MAX_KEY_BYTES:
        fail(f"key is longer than {MAX_KEY_BYTES} bytes")
    return Order(by, offset, count, tuple(gets), descending, alphabetic), to


_OPTION_LENGTHS: Final = {b"LIMIT": 3, b"BY": 2, b"GET": 2, b"STORE": 2}


def _unchecked_options(request: Sequence[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield each option that is followed by an argument, with that argument."""
    position = 2
    while position + 1 < len(request):
        option = request[position].upper()
        yield option, request[position + 1]
        position += _OPTION_LENGTHS.get(option, 1)


def pattern_option(request: Sequence[bytes]) -> str | None:
    """Return BY or GET if a SORT request uses that option to read other keys."""
    for option, value in _unchecked_options(request):
        if option == b"GET" or (option == b"BY" and b"*" in value):
            return option.decode()
    return None


def _keys_of_sort(query: KeyQuery) -> list[Keys]:
    stored = [Keys(value, WRITE) for option, value in _unchecked_options(query.request) if option == b"STORE"]
    return [Keys(query.request[1], READ), *stored[-1:]]


def _parse_sort(args: Sequence[bytes]) -> Command:
    order, to = _parse(args, may_store=True)
    return Sort(args[1], order, to)


_BYTES: Final = "ALPHA compares bytes, regardless of the locale"
_SUMMARY: Final = "Sort the elements of a list, a set or a sorted set"

FAMILY.declare(
    "sort",
    -2,
    "write denyoom movablekeys",
    _parse_sort,
    _SUMMARY,
    since="1.0.0",
    key_flags="RO access, OW update",
    unlocated_keys=("RO access", "OW update"),
    find_keys=_keys_of_sort,
    categories="set sortedset list dangerous",
    traits=Trait.RETURNS_VALUES,
    differs=f"{_BYTES}. Visits, looks up and stores at most {ELEMENTS_PER_COMMAND:,} elements in total, even "
    "without STORE; SORT_RO has no such limit.",
)


def _parse_sort_ro(args: Sequence[bytes]) -> Command:
    order, _ = _parse(args, may_store=False)
    return SortedElements(args[1], order)


_ALL: Final = f"returns at most {MAX_REPLY_BYTES >> 20} MiB"

FAMILY.declare(
    "sort_ro",
    -2,
    "readonly movablekeys",
    _parse_sort_ro,
    f"{_SUMMARY} (read-only)",
    since="7.0.0",
    unlocated_keys=("RO access",),
    categories="set sortedset list dangerous",
    differs=f"{_BYTES}; {_ALL}",
)
