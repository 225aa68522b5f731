"""Carries the types of a saved state through `migrate_fields`.

The hook gets each scalar with its type. Collections and records arrive as lists and dicts, because their classes may have
changed. A plain value that has a correction is an instance of a subclass which holds it, so it gets its type back wherever
the hook moves it. A value that the hook creates keeps its own type.
"""

from collections.abc import Callable
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Final
from uuid import UUID

from msgspec import msgpack
from msgspec.structs import replace

from raftkv.objects.machine.definition import MachineBase
from raftkv.objects.machine.records import Correction, Types
from raftkv.objects.machine.typed_snapshots.corrections import UNTYPED, Corrector, Finder, HookRefused
from raftkv.objects.machine.typed_snapshots.state_parts import Place, keys_by_step, parts_by_step, step_of
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.value_parts import DICTS, as_stored, walk
from raftkv.support.dates import date, datetime

_CARRIERS: Final[dict[type, type]] = {
    kind: type(kind.__name__, (kind,), {}) for kind in (list, tuple, dict, str, int, float, bytes)
}
_PLAIN: Final = {carrier: kind for kind, carrier in _CARRIERS.items()}
_TYPED_SCALARS: Final = (Enum, Decimal, UUID, date, time, timedelta, bytearray)


def migrate(
    kind: type[MachineBase], hook: Callable[[dict[str, Any]], object], state: bytes, types: Types | None
) -> tuple[bytes, Types]:
    """Return the state that `hook` makes of `state`, and its types.

    Raises:
        HookRefused: The hook would get a value in another form than it expects.
        Exception: Anything that the hook raises.
    """
    stored = types or Types({}, [], [])
    corrector, finder = Corrector(kind, stored, migrated=True), Finder(kind, types)
    fields = _attached(msgpack.decode(state), Correction(parts=stored.fields), UNTYPED, corrector)
    if hook != getattr(kind, "migrate_fields", None):
        _check_plain(kind, fields)
    plain, correction = _detached(hook(fields), finder)
    return msgpack.encode(plain), finder.types(correction)


def _check_plain(kind: type[MachineBase], fields: dict[str, Any]) -> None:
    """A hook with the name `migrate_state` was written for text and the values of enums."""
    for path, part in walk(fields):
        if isinstance(part, _TYPED_SCALARS) and not (isinstance(part, datetime) and part.tzinfo):
            raise HookRefused(
                f"{kind.__name__}.migrate_state expects plain values, but saved{path} has type {type(part).__name__}; "
                "rename the hook to migrate_fields, and let it expect enum members, Decimals, UUIDs and dates instead "
                "of their values and texts"
            )


def _attached(value: Any, correction: Correction | None, place: Place, corrector: Corrector) -> Any:
    """Return `value` with its scalars restored, and each corrected part that stays plain in a carrier.

    `place` is typed only within a corrected record, for whose declared fields a snapshot has no corrections.
    """
    if correction is None and not place.is_typed:
        return value
    correction = correction or Correction()
    if correction.tag is not None:
        if corrector.is_scalar(correction.tag):
            return _carried(corrector.corrected_scalar(correction, value), correction)
        place = corrector.place_of_record(correction.tag, value) or place
    if not isinstance(value, dict | list | tuple):
        return place.parsed(value)
    parts = {
        step: _attached(part, correction.parts.get(step), place.of_part(step), corrector)
        for step, part in parts_by_step(value).items()
    }
    if isinstance(value, dict):
        keys = keys_by_step(value)
        value = {
            _attached(keys[step], correction.keys.get(step), place.of_keys(), corrector): parts[step]
            for step in correction.order or keys
        }
    else:
        value = type(value)(parts.values())
    return _carried(value, correction)


def _carried(value: Any, correction: Correction) -> Any:
    if correction.tag is not None and type(value) in _CARRIERS:
        value = _CARRIERS[type(value)](value)
        value.correction = correction
    return value


def _detached(value: Any, finder: Finder) -> tuple[Any, Correction | None]:
    """Return `value` without carriers, and its correction."""
    is_carrier, is_record = type(value) in _PLAIN, field_names(value) is not None
    if not is_record and not isinstance(value, (*DICTS, list, tuple, set, frozenset)):
        if is_carrier:
            return _PLAIN[type(value)](value), value.correction
        try:
            return value, finder.find(value, msgpack.decode(msgpack.encode(value)), UNTYPED)
        except ValueError:
            return value, None
    correction = replace(value.correction, parts={}, keys={}, order=[]) if is_carrier else finder.of_collection(value)
    contents = as_stored(value) if is_record else value
    plain = _detached_contents(contents, correction, finder)
    if correction.data or (correction.parts and correction.tag in ("$set", "$frozenset")):
        correction.data = msgpack.encode(plain)
    return plain, correction


def _detached_contents(contents: Any, correction: Correction, finder: Finder) -> Any:
    """Return a collection without carriers, and add the corrections of its parts to `correction`."""
    if not isinstance(contents, DICTS):
        parts = [_detached(part, finder) for part in contents]
        correction.parts = {position: inner for position, (_, inner) in enumerate(parts) if inner}
        return tuple(part for part, _ in parts)
    items = {}
    for position, (key, part) in enumerate(contents.items()):
        plain_key, key_correction = (key, None) if field_names(key) else _detached(key, finder)
        items[plain_key], part_correction = _detached(part, finder)
        if key_correction:
            correction.keys[step_of(plain_key, position)] = key_correction
        if part_correction:
            correction.parts[step_of(plain_key, position)] = part_correction
    return items
