"""Refuses the parts of an argument that would silently change their type, because no annotation covers them.

MessagePack stores a Decimal, UUID, date, time or timedelta as text, and an enum member as its value. Only an annotation
turns those back. What arrives equal is accepted, such as an aware datetime or a member of an `IntEnum`. Tuples, sets
and records may become lists and dicts.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Final
from uuid import UUID

from msgspec import inspect

from raftkv.dates import date, date_class, datetime
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.refusals import Unstorable
from raftkv.objects.values.value_parts import (
    SCALARS,
    as_stored,
    contents,
    is_numpy_scalar,
    plain_scalar,
    types_in,
    walk,
)

_STORED_AS_TEXT: Final = (Decimal, UUID, date, time, timedelta)
_UNTYPED: Final = (inspect.AnyType, inspect.CustomType)
"""``object`` is a custom type."""
_SEQUENCES: Final = (list, tuple, set, frozenset)


class UntypedParts:
    """The places in the type `kind` that accept any value. Raises `TypeError` if msgspec does not support the type."""

    def __init__(self, kind: Any) -> None:
        self._kind = inspect.type_info(kind) if any(isinstance(each, _UNTYPED) for each in types_in(kind)) else None

    def check(self, value: object) -> None:
        """Raise `Unstorable` if `value`, which must fit the type, has a part there that would arrive converted."""
        if self._kind is None:
            return
        for place, untyped in _untyped(value, self._kind, ""):
            for path, part in walk(untyped):
                if type(part) not in SCALARS and (form := _converted_form(part)):
                    name = type(part).__name__
                    raise Unstorable(
                        f"has type {name}, and would arrive as {form}",
                        f"annotate it as {name}, or convert the argument with msgspec.to_builtins()",
                        place + path,
                    )


def _converted_form(part: object) -> str | None:
    """Return what `part` arrives as without an annotation, or None if that equals it."""
    if is_numpy_scalar(part):
        part = plain_scalar(part)
    if isinstance(part, Enum):
        return None if part == part.value else f"its value, {part.value!r}"
    if isinstance(part, datetime) and part.utcoffset() is not None:
        return None
    return "text" if isinstance(part, _STORED_AS_TEXT) else None


def _untyped(value: object, kind: inspect.Type, path: str) -> Iterator[tuple[str, object]]:
    """Yield the outermost parts of `value` for which `kind` has no type, with their paths."""
    if type(value) in SCALARS:
        return
    if isinstance(kind, _UNTYPED):
        if not date_class(getattr(kind, "cls", None)):  # under freezegun, msgspec takes these for custom types
            yield path, value
    else:
        for step, part, inner in _typed_parts(value, kind):
            yield from _untyped(part, inner, path + step)


def _typed_parts(value: object, kind: inspect.Type) -> list[tuple[str, object, inspect.Type]]:
    """Return the step to each direct part of `value`, that part, and its type."""
    if isinstance(kind, inspect.Metadata):
        return [("", value, kind.type)]
    stored = value if field_names(value) is None else as_stored(value)
    if isinstance(kind, inspect.UnionType):
        return [("", value, each) for each in kind.types if _has_tag(stored, each)]
    fields: tuple[inspect.Field, ...] = getattr(kind, "fields", ())
    if isinstance(stored, dict):
        if isinstance(kind, inspect.DictType):
            keys = [(".keys()", key, kind.key_type) for key in stored]
            return keys + [(f"[{key!r}]", part, kind.value_type) for key, part in stored.items()]
        step = "[{!r}]" if stored is value else ".{}"
        known = (each for each in fields if each.encode_name in stored)
        return [(step.format(each.name), stored[each.encode_name], each.type) for each in known]
    if not isinstance(stored, _SEQUENCES):
        return []
    items = list(contents(stored))
    if isinstance(kind, inspect.CollectionType):
        kinds = [kind.item_type] * len(items)
    elif isinstance(kind, inspect.TupleType):
        kinds = list(kind.item_types)
    elif isinstance(kind, inspect.NamedTupleType) or getattr(kind, "array_like", False):
        items, kinds = items[getattr(kind, "tag", None) is not None :], [each.type for each in fields]
    else:
        return []
    return [(f"[{index}]", *pair) for index, pair in enumerate(zip(items, kinds, strict=False))]


def _has_tag(stored: object, kind: inspect.Type) -> bool:
    """Return False if `kind` is a tagged Struct, and `stored` lacks its tag."""
    if not isinstance(kind, inspect.StructType) or kind.tag is None:
        return True
    if isinstance(stored, dict):
        return bool(stored.get(kind.tag_field) == kind.tag)
    return isinstance(stored, list | tuple) and kind.tag in stored[:1]
