"""The shape of a type: what its stored form looks like at every depth, without the names of its classes.

A shape maps paths such as ``orders[].item`` to the names of the types that may occur there. Each member of an enum or
a literal has a path of its own. Shapes explain why data does not decode; a different shape alone is no error.
"""

from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import inspect

from raftkv.objects.machine.records import Shape

_MEMBER: Final = " = "
_TYPED_DICT: Final = "typed dict"
_NAMES: Final = {"vartuple": "tuple", "frozenset": "set", "bytearray": "bytes", "memoryview": "bytes"}
_SCALARS: Final = frozenset({"none", "bool", "int", "float", "str", "bytes"})
_CONVERTIBLE: Final = ({"int", "float", "enum"}, {"str", "enum"}, {"list", "tuple", "set"})


def shape_of(hints: Mapping[str, Any]) -> Shape:
    """Return the shape of some fields or parameters, given their annotations by name."""
    return {path: sorted(set(names) - {_TYPED_DICT}) for path, names in _described(hints).items()}


def typed_dict_paths(hints: Mapping[str, Any]) -> list[str]:
    """Return the paths of the TypedDicts, which a shape does not distinguish from other records."""
    return [path for path, names in _described(hints).items() if _TYPED_DICT in names]


def _described(hints: Mapping[str, Any]) -> Shape:
    shape: Shape = {}
    for name, kind in zip(hints, inspect.multi_type_info(hints.values()), strict=True):
        _describe(kind, name, shape, {})
    return shape


def _describe(kind: Any, path: str, shape: Shape, outer: dict[object, str]) -> None:
    """Add `kind` to `shape`. `outer` has the paths of the records that contain it."""
    names = shape.setdefault(path, [])
    if isinstance(kind, inspect.Metadata | inspect.UnionType):
        for member in kind.types if isinstance(kind, inspect.UnionType) else [kind.type]:
            _describe(member, path, shape, outer)
    elif isinstance(kind, inspect.EnumType):
        names.append("enum")
        shape.update({f"{path}{_MEMBER}{member.value!r}": [member.name] for member in kind.cls})
    elif isinstance(kind, inspect.LiteralType):
        names += [_name(type(value).__name__) for value in kind.values]
        shape.update({f"{path}{_MEMBER}{value!r}": ["literal"] for value in kind.values})
    elif hasattr(kind, "fields"):
        names += ["record", _TYPED_DICT] if isinstance(kind, inspect.TypedDictType) else ["record"]
        path += "" if getattr(kind, "tag", None) is None else f"({kind.tag})"
        if kind.cls in outer:
            shape[f"{path}.*"] = [f"as {outer[kind.cls]}"]
            return
        by_position = isinstance(kind, inspect.NamedTupleType) or getattr(kind, "array_like", False)
        for index, field in enumerate(kind.fields):
            name = f"{index}:{field.name}" if by_position else field.encode_name
            _describe(field.type, f"{path}.{name}", shape, outer | {kind.cls: path})
    else:
        names.append(_name(type(kind).__name__))
        for suffix, attribute in (("[]", "item_type"), ("[key]", "key_type"), ("[]", "value_type")):
            if hasattr(kind, attribute):
                _describe(getattr(kind, attribute), path + suffix, shape, outer)
        for index, item in enumerate(getattr(kind, "item_types", ())):
            _describe(item, f"{path}[{index}]", shape, outer)


def _name(kind: str) -> str:
    name = kind.removesuffix("Type").lower()
    return _NAMES.get(name, name)


def changed_parameter(recorded: Shape, ours: Shape) -> str | None:
    """Describe the first difference between two shapes, except for a new member of an enum or literal."""
    for path, names in recorded.items():
        if path not in ours:
            return f"{path} was removed"
        if names != ours[path]:
            return _retyped(path, names, ours[path])
    return next((f"{path} was added" for path in ours if path not in recorded and _MEMBER not in path), None)


