"""Addresses the parts of a state, in a way that outlasts a change of its annotations.

A step is the MessagePack of a field's stored name or of a scalar key, and otherwise a position. So it leads to the same
part in a dict and in the record that has replaced it, or under a UUID and under its text.
"""

from collections.abc import Iterable
from contextlib import suppress
from datetime import time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

import msgspec
from msgspec import UNSET, inspect

from raftkv.objects.machine.records import Step
from raftkv.objects.machine.type_check import alternatives, types_at
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.value_parts import DICTS
from raftkv.support.dates import date, datetime

STORED_AS_TEXT: Final = {kind.__name__.lower(): kind for kind in (Decimal, UUID, date, datetime, time, timedelta)}
"""By their names in a shape."""


def stored_items(items: dict[Any, Any]) -> Iterable[tuple[Any, Any]]:
    """Return the items of a dict or frozendict in their stored order, which ignores an OrderedDict's own."""
    return dict.items(items) if isinstance(items, dict) else items.items()


def keys_by_step(items: dict[Any, Any]) -> dict[Step, Any]:
    """Return the keys of a dict in their stored order."""
    return {step_of(key, position): key for position, (key, _) in enumerate(stored_items(items))}


def step_of(key: object, position: int) -> Step:
    """Return the step to the item of a dict that has this key and position."""
    if type(key) not in (str, int) and (isinstance(key, tuple | frozenset) or field_names(key) is not None):
        return position
    return msgspec.msgpack.encode(key)


def fields_by_step(record: object) -> dict[Step, str]:
    """Return the field names of a record. Any other value has none."""
    names = stored_names = field_names(record) or []
    if isinstance(record, msgspec.Struct):
        config, stored_names = record.__struct_config__, list(record.__struct_encode_fields__)
        if config.array_like:
            return dict(enumerate(names, start=0 if config.tag is None else 1))
    return dict(zip(map(msgspec.msgpack.encode, stored_names), names, strict=True))


def parts_by_step(value: object) -> dict[Step, Any]:
    """Return the values of a dict, the elements of another collection, or the field values of a record."""
    if isinstance(value, DICTS):
        return {step_of(key, position): part for position, (key, part) in enumerate(stored_items(value))}
    if isinstance(value, list | tuple | set | frozenset):
        return dict(enumerate(value))
    return {step: getattr(value, name, UNSET) for step, name in fields_by_step(value).items()}


class Place:
    """A place in a state, for which the annotations allow the types `kinds`.

    Attributes:
        is_typed: Whether a type is declared there.
        accepts_anything: Whether `Any`, `object` or a bare collection's element is declared there.
        enums: The enums that are declared there.
    """

    def __init__(self, *kinds: inspect.Type) -> None:
        self._kinds = [alternative for kind in kinds for alternative in alternatives(kind)]
        self.accepts_anything = any(isinstance(kind, inspect.AnyType | inspect.CustomType) for kind in self._kinds)
        self.is_typed = bool(kinds) and not self.accepts_anything
        self.enums = [kind.cls for kind in self._kinds if isinstance(kind, inspect.EnumType)]
        self._has_fields = any(hasattr(kind, "fields") or isinstance(kind, inspect.TupleType) for kind in self._kinds)
        self._inner: dict[object, Place] = {}

    def parsed(self, plain: object) -> object:
        """Return the member, or the value of `STORED_AS_TEXT`, for which `plain` stands here. Otherwise return `plain`."""
        names = [type(kind).__name__.removesuffix("Type").lower() for kind in self._kinds if isinstance(plain, str)]
        for kind in (*self.enums, *filter(None, map(STORED_AS_TEXT.get, names))):
            with suppress(msgspec.ValidationError):
                return msgspec.convert(plain, kind)
        return plain

    def of_keys(self) -> Place:
        """Return the place of the keys of a dict that is here."""
        if "keys" not in self._inner:
            self._inner["keys"] = Place(*(inner for kind in self._kinds for inner in types_at(kind, "[key]")))
        return self._inner["keys"]

    def of_part(self, step: Step) -> Place:
        """Return the place of a part of the value that is here."""
        name = step if self._has_fields else "elements"
        if name not in self._inner:
            found = {id(inner): inner for kind in self._kinds for inner in _types_of_part(kind, step)}
            self._inner[name] = Place(*found.values())
        return self._inner[name]


def _types_of_part(kind: Any, step: Step) -> list[inspect.Type]:
    if isinstance(kind, inspect.TupleType):
        return [item for position, item in enumerate(kind.item_types) if position == step]
    if not hasattr(kind, "fields"):
        return list(types_at(kind, "[]"))
    fields = enumerate(kind.fields, start=0 if getattr(kind, "tag", None) is None else 1)
    return [field.type for position, field in fields if step in (position, msgspec.msgpack.encode(field.encode_name))]
