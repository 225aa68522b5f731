"""JSON encoding of the values of replicated objects.

A value is accepted only if it decodes again without loss (see `round_trip`). If the object declares a value type,
msgspec also validates each value on every read and write.
"""

from __future__ import annotations

from typing import Any, Final, Generic, TypeVar

import msgspec

from raftkv.errors import InvalidRequest, InvalidSettings, Undecodable
from raftkv.objects.round_trip import check_round_trip

Value = TypeVar("Value")
_SHOWN: Final = 60


class JsonValues(Generic[Value]):
    """Encoder and decoder for the values of one object.

    Args:
        kind: The value type: any type that msgspec supports, such as a Struct, a dataclass or ``list[int]``. None
            allows any JSON value.

    Raises:
        InvalidSettings: msgspec does not support the type.
    """

    def __init__(self, kind: type[Value] | None) -> None:
        try:
            self._decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(Any if kind is None else kind)
        except TypeError as error:
            raise InvalidSettings(f"unsupported value type {kind}: {error}") from error

    def encode(self, value: Value) -> bytes:
        """Encode `value` as JSON.

        Raises:
            InvalidRequest: `value` has the wrong type or would not survive the round trip.
        """
        try:
            stored = msgspec.json.encode(value)
            check_round_trip(value, self._decoder.decode(stored))
        except (TypeError, ValueError, RecursionError) as error:  # msgspec's own errors are ValueErrors
            raise InvalidRequest(f"a value of type {type(value).__name__} cannot be stored: {error}") from error
        return stored

    def decode(self, stored: bytes) -> Value:
        """Decode a stored value.

        Raises:
            Undecodable: Another program stored data that is not JSON or has the wrong type.
        """
        try:
            value: Value = self._decoder.decode(stored)
        except (msgspec.DecodeError, RecursionError) as error:
            message = (
                f"the stored data does not match the value type: {error}: {stored[:_SHOWN]!r}; the error's .stored "
                "attribute has the full data"
            )
            raise Undecodable(message, stored) from error
        return value
