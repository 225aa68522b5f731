"""`Counter` and `OrderedDict` as declared types. They are stored as dicts; msgspec decodes them through these hooks."""

from collections import Counter, OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from types import GenericAlias
from typing import Any, Final, get_args, get_origin, get_type_hints

import msgspec

from raftkv.objects.values.value_parts import real_date, types_in

MAPPINGS: Final = (Counter, OrderedDict)


def stored_type(kind: object) -> Any:
    """Return the ``dict[...]`` that the type `kind` is stored as, or None if it is not one of `MAPPINGS`."""
    origin, parameters = get_origin(kind) or kind, get_args(kind)
    if origin is Counter:
        return GenericAlias(dict, (parameters[0] if parameters else Any, Any))  # a count may be any kind of number
    if origin is OrderedDict:
        return GenericAlias(dict, parameters or (Any, Any))
    return None


def all_types_in(kind: object) -> Iterator[msgspec.inspect.Type]:
    """Like `types_in`, but include the types of the keys and values of `MAPPINGS`."""
    kinds = [kind]
    for outer in kinds:
        parts = list(types_in(outer))
        yield from parts
        if any(map(is_mapping, parts)):  # msgspec describes them without their parameters
            for annotation in (outer, *_field_annotations(parts)):
                kinds += [stored for stored in _stored_types_in(annotation) if stored not in kinds]


def is_mapping(part: msgspec.inspect.Type) -> bool:
    """Return whether `part` describes one of `MAPPINGS`."""
    return isinstance(part, msgspec.inspect.CustomType) and stored_type(part.cls) is not None


def _field_annotations(parts: list[Any]) -> Iterator[object]:
    for part in parts:
        if hasattr(part, "fields"):
            with suppress(NameError):  # msgspec resolves some names that `typing` does not
                yield from get_type_hints(get_origin(part.cls) or part.cls).values()


def _stored_types_in(annotation: object) -> Iterator[object]:
    found = [annotation]
    for part in found:
        if (stored := stored_type(part)) is not None:
            yield stored
        aliased = [getattr(part, name, None) for name in ("__supertype__", "__value__")]  # NewType, `type X = ...`
        found += [inner for inner in (*get_args(part), *aliased) if inner not in found]


def from_json(kind: Any, parsed: object) -> object:
    """The ``dec_hook`` for JSON. `parsed` is decoded again, so that the rules are those of a declared dict."""
    if stored_type(kind) is None:
        return real_date(kind, parsed)
    return (get_origin(kind) or kind)(_decoder(kind).decode(msgspec.json.encode(parsed)))


def from_builtins(kind: Any, value: object) -> object:
    """The ``dec_hook`` for `msgspec.convert`."""
    stored = stored_type(kind)
    if stored is None:
        return real_date(kind, value)
    return (get_origin(kind) or kind)(msgspec.convert(value, stored, dec_hook=from_builtins))


@lru_cache
def _decoder(kind: Any) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(stored_type(kind), dec_hook=from_json)