def retyped_field(recorded: Shape, ours: Shape) -> str | None:
    """Describe the first path at which the two shapes have no type in common."""
    for path, names in recorded.items():
        theirs, own = set(names) - {"none"}, set(ours.get(path, ())) - {"none"}
        if not theirs or not own or theirs & own or "any" in theirs | own:
            continue
        if _MEMBER in path or not any(theirs & group and own & group for group in _CONVERTIBLE):
            return _retyped(path, names, ours[path])
    return None


def has_untyped_part(shape: Shape) -> bool:
    """Return whether any value is accepted at some path. ``object`` is a custom type."""
    return any("any" in names or "custom" in names for names in shape.values())


def enum_members(shape: Shape, path: str) -> dict[str, str]:
    """Return the name of each member of the enum at `path`, by the repr of its value."""
    prefix = path + _MEMBER
    return {each.removeprefix(prefix): names[0] for each, names in shape.items() if each.startswith(prefix)}


def member_name(shape: Shape, path: str, value: object) -> str | None:
    """Return the name that `value` has in the enum at `path`. A combination of flags has none."""
    return shape.get(f"{path}{_MEMBER}{value!r}", [None])[0]


def record_fields(shape: Shape) -> dict[str, dict[str, str]]:
    """Return the paths of each record's fields, by the record's path with its tag and by their stored names."""
    records: dict[str, dict[str, str]] = {}
    for path, names in shape.items():
        record, is_field, name = path.rpartition(".")
        if name == "*":
            records[record] = records.setdefault(names[0].removeprefix("as "), {})
        elif is_field and _MEMBER not in path and not name.endswith("]"):
            records.setdefault(record, {})[name] = path
    return records


def renumbered_member(recorded: Shape, ours: Shape) -> str | None:
    """Describe a stored value that would decode to another member of its enum, which the data cannot reveal."""
    old, new = ({(path.partition(_MEMBER)[0], *names) for path, names in one.items()} for one in (recorded, ours))
    for path, names in recorded.items():
        enum, is_member, _ = path.partition(_MEMBER)
        if is_member and ours.get(path, names) != names and ((enum, *names) in new or (enum, *ours[path]) in old):
            return _retyped(path, names, ours[path])
    return None


def conflicting_parameter(recorded: Shape, ours: Shape) -> str | None:
    """Describe a parameter at which programs with the two shapes could never read each other's calls."""
    scalars = ({path: names for path, names in one.items() if _SCALARS.issuperset(names)} for one in (recorded, ours))
    return retyped_field(*scalars) or renumbered_member(recorded, ours)


def _retyped(path: str, old: list[str], new: list[str]) -> str:
    return f"{path} changed from {' | '.join(old)} to {' | '.join(new)}"


def dropped_part(stored: bytes, decoded: bytes, *, elements: bool = False) -> str | None:
    """Return the path of a field that the MessagePack `stored` has and `decoded`, its decoded and encoded copy, lacks.

    A field that is None or empty does not count. With `elements`, an array that became shorter does.
    """
    if stored == decoded:
        return None
    try:
        pairs = [("", msgspec.msgpack.decode(stored), msgspec.msgpack.decode(decoded))]
    except TypeError:  # records as the keys of a dict cannot be decoded without their type
        return None
    except ValueError, RecursionError:  # the typed decoder has skipped that part
        return "(malformed)"
    while pairs:
        path, theirs, ours = pairs.pop()
        if isinstance(theirs, dict) and isinstance(ours, dict):
            for key, part in theirs.items():
                if key in ours:
                    pairs.append((f"{path}.{key}", part, ours[key]))
                elif part not in (None, [], {}):
                    return f"{path}.{key}".removeprefix(".")
        elif isinstance(theirs, list) and isinstance(ours, list):
            if elements and len(theirs) > len(ours):
                return f"{path}[{len(ours)}]".removeprefix(".")
            pairs += [(f"{path}[]", *pair) for pair in zip(theirs, ours, strict=False)]
    return None
