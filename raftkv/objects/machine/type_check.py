"""Compares a state with its restored copy, type by type.

A Decimal and its string have the same stored form and the same digest, so only the annotation at their place decides
which is restored. Contents are left to the digests, because ``==`` fails for NaN and for records with ``eq=False``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, time
from itertools import chain, compress
from typing import Any

from raftkv.objects.machine.digests import ordered
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.time_zones import has_rules
from raftkv.objects.values.value_parts import SCALARS

_Column = tuple[str, list[Any], list[Any]]
"""A path, all values at that path, and their copies. One step handles a column, so that most loops run in C."""


def changed_type(
    fields: Mapping[str, object], restored: Mapping[str, object], *, unless_equal: bool = False
) -> str | None:
    """Describe a part of `fields` that has another type in `restored`. An int may become an equal float.

    With `unless_equal`, any part may become an equal value, as a member of a StrEnum becomes its string.
    """
    columns: list[_Column] = [(name, [value], [restored[name]]) for name, value in fields.items()]
    while columns:
        path, values, copies = columns.pop()
        if change := _change(values, copies, unless_equal):
            return f"the field {path} {change}"
        for kind in dict.fromkeys(map(type, values)):
            if kind not in SCALARS:
                chosen = [type(value) is kind for value in values]
                columns += _parts(path, list(compress(values, chosen)), list(compress(copies, chosen)))
    return None


def _change(values: list[Any], copies: list[Any], unless_equal: bool) -> str | None:
    if len(values) != len(copies):
        return "would be restored with other contents"
    kinds = list(map(type, values))
    if kinds == list(map(type, copies)) and {datetime, time}.isdisjoint(kinds):
        return None
    for value, copy in zip(values, copies, strict=True):
        if type(value) is type(copy) and not isinstance(value, datetime | time):
            continue
        may_convert = unless_equal or (type(value) is int and type(copy) is float)
        if may_convert and value == copy:
            continue
        if type(value) is not type(copy):
            return f"has a value of type {type(value).__name__}, which would be restored as {type(copy).__name__}"
        if _zone(value) != _zone(copy):
            return f"has {value!r}, which would be restored as {copy!r}"
    return None


def _zone(value: datetime | time) -> object:
    return value.utcoffset(), has_rules(value)


def _parts(path: str, values: list[Any], copies: list[Any]) -> Iterator[_Column]:
    """Yield the columns of the parts of `values`, which all have one type."""
    first = values[0]
    if (names := field_names(first)) is not None:
        for name in names:
            yield f"{path}.{name}", _attributes(values, name), _attributes(copies, name)
    elif isinstance(first, dict):
        if _joined(values) != _joined(copies):  # a constructor may have reordered them
            values, copies = list(map(_by_key, values)), list(map(_by_key, copies))
        yield f"{path}[]", _joined(map(dict.values, values)), _joined(map(dict.values, copies))
        yield f"{path}[key]", _joined(values), _joined(copies)
    elif isinstance(first, list | tuple):
        yield f"{path}[]", _joined(values), _joined(copies)
    elif isinstance(first, set | frozenset):
        yield f"{path}[]", _joined(map(ordered, values)), _joined(map(ordered, copies))


def _attributes(records: list[Any], name: str) -> list[Any]:
    return [getattr(record, name, None) for record in records]


def _joined(collections: Iterable[Iterable[Any]]) -> list[Any]:
    return list(chain.from_iterable(collections))


def _by_key(items: dict[Any, Any]) -> dict[Any, Any]:
    return {key: items[key] for key in ordered(items)}
