"""The keys of a `ReplicatedDict` as hash fields.

A string is stored as UTF-8. Any other key is stored as the byte 0xFF, which UTF-8 never has, and its tagged JSON.
Keys that are equal in Python have the same field, so these encodings must never change.
"""

import math
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC
from typing import Any, Final
from uuid import UUID

from raftkv.errors import InvalidArguments, InvalidRequest
from raftkv.kv.limits.size_limits import MAX_NAME_BYTES
from raftkv.objects.values import tagged_json
from raftkv.objects.values.value_parts import plain_scalar
from raftkv.support.dates import date, datetime

Key = str | int | float | bytes | UUID | date | tuple[Any, ...] | None

_PREFIX: Final = b"\xff"


def to_field(key: object) -> bytes:
    """Encode `key`. Raise `InvalidRequest` if a dict cannot have it."""
    try:
        return key.encode() if isinstance(key, str) else _PREFIX + tagged_json.encode(plain_key(key, "key"))
    except UnicodeEncodeError as error:
        raise InvalidRequest(f"the key {key!r} cannot be encoded as UTF-8: {error.reason}") from error
    except (ValueError, OverflowError, RecursionError) as error:
        raise InvalidRequest(f"the key cannot be stored: {error}") from error


def sought_field(key: object) -> bytes | None:
    """Encode `key` for a lookup, or return None if it cannot be in a dict."""
    try:
        field = key.encode() if type(key) is str else to_field(key)
    except UnicodeEncodeError, InvalidRequest:
        return None
    return field if len(field) <= MAX_NAME_BYTES else None


def to_key(field: bytes) -> Any:
    """Decode a hash field. Raise `InvalidRequest` if another program wrote one that no key has."""
    try:
        return field.decode()
    except UnicodeDecodeError:
        with suppress(ValueError, InvalidRequest):
            if field.startswith(_PREFIX) and to_field(key := tagged_json.decode(field[1:])) == field:
                return key
    raise InvalidRequest(f"the field {field!r} is neither UTF-8 nor an encoded key, so it cannot be a dict key")


def keys_of(fields: Iterable[bytes]) -> dict[bytes, Any]:
    """Return the key of each field that has one. `ReplicatedDict.undecodable` reports the others."""
    keys = {}
    for field in fields:
        try:
            keys[field] = to_key(field)
        except InvalidRequest:
            continue
    return keys


def plain_key(key: object, path: str) -> object:
    """Return the one key that stands for all that equal `key`. As in a dict, True is 1. Errors call it `path`."""
    if isinstance(key, int):
        return int.__int__(key)
    if isinstance(key, str | bytes | UUID):
        return key
    if isinstance(key, tuple):
        return tuple([plain_key(part, f"{path}[{index}]") for index, part in enumerate(key)])
    if isinstance(key, datetime):
        return key.replace(tzinfo=None, fold=0) if key.utcoffset() is None else key.astimezone(UTC).replace(fold=0)
    if key is None or isinstance(key, date):
        return key
    try:
        scalar = plain_scalar(key)
    except TypeError:
        raise InvalidArguments(
            f"{path} has type {type(key).__name__}; it must be str, int, float, bytes, UUID, date, datetime, None or a "
            "tuple of these, so convert it with str()"
        ) from None
    if not isinstance(scalar, float):
        return plain_key(scalar, path)
    if not math.isfinite(scalar):
        raise InvalidArguments(f"{path} has type float and is {scalar}; it must be finite, so convert it with str()")
    return int(scalar) if scalar.is_integer() else scalar
