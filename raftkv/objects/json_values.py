"""JSON encoding of the values of replicated objects.

A value is accepted only if it decodes again without loss (see `round_trip`). If the object declares a value type,
msgspec also validates each value on every read and write.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, Generic, TypeVar

import msgspec

from raftkv.errors import InvalidRequest, InvalidSettings, Undecodable
from raftkv.objects.pydantic_values import ModelCodec, is_model, mentions_model
from raftkv.objects.round_trip import check_round_trip

Value = TypeVar("Value")
_SHOWN: Final = 60


class JsonValues(Generic[Value]):
    """Encoder and decoder for the values of one object.

    Args:
        kind: The value type: any type that msgspec supports, such as a Struct, a dataclass or ``list[int]``, or a
            Pydantic model. None allows any JSON value.

    Raises:
        InvalidSettings: msgspec does not support the type.
    """

    def __init__(self, kind: type[Value] | None) -> None:
        self._encode: Callable[[Any], bytes]
        self._decode: Callable[[bytes], Any]
        try:
            if mentions_model(kind):
                codec = ModelCodec(kind)
                self._encode, self._decode = codec.encode, codec.decode
            else:
                self._encode, self._decode = msgspec.json.encode, msgspec.json.Decoder(_checked(kind)).decode
        except TypeError as error:
            raise InvalidSettings(f"values is {kind!r}, which is not a supported value type: {error}") from error

    def encode(self, value: Value) -> bytes:
        """Encode `value` as JSON.

        Raises:
            InvalidRequest: `value` has the wrong type or would not survive the round trip.
        """
        try:
            stored = self._encode(value)
            check_round_trip(value, self._decode(stored))
        except (TypeError, ValueError, RecursionError) as error:  # msgspec's own errors are ValueErrors
            name = type(value).__name__
            hint = (
                f"; give the object the value type {name}" if is_model(value) and isinstance(error, TypeError) else ""
            )
            raise InvalidRequest(f"a value of type {name} cannot be stored: {error}{hint}") from error
        return stored

    def decode(self, stored: bytes) -> Value:
        """Decode a stored value.

        Raises:
            Undecodable: Another program stored data that is not JSON or has the wrong type.
        """
        try:
            value: Value = self._decode(stored)
        except (ValueError, RecursionError) as error:
            message = (
                f"the stored data does not match the value type: {error}: {stored[:_SHOWN]!r}; the error's .stored "
                "attribute has the full data"
            )
            raise Undecodable(message, stored) from error
        return value


def _checked(kind: object) -> Any:
    """Return the type to decode. msgspec would accept a dict or a string here, and fail only at the first value."""
    if isinstance(kind, dict | list | set | str | int | float):
        raise TypeError("pass a type such as int or a dataclass, and store initial items with update()")
    return Any if kind is None else kind
