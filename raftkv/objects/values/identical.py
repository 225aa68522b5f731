"""Recognises a value that was decoded exactly as it was given, which spares it the checks of `round_trip`.

It knows only the usual types. For any other value it says no, and `round_trip` decides.
"""

from collections.abc import Callable, Collection
from dataclasses import fields, is_dataclass
from decimal import Decimal
from functools import lru_cache
from types import MemberDescriptorType
from typing import Any, Final
from uuid import UUID

import msgspec

from raftkv.objects.values.pydantic_values import is_model_class
from raftkv.objects.values.value_parts import SCALARS
from raftkv.support.dates import date, datetime

_COMPARED_BY_VALUE: Final = SCALARS | {bytes, date, UUID}
_COMPARED_BY_REPR: Final = frozenset({datetime, Decimal})
"""Equal values of these types may differ in their time zone or precision."""

_Parts = Callable[[Any], Collection[Any] | None]


def is_identical(value: Any, back: Any) -> bool:
    """Return whether `back` has the types and contents of `value` throughout."""
    kind = type(value)
    if kind is not type(back):
        return False
    if kind in _COMPARED_BY_VALUE:
        return value == back  # type: ignore[no-any-return]  # `cast` would cost a call
    if kind is list or kind is tuple:
        parts, others = value, back
    elif kind is dict:
        parts, others = [*value, *value.values()], [*back, *back.values()]
    elif (parts_of := _record_parts(kind)) is not None:  # type: ignore[arg-type]  # a class is hashable
        parts, others = parts_of(value), parts_of(back)
    else:
        return kind in _COMPARED_BY_REPR and repr(value) == repr(back)
    if parts is None or others is None or len(parts) != len(others):
        return False
    for part, other in zip(parts, others):  # noqa: B905 - `strict` costs more than the comparison above
        if part is not other:
            kind = type(part)
            if not (kind is type(other) and part == other if kind in _COMPARED_BY_VALUE else is_identical(part, other)):
                return False
    return True


@lru_cache(1024)
def _record_parts(kind: type) -> _Parts | None:
    """Return a function that gives all that a record of class `kind` holds, or None if it holds more than its fields."""
    if issubclass(kind, msgspec.Struct):
        return None if kind.__struct_config__.dict else msgspec.structs.astuple
    if is_model_class(kind):
        return _model_parts
    if not is_dataclass(kind):
        return None
    # msgspec leaves out a field that is only a class attribute, but its default must be stored.
    names = [field.name for field in fields(kind)]
    if kind.__dictoffset__:
        return lambda record: record.__dict__.values() if [*record.__dict__] == names else None
    if all(isinstance(getattr(kind, name, None), MemberDescriptorType) for name in names):
        return lambda record: [getattr(record, name, msgspec.UNSET) for name in names]
    return None


def _model_parts(model: Any) -> Collection[Any]:
    return *model.__dict__, *model.__dict__.values(), model.__pydantic_extra__, model.__pydantic_private__
