"""Finds the parts of an argument or result that would silently change their type, because no annotation covers them.

MessagePack stores a Decimal, UUID, date, time or timedelta as text, and an enum member as its value. Only an annotation
turns those back. What arrives equal does not count, such as an aware datetime or a member of an `IntEnum`. Nor do
tuples, sets and records, which become lists and dicts.
"""

import marshal
from collections.abc import Callable
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Final
from uuid import UUID

from msgspec import inspect, msgpack

from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.refusals import Unstorable
from raftkv.objects.values.value_parts import DICTS, SCALARS, as_stored, is_numpy_scalar, plain_scalar, types_in
from raftkv.support.dates import date, date_class, datetime

_STORED_AS_TEXT: Final = (Decimal, UUID, date, time, timedelta)
_UNTYPED: Final = (inspect.AnyType, inspect.CustomType)
"""``object`` is a custom type."""
_ANY: Final = inspect.AnyType()


class Leaf:
    """Stands for a `part` that is no JSON scalar, or for a key. `form` is what it would arrive as, if not as its equal."""

    __slots__ = ("form", "part", "path")

    def __init__(self, part: Any, path: str, form: str | None = None) -> None:
        self.part, self.path, self.form = part, path, form

    def refusal(self) -> Unstorable:
        """Return the error that names this part."""
        name = type(self.part).__name__
        advice = f"annotate it as {name}, or convert it with msgspec.to_builtins()"
        return Unstorable(f"has type {name}, and would arrive as {self.form}", advice, self.path)


class UntypedParts:
    """The places in the type `kind` that accept any value. Raises `TypeError` if msgspec does not support the type."""

    def __init__(self, kind: Any) -> None:
        self.exist = any(isinstance(each, _UNTYPED) for each in types_in(kind))
        self._kind = inspect.type_info(kind)

    def surely_kept(self, value: object) -> bool:
        """Return True only if `split` would find nothing, but sooner. It runs none of the program's code."""
        try:  # marshal accepts only the exact built-in types
            return not self.exist or bool(marshal.dumps(value))  # type: ignore[arg-type]  # it raises for any other
        except ValueError:
            return False

    def split(self, value: object) -> tuple[object, list[Leaf]]:
        """Return `value`, which must fit the type, for `encode_leaves`; and the leaves that would arrive converted."""
        converted: list[Leaf] = []
        return _with_leaves(value, self._kind, "", converted) if self.exist else value, converted


def encode_leaves(split: object, replace: Callable[[Leaf], object]) -> bytes:
    """Return the MessagePack of a value from `UntypedParts.split`, with what `replace` makes of each leaf."""
    return msgpack.encode(split, enc_hook=lambda part: replace(part) if type(part) is Leaf else plain_scalar(part))


def _with_leaves(value: object, kind: Any, path: str, converted: list[Leaf]) -> object:
    if type(value) in SCALARS:
        return value
    is_record = field_names(value) is not None and not isinstance(value, Enum)
    stored: Any = as_stored(value) if is_record else value
    kind = _alternative(kind, stored)
    if isinstance(value, Enum) or not isinstance(stored, (DICTS, list, tuple, set, frozenset)):
        # Under freezegun, msgspec takes dates for custom types.
        is_untyped = isinstance(kind, _UNTYPED) and not date_class(getattr(kind, "cls", None))
        leaf = Leaf(value, path, _converted_form(value) if is_untyped else None)
        converted += [leaf] if leaf.form else []
        return leaf
    if not isinstance(stored, DICTS):
        return [
            part if type(part) in SCALARS else _with_leaves(part, _at(kind, index), f"{path}[{index}]", converted)
            for index, part in enumerate(stored)
        ]
    items, hides = {}, hasattr(value, "__attrs_attrs__")
    for key, part in stored.items():
        if hides and key.startswith("_"):  # as msgspec does
            continue
        if type(part) not in SCALARS:
            part = _with_leaves(part, _at(kind, key), path + (f".{key}" if is_record else f"[{key!r}]"), converted)
        if type(key) not in SCALARS:
            key = Leaf(_with_leaves(key, getattr(kind, "key_type", _at(kind, None)), f"{path}.keys()", converted), path)
        items[key] = part
    return items


def _alternative(kind: Any, stored: object) -> Any:
    """Return `kind` without metadata. Of a union, return the untyped member, or the one for the collection `stored`."""
    while isinstance(kind, inspect.Metadata):
        kind = kind.type
    if not isinstance(kind, inspect.UnionType):
        return kind
    for each in (_alternative(each, stored) for each in kind.types):
        is_array = isinstance(each, inspect.CollectionType | inspect.TupleType | inspect.NamedTupleType)
        is_array = is_array or getattr(each, "array_like", False)
        is_map = not is_array and (hasattr(each, "fields") or hasattr(each, "key_type"))
        if isinstance(each, _UNTYPED) or (
            (is_map if isinstance(stored, DICTS) else is_array) and _has_tag(stored, each)
        ):
            return each
    return None


def _at(kind: Any, key: object) -> Any:
    """Return the type of the part at a key or position, or None if `kind` drops that part."""
    if isinstance(kind, _UNTYPED):
        return _ANY
    if isinstance(kind, inspect.TupleType):
        return dict(enumerate(kind.item_types)).get(key)  # type: ignore[call-overload]
    if not hasattr(kind, "fields"):
        return getattr(kind, "item_type", None) or getattr(kind, "value_type", None)
    fields = enumerate(kind.fields, start=getattr(kind, "tag", None) is not None)
    return next((field.type for position, field in fields if key in (position, field.encode_name)), None)


def _has_tag(stored: object, kind: inspect.Type) -> bool:
    """Return False if `kind` is a tagged Struct, and `stored` lacks its tag."""
    if not isinstance(kind, inspect.StructType) or kind.tag is None:
        return True
    if isinstance(stored, DICTS):
        return bool(stored.get(kind.tag_field) == kind.tag)
    return isinstance(stored, list | tuple) and kind.tag in stored[:1]


def _converted_form(part: object) -> str | None:
    """Return what `part` arrives as without an annotation, or None if that equals it."""
    if is_numpy_scalar(part):
        part = plain_scalar(part)
    if isinstance(part, Enum):
        return None if isinstance(part, type(part.value)) else f"its value, {part.value!r}"
    if isinstance(part, datetime) and part.utcoffset() is not None:
        return None
    return "text" if isinstance(part, _STORED_AS_TEXT) else None
