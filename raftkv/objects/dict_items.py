"""Decodes the items of a `ReplicatedDict`. Every error names its key, and no item is left out unless the caller asks."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from raftkv.errors import InvalidRequest, Undecodable
from raftkv.objects.dict_keys import to_key
from raftkv.objects.values.json_values import FULL_DATA, JsonValues, Value

_BULK_ADVICE: Final = (
    "undecodable() lists such items, and skip_undecodable=True leaves them out of copy(), items(), scan(), at(), "
    "index() and watch()"
)


def with_bulk_advice(error: Undecodable) -> Undecodable:
    """Return the error of one item as that of a read of many."""
    return Undecodable(f"{error}. {_BULK_ADVICE}", error.stored, error.key)


class DictValues(JsonValues[Value]):
    """The values of a dict. Their places are their hash fields."""

    def key(self, field: bytes, stored: bytes | None) -> Any:
        """Return the key of an item. Raise `Undecodable` if another program wrote a field that no key has."""
        try:
            return to_key(field)
        except InvalidRequest as error:
            key = field.decode(errors="backslashreplace")
            raise Undecodable(f"an item of {self._name!r} is unreadable: {error}", stored, key) from error

    def read_all(self, fields: Mapping[bytes, bytes], *, skip: bool = False) -> dict[Any, Value]:
        """Return the items of `fields`. Raise `Undecodable` for one that does not fit, or with `skip` leave it out."""
        if (items := self._read_plain_items(fields)) is not None:
            return items
        items = {}
        for field, stored in fields.items():
            try:
                key = self.key(field, stored)
                items[key] = self.read(field, stored)
            except Undecodable as error:
                if not skip:
                    raise with_bulk_advice(error) from error.__cause__
        return items

    def peek_all(self, fields: Mapping[bytes, bytes]) -> tuple[dict[Any, Value], dict[Any, bytes]]:
        """Return the items that fit, and the stored data of the others. Like `peek`, it affects no later write."""
        if (items := self._read_plain_items(fields)) is not None:
            return items, {}
        items, others = {}, {}
        for field, stored in fields.items():
            try:
                key = self.key(field, stored)
                items[key] = self.peek(stored, field)
            except Undecodable as error:
                others[error.key] = stored
        return items, others

    def show_all(self, fields: Mapping[bytes, bytes]) -> dict[Any, object]:
        """Return the items for printing or comparing, with a placeholder for each value that does not fit."""
        items, others = self.peek_all(fields)
        return {**items, **{key: self.show(stored) for key, stored in others.items()}}

    def _read_plain_items(self, fields: Mapping[bytes, bytes]) -> dict[Any, Value] | None:
        with suppress(UnicodeDecodeError):  # a key is no string
            keys = list(map(bytes.decode, fields))
            if (values := self.read_plain(fields.values())) is not None:
                return dict(zip(keys, values, strict=True))
        return None

    def _undecodable(self, stored: bytes, place: object, reason: str) -> Undecodable:
        if not isinstance(place, bytes):
            return super()._undecodable(stored, place, reason)
        key = self.key(place, stored)
        what = f"the item {key!r:.200} of {self._name!r} does not match the value type"
        return Undecodable(f"{what}: {reason}; {FULL_DATA}", stored, key)
