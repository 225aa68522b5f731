"""Python values as JSON, and back.

A value is accepted only if it comes back without loss (`round_trip` has the rules). If the object was given a type for its values, msgspec
also checks each value against it, when it is written and when it is read.
"""

from __future__ import annotations

from typing import Any, Final, Generic, TypeVar

import msgspec

from raftkv.errors import InvalidRequest, InvalidSettings, Undecodable
from raftkv.objects.round_trip import check_round_trip

Value = TypeVar("Value")
_SHOWN: Final = 60


class JsonValues(Generic[Value]):
    """The values of one object.

    Args:
        kind: their type, anything that msgspec knows: a Struct, a dataclass, ``list[int]``, …; None for whatever JSON has.

    Raises:
        InvalidSettings: msgspec does not know the type.
    """

    def __init__(self, kind: type[Value] | None) -> None:
        try:
            self._decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(Any if kind is None else kind)
        except TypeError as error:
            raise InvalidSettings(f"values cannot be of the type {kind}: {error}") from error

    def encode(self, value: Value) -> bytes:
        """`value` as it is stored.

        Raises:
            InvalidRequest: it would not come back as it is, or is not of the type.
        """
        try:
            stored = msgspec.json.encode(value)
            check_round_trip(value, self._decoder.decode(stored))
        except (TypeError, ValueError, RecursionError) as error:  # msgspec's own errors are ValueErrors
            raise InvalidRequest(f"a value of the type {type(value).__name__} cannot be stored: {error}") from error
        return stored

    def decode(self, stored: bytes) -> Value:
        """The value that is stored as `stored`.

        Raises:
            Undecodable: it is not JSON, or not of the type: something else has written it.
        """
        try:
            value: Value = self._decoder.decode(stored)
        except (msgspec.DecodeError, RecursionError) as error:
            message = f"what was stored is not of the type of the values: {error}: {stored[:_SHOWN]!r}; the error has all of it as .stored"
            raise Undecodable(message, stored) from error
        return value
