"""Carries the types of a typed snapshot through `migrate_state`.

The hook gets plain values, as from any snapshot. Each that has a correction is an instance of a subclass which holds it,
so a value gets its type back wherever the hook moves it. A value that the hook creates keeps its own type.

A hook may take such a scalar for the original. So it equals the original, and arithmetic on its text is refused, as
is a search for it in a set or dict of originals.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Final, NoReturn

from msgspec import msgpack
from msgspec.structs import replace

from raftkv.dates import datetime
from raftkv.objects.machine.definition import MachineBase
from raftkv.objects.machine.records import Correction, Types
from raftkv.objects.machine.typed_snapshots.corrections import UNTYPED, Corrector, Finder
from raftkv.objects.machine.typed_snapshots.member_lookups import MemberLookups
from raftkv.objects.machine.typed_snapshots.state_parts import keys_by_step, parts_by_step, step_of
from raftkv.objects.values import tagged_json
from raftkv.objects.values.record_fields import field_names
from raftkv.objects.values.value_parts import as_stored


class _Scalar:
    """Mixin for a plain scalar that also equals the `original`, such as an enum's member or a UUID."""

    original: Any
    lookups: MemberLookups

    def __eq__(self, other: object) -> bool:
        if isinstance(self.original, Enum):  # an IntEnum's member compares by value, even if it has been renumbered
            if other is self.original and not isinstance(other, _SCALARS):
                self.lookups.note_match()
                return True
            return super().__eq__(other)
        if isinstance(other, Enum) and type(self.original) in _SCALARS:  # the new class does not name its enum
            other = other.value
        if super().__eq__(other) is True:
            return True
        if self.original == (other.original if isinstance(other, _Scalar) else other):
            self.lookups.note_match()
            return True
        return NotImplemented

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return self.lookups.choose_hash(self.original, super().__hash__())


class _QuantityText(_Scalar, str):
    """The text of a Decimal or timedelta. A plain str would be repeated, concatenated, and sorted by its digits."""

    def __mul__(self, other: object) -> NoReturn:
        self._refuse()

    def __rmul__(self, other: object) -> NoReturn:
        self._refuse()

    def __add__(self, other: str) -> str:
        if isinstance(other, _QuantityText):
            self._refuse()
        return str(self) + other

    def __lt__(self, other: str) -> bool:
        return self.original < other.original if isinstance(other, _QuantityText) else super().__lt__(other)

    def __le__(self, other: str) -> bool:
        return self.original <= other.original if isinstance(other, _QuantityText) else super().__le__(other)

    def __gt__(self, other: str) -> bool:
        return self.original > other.original if isinstance(other, _QuantityText) else super().__gt__(other)

    def __ge__(self, other: str) -> bool:
        return self.original >= other.original if isinstance(other, _QuantityText) else super().__ge__(other)

    def _refuse(self) -> NoReturn:
        name = type(self.original).__name__
        raise TypeError(f"migrate_state gets a {name} as text; call msgspec.convert(value, {name}) first")


_SCALARS: Final = (str, int, float, bytes)
_CARRIERS: Final[dict[type, type]] = {
    **{kind: type(kind.__name__, (_Scalar, kind), {}) for kind in _SCALARS},
    **{kind: type(kind.__name__, (kind,), {}) for kind in (list, tuple, dict)},
}
_QUANTITY_CARRIER: Final = type("str", (_QuantityText,), {})
_PLAIN: Final[dict[type, type]] = {carrier: kind for kind, carrier in _CARRIERS.items()} | {_QUANTITY_CARRIER: str}


def migrate(
    kind: type[MachineBase], hook: Callable[[dict[str, Any]], object], state: bytes, types: Types | None
) -> tuple[bytes, Types]:
    """Return the state that `hook` makes of `state`, and its types.

    Raises:
        TypeError: The result depends on a search for a plain value among originals, which misses.
        Exception: Anything that the hook raises.
    """
    stored = types or Types({}, [], [])
    corrector = Corrector(kind, stored, migrated=True)

    def run(lookups: MemberLookups) -> tuple[bytes, Types]:
        finder = Finder(kind, types)
        result = hook(_attached(msgpack.decode(state), Correction(parts=stored.fields), corrector, lookups))
        plain, correction = _detached(result, finder)
        return msgpack.encode(plain), finder.types(correction)

    migrated = run(usual := MemberLookups())
    for site in usual.hashed:
        probe = MemberLookups(site)
        try:
            other, _ = run(probe)
        except Exception:  # a lookup by the plain value misses in this run
            other = b""
        if probe.matches - usual.matches and other != migrated[0]:
            raise TypeError(
                "migrate_state gets an enum's member as its value, and a UUID, Decimal, date or time as text, so a lookup "
                "in a set or dict misses; convert first, as in Status(value) in {Status.DONE} or str(day) in saved_days"
            )
    return migrated


def _attached(value: Any, correction: Correction | None, corrector: Corrector, lookups: MemberLookups) -> Any:
    """Return `value` with each corrected part in a carrier."""
    if correction is None:
        return value
    parts = {
        step: _attached(part, correction.parts.get(step), corrector, lookups)
        for step, part in parts_by_step(value).items()
    }
    if isinstance(value, dict):
        keys = keys_by_step(value)
        value = {
            _attached(keys[step], correction.keys.get(step), corrector, lookups): parts[step]
            for step in correction.order or keys
        }
    elif isinstance(value, list | tuple):
        value = type(value)(parts.values())
    elif isinstance(value, datetime):  # the same instant, in its own zone
        return tagged_json.decode(correction.data)
    if correction.tag is None or type(value) not in _CARRIERS:
        return value
    original = corrector.corrected_scalar(correction, value) if type(value) in _SCALARS else None
    is_quantity = isinstance(value, str) and isinstance(original, Decimal | timedelta)
    carrier = _QUANTITY_CARRIER(value) if is_quantity else _CARRIERS[type(value)](value)
    carrier.correction, carrier.original, carrier.lookups = correction, original, lookups
    return carrier


def _detached(value: Any, finder: Finder) -> tuple[Any, Correction | None]:
    """Return `value` without carriers, and its correction."""
    is_carrier, is_record = type(value) in _PLAIN, field_names(value) is not None
    if not is_record and not isinstance(value, dict | list | tuple | set | frozenset):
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
    if not isinstance(contents, dict):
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
