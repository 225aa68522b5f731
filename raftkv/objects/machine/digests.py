"""Digests by which processes compare states and results, even if their classes differ in unused fields.

A digest has one hash for each field path, such as ``accounts.balance``, over all values at that path. The lowest bit of
a hash says that all of them are the field's default. A class that lacks such a field has lost nothing.

Digests do not depend on the order of sets, dicts or fields, on the names of classes, or on whether a whole number is an
int or a float. They are part of the stored format.
"""

import dataclasses
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from functools import cache
from hashlib import blake2b
from itertools import chain
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import UNSET

from raftkv.objects.machine.records import Digest
from raftkv.objects.machine.state_diff import comparable

_HASH_BYTES: Final = 6
_NO_DEFAULT: Final = object()
_UNSET: Final = msgspec.msgpack.Ext(0, b"")
_encode: Final = msgspec.msgpack.encode


class _Column(NamedTuple):
    """Values at one path. `outer` has the paths of the classes that contain them, which ends recursive paths."""

    path: str
    values: list[Any]
    unused: bool
    outer: Mapping[type, str]


def digest_of(fields: Mapping[str, object], defaults: Mapping[str, object]) -> Digest:
    """Return the digest of `fields`, which msgspec must be able to encode. `defaults` has their defaults, if any."""
    hashes: dict[str, Any] = defaultdict(lambda: blake2b(digest_size=_HASH_BYTES))
    used: set[str] = set()
    # One step handles all values at a path, so that the loops over them run in C.
    columns = [
        _Column(name, [value], _all_equal([value], defaults.get(name, _NO_DEFAULT)), {})
        for name, value in fields.items()
    ]
    while columns:
        column = columns.pop()
        hashes[column.path].update(_encode(_split(column, columns)))
        if not column.unused:
            used.add(column.path)
    return {path: int.from_bytes(hashed.digest()) << 1 | (path not in used) for path, hashed in hashes.items()}


def result_digest(result: object) -> Digest:
    """Return the digest of a command's result. A list of scalars counts in any order, as it may come from a set."""
    if isinstance(result, list) and not any(map(_group_of, set(map(type, result)))):
        result = ordered(result)
    return {} if result is None else digest_of({"result": result}, {})


def difference(one: Digest, other: Digest) -> str | None:
    """Return a path at which two digests differ, or None."""
    for path in sorted(one.keys() | other.keys()):
        if path in one and path in other:
            if one[path] >> 1 != other[path] >> 1:
                return path
        elif not one.get(path, other.get(path, 0)) & 1:
            return path
    return None


def unmatched_paths(one: Digest, other: Digest) -> set[str]:
    """Return the paths of `one` that have other values in `other`. A path that was only renamed does not count."""
    renamed = {other[path] >> 1 for path in other.keys() - one.keys()}
    changed = {path for path in one.keys() & other.keys() if one[path] >> 1 != other[path] >> 1}
    missing = {path for path in one.keys() - other.keys() if not one[path] & 1}
    return {path for path in changed | missing if one[path] >> 1 not in renamed}


def _split(column: _Column, columns: list[_Column]) -> object:
    """Return what describes the values themselves, and add their contents to `columns`."""
    values = column.values
    kinds = set(map(type, values))
    groups = set(map(_group_of, kinds))
    if len(groups) > 1:
        members: dict[object, list[Any]] = defaultdict(list)
        for value in values:
            members[_group_of(type(value))].append(value)  # type: ignore[arg-type]
        numbers = {group: number for number, group in enumerate(members)}
        columns += [column._replace(values=part) for part in members.values()]
        return ["mixed", [numbers[_group_of(type(value))] for value in values]]  # type: ignore[arg-type]
    group = groups.pop() if groups else None
    if group is None:
        return list(map(_scalar, values)) if float in kinds or type(UNSET) in kinds else values
    if group is dict:
        keys = [ordered(value) for value in values]
        parts = [
            list(chain.from_iterable(keys)),
            list(chain.from_iterable(map(value.get, own) for value, own in zip(values, keys, strict=True))),
        ]
    elif group in (list, set):
        parts = [list(chain.from_iterable(values if group is list else map(ordered, values)))]
    else:
        return _split_records(group, column, columns)
    columns += [column._replace(values=part) for part in parts if part]
    return ["dict" if group is dict else "array", list(map(len, values))]


def _split_records(kind: type, column: _Column, columns: list[_Column]) -> object:
    tag = kind.__struct_config__.tag if issubclass(kind, msgspec.Struct) else None
    path = column.outer.get(kind) or (column.path if tag is None else f"{column.path}({tag})")
    for stored_name, name, default in _fields_of(kind) or ():
        values = [getattr(record, name, UNSET) for record in column.values]
        unused = column.unused or _all_equal(values, default)
        columns.append(_Column(f"{path}.{stored_name}", values, unused, {**column.outer, kind: path}))
    return ["record", tag, len(column.values)]


def _all_equal(values: list[Any], default: object) -> bool:
    return default is not _NO_DEFAULT and values.count(default) == len(values)


def _scalar(value: object) -> object:
    if type(value) is float:
        return int(value) if value.is_integer() and abs(value) < 2**63 else value if value == value else "nan"
    return _UNSET if value is UNSET else value


def ordered(members: Collection[Any]) -> list[Any]:
    """Return the members of a set, or the keys of a dict, in an order that is the same in every process."""
    kinds = set(map(type, members))
    if kinds <= {str} or kinds <= {int}:
        return sorted(members)
    return sorted(members, key=_sort_key)


def _sort_key(member: Any) -> tuple[int, Any]:
    """Order an enum member like its value, and a float like an equal int, so that either may replace the other."""
    plain = getattr(member, "_value_", member)
    if isinstance(plain, int | float) and plain == plain:
        return 0, plain
    return (1, plain) if isinstance(plain, str) else (2, comparable(plain))


@cache
def _group_of(kind: type) -> type | None:
    """Return `kind` if it is a record, the built-in container that it is stored as, or None for a scalar."""
    if _fields_of(kind) is not None:
        return kind
    for group, bases in ((dict, dict), (list, list | tuple), (set, set | frozenset)):
        if issubclass(kind, bases):
            return group
    return None


@cache
def _fields_of(kind: Any) -> list[tuple[str, str, object]] | None:
    """Return (stored name, attribute, default) for each field of a record class, or None for any other class."""
    fields: Iterable[tuple[str, str, object]]
    if issubclass(kind, msgspec.Struct):
        names, defaults = kind.__struct_fields__, kind.__struct_defaults__
        padded = [_NO_DEFAULT] * (len(names) - len(defaults)) + list(defaults)
        fields = zip(kind.__struct_encode_fields__, names, map(_made, padded), strict=True)
    elif dataclasses.is_dataclass(kind):
        fields = [
            (one.name, one.name, one.default if one.default_factory is dataclasses.MISSING else one.default_factory())
            for one in dataclasses.fields(kind)
        ]
    elif hasattr(kind, "__attrs_attrs__"):
        fields = [(one.name, one.name, _made(one.default)) for one in kind.__attrs_attrs__]
    elif issubclass(kind, tuple) and hasattr(kind, "_field_defaults"):
        fields = [(name, name, kind._field_defaults.get(name, _NO_DEFAULT)) for name in kind._fields]
    else:
        return None
    return sorted(fields, key=lambda field: field[0])


def _made(default: Any) -> object:
    """Return a default of msgspec or attrs, calling its factory if it has one."""
    if type(default).__name__ != "Factory":
        return default
    return _NO_DEFAULT if getattr(default, "takes_self", False) else default.factory()
