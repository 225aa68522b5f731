"""Keeps the stored fields that a program's classes do not know, when the program writes a value back.

A field is unknown if the stored JSON has it and the JSON of the decoded value does not. Each record of a new value takes
the unknown fields of the stored record that it continues, which is the first of these:

1. The record that the same Python object was decoded from, wherever the object is now.
2. The record under the same field or key in the value that is replaced.
3. In a list whose copied records are all unchanged, the equal record.
4. If one element of a list is all that changed, the record at that index.

If a record with unknown fields disappears while a new one of its class appears, it may have been removed or copied. The
write is then refused.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import msgspec

from raftkv.errors import InvalidRequest
from raftkv.objects.values.origins import Origins
from raftkv.objects.values.value_parts import DICTS, UNKNOWN, children, has_positions, is_container, parse, text

_COLLECTIONS: Final = (list, tuple, set, frozenset)

origins: Final = Origins()
"""The `Part` of each object in a value that was read with unknown fields."""
complete: Final = Origins()
"""The place and the JSON of a value that was read without any, for each object in it. It takes none from another place."""


@dataclass(slots=True)
class Write:
    """One write of a value.

    Attributes:
        place: Where it is stored.
        carried: Set to an unknown field that passed to another object than the one that was read.
    """

    place: object
    carried: object = None


class Part:
    """An object or array within a stored value.

    Attributes:
        stored: Its JSON as it is stored.
        known: Its JSON as this program's class writes it.
        unknown: What only `stored` has: fields by name, or the last elements of an array by index.
        incomplete: Whether this part or one within it has anything unknown or converted.
        converted: The fields that the class reads as other JSON than is stored, such as a list that it takes for a set.
    """

    def __init__(self, value: object, known: Any, stored: Any, found: list[tuple[object, Part]]) -> None:
        self.kind = type(value)
        if isinstance(value, set | frozenset) and any(map(is_container, known)):
            stored = _in_order_of(known, stored)
        self.known, self.stored = known, stored
        there = stored if isinstance(stored, dict) else dict(enumerate(stored))
        self.parts: dict[Any, Part] = {}
        if value is not UNKNOWN:
            found.append((value, self))
        keys = set()
        for key, child in children(list(value) if isinstance(value, set | frozenset) else value, known):
            keys.add(key)
            if is_container(known[key]) and type(there.get(key)) is type(known[key]):
                self.parts[key] = Part(child, known[key], there[key], found)
        self.unknown = {key: node for key, node in there.items() if key not in keys}
        if self.kind in _COLLECTIONS and not self.parts:
            self.unknown = {}  # duplicates in a set
        leaves = [key for key in keys & there.keys() if self._is_leaf(key)] if isinstance(known, dict) else []
        self.converted = [key for key in leaves if text(known[key]) != text(there[key])]
        self.incomplete: bool = (
            bool(self.unknown)
            or not all(self.reads_as_before(key, there[key]) for key in self.converted)
            or any(part.incomplete for part in self.parts.values())
        )

    def _is_leaf(self, key: str) -> bool:
        part = self.parts.get(key)
        return part is None or (part.kind in _COLLECTIONS and not part.parts)

    def reads_as_before(self, key: str, node: Any) -> bool:
        """Return whether `node` is the known JSON of the field `key`, apart from the order of a set."""
        if key in self.parts and self.parts[key].kind in (set, frozenset) and isinstance(node, list):
            return sorted(map(text, node)) == sorted(map(text, self.known[key]))
        return text(node) == text(self.known[key])

    @cached_property
    def stored_text(self) -> bytes:
        """See `text`."""
        return text(self.stored)

    def walk(self) -> Iterator[Part]:
        """Yield this part and all within it."""
        yield self
        for part in self.parts.values():
            yield from part.walk()


def _in_order_of(known: list[Any], stored: list[Any]) -> list[Any]:
    """Reorder the stored members of a set as `known` has them. Members that the class takes for duplicates come last."""
    left = list(stored)
    ordered = [left.pop(next((i for i, one in enumerate(left) if _agree(member, one)), 0)) for member in known if left]
    return ordered + left


def _agree(known: Any, stored: Any) -> bool:
    if isinstance(known, dict) and isinstance(stored, dict):
        return all(_agree(known[key], stored[key]) for key in known if key in stored)
    if isinstance(known, list) and isinstance(stored, list):
        return all(map(_agree, known, stored, strict=False))
    return bool(known == stored)


def compare(value: object, known: bytes, stored: bytes, *, remember: bool) -> Part | None:
    """Compare `stored` with `known`, the JSON of its decoded `value`. Return None unless both are containers.

    With `remember`, the objects in `value` keep their unknown fields wherever they are written.
    """
    ours, theirs = parse(known), parse(stored)
    if not is_container(ours) or type(ours) is not type(theirs):
        return None
    found: list[tuple[object, Part]] = []
    whole = Part(value, ours, theirs, found)
    if remember and whole.incomplete:
        origins.add(found, len(stored))
    return whole


def keep(
    value: object, encoded: bytes, replaced: Part | None, means_the_same: Callable[[bytes], bool], write: Write
) -> bytes:
    """Return `encoded`, the JSON of `value`, with the unknown fields of its records.

    Args:
        value: The new value.
        encoded: Its JSON.
        replaced: The stored value that it replaces, if any.
        means_the_same: Whether some JSON decodes to `value`.
        write: The circumstances of the write.

    Raises:
        InvalidRequest: It is unclear which record some unknown fields belong to.
    """
    if replaced is None and not origins.has_any_of(value):
        return encoded
    node = parse(encoded)
    if not is_container(node):
        return encoded
    if replaced is not None and replaced.incomplete:
        complete.add_deferred()
    additions = _Merge(value, node, replaced, write).additions
    if not additions:
        return encoded
    undo = [_add(*addition) for addition in additions]
    if not means_the_same(msgspec.json.encode(node)):
        # The class does read some of them, under an alias or in a validator. Those would hide the new value.
        for step in reversed(undo):
            step()
        for addition in additions:
            step = _add(*addition)
            if not means_the_same(msgspec.json.encode(node)):
                step()
    return msgspec.json.encode(node)


def _add(node: Any, key: Any, part: Any) -> Callable[[], object]:
    """Put `part` into `node`, at the end of an array if `key` is None. Return a function that undoes it."""
    if key is None:
        node.append(part)
        return lambda: node.pop()
    if isinstance(node, dict) and key not in node:
        node[key] = part
        return lambda: node.pop(key)
    before, node[key] = node[key], part
    return lambda: node.__setitem__(key, before)


class _Merge:
    """Finds the stored record that each record of `value` continues. `additions` are the arguments for `_add`."""

    def __init__(self, value: object, node: Any, replaced: Part | None, write: Write) -> None:
        self._write = write
        self.additions: list[tuple[Any, Any, Any]] = []
        self._same: dict[int, Part] = {}
        """The stored part for each node whose Python object was decoded from it, by the id of the node."""
        self._foreign: set[int] = set()
        """The ids of the nodes whose Python object was read at another place, without unknown fields."""
        self._taken: set[Part] = set()
        self._gone: list[Part] = []
        self._new: dict[object, set[type]] = defaultdict(set)
        """The classes of the records that continue nothing, by each of their fields."""
        elsewhere: list[tuple[Any, Part]] = []
        self._identify(value, node, replaced, elsewhere)
        if elsewhere:
            self._identify_moved(elsewhere, replaced)
        self._extended = replaced if self._has_only_gained_fields(value, replaced) else None
        self._merge(value, node, replaced)
        for part in (part for gone in self._gone for part in gone.walk()):
            fields = _fields_of(part.known) if part.unknown and part not in self._taken else ()
            if any(_related(kind, part.kind) for field in fields for kind in self._new[field]):
                raise InvalidRequest(
                    f"a stored record has the field {next(iter(part.unknown))!r}, which this program's class lacks, and it "
                    "is unclear which record of the new value should keep it; change or move records without copying "
                    'them, or replace one element of a list in each write, or pass unknown_fields="drop" to erase '
                    "such fields"
                )

    def _has_only_gained_fields(self, value: object, replaced: Part | None) -> bool:
        """Return whether `value` was read here, and `replaced` is still that record, apart from unknown fields."""
        place, stored = complete.of(value) or (None, b"")
        return replaced is not None and place == self._write.place and text(parse(stored)) == text(replaced.known)

    def _identify(self, value: object, node: Any, old: Part | None, elsewhere: list[tuple[Any, Part]]) -> None:
        origin = origins.of(value)
        if origin is not None and type(origin.known) is type(node):
            self._taken.add(origin)
            if old is not None and old.stored_text == origin.stored_text:
                self._same[id(node)] = old
                self._taken.add(old)
            else:
                elsewhere.append((node, origin))
                old = None
        elif (read := complete.of(value)) is not None and read[0] != self._write.place:
            self._foreign.add(id(node))
        for key, child in _children(value, node, old):
            if is_container(node[key]):
                self._identify(child, node[key], None if old is None else old.parts.get(key), elsewhere)

    def _identify_moved(self, moved: list[tuple[Any, Part]], replaced: Part | None) -> None:
        free = defaultdict(list)
        for part in reversed([] if replaced is None else list(replaced.walk())):
            if part not in self._taken:
                free[part.stored_text].append(part)
        for node, origin in moved:
            equal = free[origin.stored_text]
            self._same[id(node)] = part = equal.pop() if equal else origin
            self._taken.add(part)

    def _merge(self, value: object, node: Any, old: Part | None) -> None:
        if id(node) in self._same:
            old = self._same[id(node)]
        elif old is not None and (
            old in self._taken
            or id(node) in self._foreign
            or type(node) is not type(old.known)
            or not _related(type(value), old.kind)
        ):
            self._gone.append(old)
            old = None
        inner = {key: child for key, child in _children(value, node, old) if is_container(node[key])}
        before: dict[Any, Part] = {}
        if old is None:
            for field in () if id(node) in self._foreign else _fields_of(node):
                self._new[field].add(type(value))
        else:
            if old.unknown and id(node) not in self._same and old is not self._extended:
                self._write.carried = next(iter(old.unknown))
            self._taken.add(old)
            keyed = isinstance(node, dict) or has_positions(value)
            before = self._by_key(node, old) if keyed else self._by_content(node, old)
            self._gone += old.parts.values()
            self._keep_own(node, old, keyed)
        for key, child in inner.items():
            self._merge(child, node[key], before.get(key))

    def _keep_own(self, node: Any, old: Part, keyed: bool) -> None:
        if isinstance(node, list):
            if not keyed or len(node) == len(old.known):
                self.additions += [(node, None, part) for part in old.unknown.values()]
            return
        self.additions += [(node, key, part) for key, part in old.unknown.items() if key not in node]
        untouched = [key for key in old.converted if key in node and old.reads_as_before(key, node[key])]
        self.additions += [(node, key, old.stored[key]) for key in untouched]

    def _by_key(self, node: Any, old: Part) -> dict[Any, Part]:
        """Pair the parts of a record or mapping by key, unless copies of them may have been exchanged."""
        keys = node if isinstance(node, dict) else range(len(node))
        changed = [
            key
            for key, part in old.parts.items()
            if key in keys and id(node[key]) not in self._same and text(node[key]) != text(part.known)
        ]
        exchanged = sorted(text(node[key]) for key in changed) == sorted(text(old.parts[key].known) for key in changed)
        return {key: part for key, part in old.parts.items() if not (exchanged and key in changed)}

    def _by_content(self, node: list[Any], old: Part) -> dict[Any, Part]:
        """Pair the copies in a list with the stored elements, or none: a changed copy may equal another record."""
        new = {index: text(one) for index, one in enumerate(node) if is_container(one) and id(one) not in self._same}
        left = {index: part for index, part in old.parts.items() if part not in self._taken}
        changed = sum(new.get(index) != text(part.known) for index, part in left.items())
        if not changed:
            return left
        if changed == 1 and new.keys() == left.keys():
            return left
        equal = {text(part.known): part for part in left.values()}
        if len(equal) == len(left) and sorted(equal) == sorted(new.values()):
            return {index: equal[content] for index, content in new.items()}
        return {}


def _children(value: Any, node: Any, old: Part | None) -> Iterator[tuple[Any, object]]:
    """Like `children`. The JSON of a set has an order of its own, so its members are found by their contents."""
    is_set = isinstance(value, set | frozenset) or (old is not None and old.kind in (set, frozenset))
    if is_set and isinstance(value, _COLLECTIONS):
        read = {text(origin.known): member for member in value if (origin := origins.of(member))}
        value = [read.get(text(one), UNKNOWN) for one in node]
    return children(value, node)


def _related(new: type, old: type) -> bool:
    """Return whether a record of class `new` can be a changed one of class `old`. Another member of a union cannot."""
    plain = (*DICTS, object, *_COLLECTIONS)
    return issubclass(new, old) or new in plain or old in plain


def _fields_of(node: Any) -> list[object]:
    return list(node) if node and isinstance(node, dict) else [len(node)]
