"""Check that a machine's state restores exactly: no shared mutable objects and no undeclared types.

Saving and restoring turns two references to one object into two objects. A command that mutates one would no longer
change the other, so a restored process would diverge from one that kept running. Immutable objects may be shared
freely.

Undeclared types diverge in the same way: a Counter in a field annotated as dict is restored as a plain dict. `type_check`
finds the types that are declared, but not at the place where they occur.
"""

import dataclasses
import gc
from collections.abc import Collection
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache
from typing import Final, get_origin
from uuid import UUID

import msgspec
from msgspec import inspect

from raftkv.objects.machine.definition import Definition, MachineBase, definition_of
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.value_parts import DICTS
from raftkv.support.dates import date, datetime

_BUILT_IN: Final[dict[type, type]] = {
    inspect.ListType: list,
    inspect.SetType: set,
    inspect.FrozenDictType: DICTS[-1],
    inspect.TupleType: tuple,
    inspect.VarTupleType: tuple,
    inspect.AnyType: list,
    inspect.ByteArrayType: bytearray,
    inspect.DateTimeType: datetime,
    inspect.DateType: date,
    inspect.TimeType: time,
    inspect.TimeDeltaType: timedelta,
    inspect.DecimalType: Decimal,
    inspect.UUIDType: UUID,
}
_SAVED_AS_SCALAR: Final = (Enum, date, time, timedelta, Decimal, UUID)
"""Types that are saved as a string or number, and restored as such unless an annotation names them."""


def check_restorable(machine: MachineBase, *, corrected: Collection[type] = ()) -> bool:
    """Check every object reachable from the fields of `machine`. A machine with a custom `snapshot` is not checked.

    Return whether any record in it has attributes besides its fields. The types in `corrected` need no annotation, and
    a datetime among them keeps its zone.

    Raises:
        ValueError: A mutable object is referenced twice, or an object would be restored with another type or zone.
    """
    if type(machine).snapshot is not MachineBase.snapshot:
        return False
    definition = definition_of(type(machine))
    restored = _restored(definition).union(corrected)
    seen: set[int] = set()
    more_than_fields = False
    for name in definition.fields:
        try:
            more_than_fields |= _check_field(getattr(machine, name), restored, seen, keeps_zones=datetime in corrected)
        except ValueError as error:
            raise ValueError(f"{error} (in the field {name})") from None
    return more_than_fields


def _check_field(value: object, restored: set[type], seen: set[int], *, keeps_zones: bool) -> bool:
    """Do `check_restorable` for one field. `seen` collects the ids of the mutable objects."""
    more_than_fields = False
    found = [value]
    while found:
        kinds = set(map(type, found))
        mutable, containers = set(filter(_is_mutable, kinds)), set(filter(_is_container, kinds))
        foreign = {kind for kind in kinds if kind in containers or issubclass(kind, _SAVED_AS_SCALAR)} - restored
        zones = (
            {id(one.tzinfo): one.tzinfo for one in found if type(one) is datetime}.values() if datetime in kinds else ()
        )
        if None not in zones:
            foreign.discard(datetime)  # MessagePack has a type for aware datetimes; only naive ones become strings
        if foreign:
            kind = min(foreign, key=str)
            raise ValueError(
                f"a {kind.__name__} is in the state, but no field annotation names that type, so it would be restored "
                "as another type"
            )
        away = [zone for zone in zones if zone is not None and zone.utcoffset(None) != timedelta(0)]
        if away and not keeps_zones:
            raise ValueError(
                f"a datetime in the zone {away[0]} is in the state and would be restored in UTC; store it in UTC and "
                "convert it when reading"
            )
        objects = [one for one in found if type(one) in mutable]
        ids = set(map(id, objects))
        if len(ids) < len(objects) or not seen.isdisjoint(ids):
            for twice in objects:
                if id(twice) in seen:
                    break
                seen.add(id(twice))
            raise ValueError(
                f"one {type(twice).__name__} is in two places of the state and would be restored as two objects: "
                f"{twice!r:.100}; store it once and refer to it by key"
            )
        seen |= ids
        holders = [one for one in found if type(one) in containers]
        found = gc.get_referents(*holders)
        more_than_fields = more_than_fields or _has_more_than_fields(holders, containers)
    return more_than_fields


def _has_more_than_fields(objects: list[object], kinds: set[type]) -> bool:
    for kind in kinds:
        records = [one for one in objects if type(one) is kind] if kind.__dictoffset__ else []
        if records and set().union(*map(vars, records)).difference(field_names(records[0]) or ()):
            return True
    return False


@cache
def _restored(definition: Definition) -> set[type]:
    """Return the types that can occur in a restored state, according to the annotations."""
    kinds: set[type] = {dict}  # instances may hold a __dict__, whatever their fields are
    seen: set[int] = set()
    found: list[object] = [inspect.type_info(definition.state.type)]
    while found:
        one = found.pop()
        if id(one) in seen:
            continue
        seen.add(id(one))
        if isinstance(one, tuple):
            found += one
        elif isinstance(one, inspect.Type | inspect.Field):
            named = getattr(one, "cls", None) or _BUILT_IN.get(type(one), dict)
            kinds.add(get_origin(named) or named)
            found += [getattr(one, name) for name in one.__struct_fields__]
    return kinds


def _is_mutable(kind: type) -> bool:
    """Return whether instances of `kind` are mutable."""
    if issubclass(kind, msgspec.Struct):
        return not kind.__struct_config__.frozen
    if dataclasses.is_dataclass(kind):
        return not kind.__dataclass_params__.frozen  # type: ignore[attr-defined]  # every dataclass has it
    return issubclass(kind, (dict, list, set, bytearray)) or hasattr(kind, "__attrs_attrs__")


def _is_container(kind: type) -> bool:
    """Return whether instances of `kind` contain other objects."""
    return _is_mutable(kind) or issubclass(kind, (tuple, msgspec.Struct, *DICTS)) or dataclasses.is_dataclass(kind)
