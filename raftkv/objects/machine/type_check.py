"""Compares a state with its restored copy, type by type.

A Decimal and its string have the same stored form and the same digest, so only the annotation at their place decides
which is restored. Contents are left to the digests, because ``==`` fails for NaN and for records with ``eq=False``.
"""

from collections.abc import Iterable, Iterator, Mapping
from datetime import time
from itertools import chain, compress
from operator import methodcaller
from typing import Any, Final

from msgspec import inspect

from raftkv.objects.machine.digests import ordered
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.time_zones import has_rules
from raftkv.objects.values.value_parts import DICTS, SCALARS
from raftkv.support.dates import datetime

_Path = tuple[str, ...]
"""Each step is ``.name`` for a field, ``[]`` for the elements or values of a collection, or ``[key]`` for its keys."""
_Column = tuple[_Path, list[Any], list[Any]]
"""A path, all values at that path, and their copies. One step handles a column, so that most loops run in C."""
_values_of: Final = methodcaller("values")  # `dict.values` would ignore the order of an OrderedDict


def changed_type(fields: Mapping[str, object], restored: Mapping[str, object], *, declared: object = Any) -> str | None:
    """Describe a part of `fields` that has another type in `restored`. An int may become an equal float.

    Where the record type `declared` gives a part a type, it may also become an equal value of that type, as a member of
    a StrEnum does in a `str` field. A tuple then counts as equal to the list of its elements.
    """
    root = inspect.type_info(declared)
    columns: list[_Column] = [((f".{name}",), [value], [restored[name]]) for name, value in fields.items()]
    while columns:
        path, values, copies = columns.pop()
        if change := _change(values, copies, _is_typed(root, path)):
            return f"the field {''.join(path).removeprefix('.')} {change}"
        for kind in dict.fromkeys(map(type, values)):
            if kind not in SCALARS:
                chosen = [type(value) is kind for value in values]
                parts = _parts(list(compress(values, chosen)), list(compress(copies, chosen)))
                columns += [((*path, step), inner, inner_copies) for step, inner, inner_copies in parts]
    return None


def _is_typed(root: inspect.Type, path: _Path) -> bool:
    """Return whether `root` declares a type for every value at `path`."""
    kinds = [root]
    for step in path:
        inner = [part for kind in kinds for part in types_at(kind, step)]
        kinds = list({id(kind): kind for part in inner for kind in alternatives(part)}.values())
        if not kinds or any(isinstance(kind, inspect.AnyType | inspect.CustomType) for kind in kinds):
            return False
    return True


def types_at(kind: inspect.Type, step: str) -> Iterable[inspect.Type]:
    """Return the types that `kind` declares one `step` further in."""
    match kind, step:
        case inspect.DictType(key_type=part) | inspect.FrozenDictType(key_type=part), "[key]":
            return [part]
        case inspect.TypedDictType(), "[key]":
            return [inspect.StrType()]
        case inspect.DictType(value_type=part) | inspect.FrozenDictType(value_type=part), "[]":
            return [part]
        case inspect.CollectionType(item_type=part), "[]":
            return [part]
        case inspect.TupleType(item_types=parts), "[]":
            return parts
        case inspect.TypedDictType(fields=fields) | inspect.NamedTupleType(fields=fields), "[]":
            return [field.type for field in fields]
    return [field.type for field in getattr(kind, "fields", ()) if step == f".{field.name}"]


def alternatives(kind: inspect.Type) -> list[inspect.Type]:
    """Return the members of a union, or else `kind` itself, without metadata."""
    if isinstance(kind, inspect.Metadata):
        return alternatives(kind.type)
    return _joined(map(alternatives, kind.types)) if isinstance(kind, inspect.UnionType) else [kind]


def _change(values: list[Any], copies: list[Any], is_typed: bool) -> str | None:
    if len(values) != len(copies):
        return "would be restored with other contents"
    kinds = list(map(type, values))
    if kinds == list(map(type, copies)) and {datetime, time}.isdisjoint(kinds):
        return None
    for value, copy in zip(values, copies, strict=True):
        if type(value) is type(copy) and not isinstance(value, datetime | time):
            continue
        if is_typed and isinstance(value, list | tuple) and isinstance(copy, list | tuple):
            continue
        may_convert = is_typed or (type(value) is int and type(copy) is float)
        if may_convert and value == copy:
            continue
        if type(value) is not type(copy):
            return f"has a value of type {type(value).__name__}, which would be restored as {type(copy).__name__}"
        if zone_of(value) != zone_of(copy):
            return f"has {value!r}, which would be restored as {copy!r}"
    return None


def zone_of(value: datetime | time) -> object:
    """Return what a copy of `value` must keep of its time zone."""
    return value.utcoffset(), has_rules(value)


def _parts(values: list[Any], copies: list[Any]) -> Iterator[tuple[str, list[Any], list[Any]]]:
    """Yield each step into `values`, which all have one type, with the parts there and their copies."""
    first = values[0]
    if (names := field_names(first)) is not None:
        for name in names:
            yield f".{name}", _attributes(values, name), _attributes(copies, name)
    elif isinstance(first, DICTS):
        if _joined(values) != _joined(copies):  # a constructor may have reordered them
            values, copies = list(map(_by_key, values)), list(map(_by_key, copies))
        yield "[]", _joined(map(_values_of, values)), _joined(map(_values_of, copies))
        yield "[key]", _joined(values), _joined(copies)
    elif isinstance(first, list | tuple):
        yield "[]", _joined(values), _joined(copies)
    elif isinstance(first, set | frozenset):
        yield "[]", _joined(map(ordered, values)), _joined(map(ordered, copies))


def _attributes(records: list[Any], name: str) -> list[Any]:
    return [getattr(record, name, None) for record in records]


def _joined(collections: Iterable[Iterable[Any]]) -> list[Any]:
    return list(chain.from_iterable(collections))


def _by_key(items: dict[Any, Any]) -> dict[Any, Any]:
    return {key: items[key] for key in ordered(items)}
