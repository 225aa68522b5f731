"""Check that a value survives being encoded as JSON and decoded again.

The decoded value must equal the original. The only exceptions are lossless conversions that the declared type asks for:
a dict or record becomes a record that has all its fields, a list becomes a tuple or a set, and a string or number is
parsed as a date, UUID, decimal or enum member. Bytes are never converted to or from another type, because JSON stores
them as base64.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import datetime
from decimal import Decimal
from typing import Any, Final, cast

import msgspec

from raftkv.errors import InvalidRequest
from raftkv.objects.machine.state_diff import field_names
from raftkv.objects.pydantic_values import field_name, fields_of, is_model

_SCALARS: Final = frozenset({str, int, float, bool, type(None)})
_BINARY: Final = (bytes, bytearray, memoryview)
_SETS: Final = (set, frozenset)


def check_round_trip(value: object, back: object) -> None:
    """Check that `back`, decoded from the JSON of `value`, preserves `value`.

    Raises:
        InvalidRequest: Part of `value` was changed or dropped.
    """
    kind = type(value)
    if kind in _SCALARS and kind is type(back):
        return
    if isinstance(value, dict) and isinstance(back, dict):
        _check_items(value, back)
    elif isinstance(value, list | tuple) and isinstance(back, (kind, tuple)):
        for part, same in zip(value, cast("Collection[object]", back), strict=True):
            check_round_trip(part, same)
    elif isinstance(value, (list, tuple, *_SETS)) and isinstance(back, (tuple, *_SETS)):
        _check_members(value, back)
    elif isinstance(back, msgspec.Raw) and kind is not msgspec.Raw:
        check_round_trip(value, msgspec.json.decode(back))
    elif is_model(back):
        _check_model(value, back)
    elif (names := field_names(back)) is not None:
        if kind is type(back):
            for name in names:
                check_round_trip(getattr(value, name, None), getattr(back, name, None))
        else:
            _check_converted_record(value, back)
    elif not _is_same_leaf(value, back):
        raise _refusal(value, back)


def _check_items(value: Mapping[Any, object], back: Mapping[Any, object]) -> None:
    for key, part in value.items():
        if key not in back:
            raise _refusal(key, None)
        check_round_trip(part, back[key])


def _check_model(value: object, model: object) -> None:
    """Check a Pydantic model, which may have been given as a dict, or as a model that has more fields."""
    if not isinstance(value, dict) and not is_model(value):
        raise _refusal(value, model)
    kept = fields_of(model)
    if list(kept) == ["root"] and not is_model(value):
        value = {"root": value}
    for key, part in fields_of(value).items():
        name = key if key in kept else field_name(model, key)
        if name not in kept:
            raise InvalidRequest(
                f"a value of type {type(value).__name__} would lose data: {type(model).__name__} has no field {key!r}"
            )
        back = kept[str(name)]
        check_round_trip(part, back)
        # Validators may normalise a dict, but an instance has passed them already. By repr, NaN equals itself.
        if is_model(value) and type(part) in _SCALARS and type(part) is type(back) and repr(part) != repr(back):
            raise InvalidRequest(
                f"a value of type {type(value).__name__} would lose data: its field {key!r} is excluded, or is changed "
                "by a serializer or validator"
            )


def _check_members(value: Collection[object], back: Collection[object]) -> None:
    """Check unordered members. Match each by its JSON, or failing that, to any member it could have become."""
    by_json = {msgspec.json.encode(member): member for member in back}
    for member in value:
        stored = msgspec.json.encode(member)
        if stored in by_json:
            check_round_trip(member, by_json[stored])
        elif not any(_survives(member, other) for other in back):
            raise _refusal(member, next(iter(back)))


def _survives(value: object, back: object) -> bool:
    try:
        check_round_trip(value, back)
    except (InvalidRequest, ValueError):
        return False
    return True


def _check_converted_record(value: object, record: object) -> None:
    """Check a conversion to another record type. msgspec silently drops fields that the type does not declare."""
    written = _as_stored(value) if field_names(value) is not None else value
    kept = _as_stored(record)
    if isinstance(written, dict) and isinstance(kept, dict):
        if dropped := [name for name in written if name not in kept]:
            raise InvalidRequest(
                f"a value of type {type(value).__name__} would lose data: "
                f"{type(record).__name__} has no field {dropped[0]!r}"
            )
        _check_items(written, kept)
    elif isinstance(written, list | tuple) and isinstance(kept, list) and len(written) <= len(kept):
        check_round_trip(list(written), kept[: len(written)])
    else:
        raise _refusal(value, record)


def _as_stored(record: object) -> dict[str, object] | list[object]:
    """Return a record's fields as its JSON has them: by encoded name, or by position for an array-like Struct."""
    names = field_names(record) or []
    values = [getattr(record, name, msgspec.UNSET) for name in names]
    if isinstance(record, msgspec.Struct):
        config, names = record.__struct_config__, list(record.__struct_encode_fields__)
        if config.tag_field is not None:
            names, values = [config.tag_field, *names], [config.tag, *values]
        if config.array_like:
            return values
    return {name: value for name, value in zip(names, values, strict=True) if value is not msgspec.UNSET}


def _is_same_leaf(value: object, back: object) -> bool:
    if isinstance(value, _BINARY) != isinstance(back, _BINARY):
        return False
    # during a repeated DST hour, == is false across time zones
    if isinstance(value, datetime) and isinstance(back, datetime):
        return (value.utcoffset(), value.replace(tzinfo=None)) == (back.utcoffset(), back.replace(tzinfo=None))
    if isinstance(value, Decimal) and isinstance(back, Decimal):  # NaN equals nothing
        return value.as_tuple() == back.as_tuple()
    if isinstance(back, Decimal) and isinstance(value, int | float):
        return type(value)(back) == value
    is_parsed = type(value) in _SCALARS and not isinstance(back, str | int | float | list | dict | None)
    return value == back or is_parsed


def _refusal(value: object, back: object) -> InvalidRequest:
    named = repr(value) if isinstance(value, float) else f"a value of type {type(value).__name__}"
    if isinstance(back, _BINARY):
        return InvalidRequest(
            f"{named} was given where the value type has bytes; convert it, for example with encode()"
        )
    return InvalidRequest(f"{named} would not survive a round trip through JSON; convert it, or declare the value type")
