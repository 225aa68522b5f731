"""Typed snapshots: the corrections that turn a plainly restored state into the exact one.

MessagePack stores a Decimal as text and a tuple as a list, and only an annotation brings them back. A typed snapshot has
the same data as a plain one, and a sparse tree with a `Correction` for each part that comes back as another type.

- Only the types of `BUILT_IN` and of `known_classes` are built.
- A type that was declared after the snapshot outranks a correction, unless that gives a subclass of it.
- `saving` verifies that the corrections restore the state, so this module need not recognize what they cannot.
"""

from collections import Counter, OrderedDict, defaultdict
from contextlib import suppress
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache
from typing import Any, Final
from uuid import UUID

from msgspec import Struct, ValidationError, inspect, msgpack, structs

from raftkv.errors import UnknownFormat
from raftkv.objects.machine.definition import MachineBase, definition_of
from raftkv.objects.machine.records import Correction, Step, StoredClass, Tag, Types
from raftkv.objects.machine.shapes import dropped_part
from raftkv.objects.machine.type_check import changed_type, zone_of
from raftkv.objects.machine.typed_snapshots.known_classes import KnownClasses, describe
from raftkv.objects.machine.typed_snapshots.record_drafts import construct, decode_draft, has_moved_fields
from raftkv.objects.machine.typed_snapshots.state_parts import (
    Place,
    fields_by_step,
    keys_by_step,
    parts_by_step,
    stored_items,
)
from raftkv.objects.values import tagged_json
from raftkv.objects.values.value_parts import DICTS, SCALARS, with_defaults
from raftkv.support.dates import date, datetime

_SEQUENCES: Final = (list, tuple, set, frozenset)
_MAPPINGS: Final[tuple[type, ...]] = (*DICTS, Counter, OrderedDict, defaultdict)
_LEAVES: Final = (str, int, float, bool, bytes, bytearray, Decimal, UUID, date, datetime, time, timedelta)
BUILT_IN: Final[dict[type, str]] = {kind: f"${kind.__name__.lower()}" for kind in (*_SEQUENCES, *_MAPPINGS, *_LEAVES)}
"""The tag of each built-in type, as in `tagged_json`."""
UNTYPED: Final = Place()


class HookRefused(UnknownFormat):
    """A migration's hook was not run, because it would misread a value. No replay may stand in for it."""


class Finder:
    """Finds the corrections for a state of the machine class `kind`, adding to the classes of `earlier` ones."""

    def __init__(self, kind: type[MachineBase], earlier: Types | None = None) -> None:
        self.known = KnownClasses(kind)
        self._tags: dict[type, Tag] = dict(BUILT_IN)
        self._classes = [] if earlier is None else list(earlier.classes)
        self._names = self.known.own_names() if earlier is None else earlier.known_names

    def types(self, root: Correction | None) -> Types:
        """Return the stored form of the correction of a whole state."""
        return Types({} if root is None else root.parts, self._classes, self._names if self._classes else [])

    def find(self, value: Any, loaded: Any, place: Place) -> Correction | None:
        """Return what turns `loaded`, the plain copy of `value` at `place`, into an exact one. None if it is exact.

        Raises:
            ValueError, TypeError, KeyError: No correction does that.
        """
        kind: Any = type(value)
        if kind is type(loaded) and kind in SCALARS:
            return None
        if isinstance(value, datetime | time):
            return self._find_in_time(value, loaded, place)
        if kind in (set, frozenset):
            return self._find_in_set(value, loaded, place)
        correction = Correction()
        if kind is not type(loaded):
            correction = self._retyping(kind, loaded, place)
            if kind in _MAPPINGS:
                correction.factory, correction.order = self._factory(value), _own_order(value)
            elif kind not in _SEQUENCES:
                data = msgpack.encode(value)
                if data != msgpack.encode(loaded):
                    correction.data = data
                if kind in _LEAVES or isinstance(value, Enum):
                    return correction
                loaded, place = _record_or_draft(kind, self._classes[int(self._tags[kind])], data), place_of(kind)
        self._find_in_parts(value, loaded, place, correction)
        return correction if correction.tag is not None or correction.parts or correction.keys else None

    def of_collection(self, value: object) -> Correction:
        """Return the correction of a collection or record at an untyped place, without those of its parts."""
        if type(value) in (list, dict):
            return Correction()
        try:
            return Correction(self._tag(type(value)), factory=self._factory(value))
        except ValueError:
            return Correction()

    def _retyping(self, kind: type, loaded: object, place: Place) -> Correction:
        return Correction(self._tag(kind), declared=_type_name(loaded) if place.is_typed else "")

    def _tag(self, kind: Any) -> Tag:
        if kind not in self._tags:
            if kind not in self.known.names:
                raise ValueError(f"the state needs {kind!r}, which a snapshot cannot name")
            self._tags[kind] = len(self._classes)
            self._classes.append(describe(kind))
        return self._tags[kind]

    def _find_in_parts(self, value: object, loaded: Any, place: Place, correction: Correction) -> None:
        copies = parts_by_step(loaded)
        for step, part in parts_by_step(value).items():
            if inner := self.find(part, copies[step], place.of_part(step)):
                correction.parts[step] = inner
        if isinstance(value, DICTS) and set(map(type, [*value, *loaded])) not in ({str}, {int}):
            copies = keys_by_step(loaded)
            for step, key in keys_by_step(value).items():
                if inner := self.find(key, copies[step], place.of_keys()):
                    correction.keys[step] = inner

    def _find_in_time(self, value: datetime | time, loaded: Any, place: Place) -> Correction | None:
        if type(value) is type(loaded) and zone_of(value) == zone_of(loaded) and not value.fold:
            return None
        correction = self._retyping(type(value), loaded, place)
        correction.data = tagged_json.encode(value)
        copy = tagged_json.decode(correction.data)
        if (zone_of(copy), copy.tzname()) != (zone_of(value), value.tzname()):
            raise ValueError(f"a {_type_name(value)} in the zone {value.tzinfo} is in the state; use UTC or a ZoneInfo")
        return correction

    def _find_in_set(self, value: Any, loaded: object, place: Place) -> Correction | None:
        """A loaded set has no positions, so one whose members need corrections has its own copy of them."""
        correction = self._retyping(type(value), loaded, place)
        if changed_type({"": frozenset(value)}, {"": _members(loaded)}) is None:
            return None if type(value) is type(loaded) else correction
        members = list(value)
        correction.data = msgpack.encode(members)
        self._find_in_parts(members, msgpack.decode(correction.data), UNTYPED, correction)
        correction.has_typed_members = place.of_part(0).is_typed
        return correction

    def _factory(self, value: object) -> Tag | None:
        factory = value.default_factory if isinstance(value, defaultdict) else None
        return None if factory is None else self._tag(factory)


def _own_order(items: dict[Any, Any]) -> list[Step]:
    """Return the order of an OrderedDict, if it is not the stored one."""
    if list(items) == [key for key, _ in stored_items(items)]:
        return []
    steps = {key: step for step, key in keys_by_step(items).items()}
    return [steps[key] for key in items]


class Corrector:
    """Applies `types` to machines of class `kind`, which may have changed since they were saved.

    Args:
        migrated: Whether a migration has seen the values. Those that no longer fit their class then stay plain.
        accepted: Whether the program accepts the same without a migration.

    Attributes:
        left_plain: The classes or collections whose values stayed plain, because the program has changed them.
        has_dropped: Whether a record has lost a stored field, or its value.
    """

    def __init__(
        self, kind: type[MachineBase], types: Types, *, migrated: bool = False, accepted: bool = False
    ) -> None:
        self.types = types
        self.left_plain: set[str] = set()
        self.has_dropped = False
        self._migrated = migrated
        self._may_convert = migrated or accepted
        known = KnownClasses(kind)
        self._kinds: dict[Tag, Any] = {tag: built_in for built_in, tag in BUILT_IN.items()}
        for number, stored in enumerate(types.classes):
            self._kinds[number] = known.find(stored, types.known_names)

    def correct(self, machine: MachineBase) -> None:
        """Correct the plainly restored `machine`. Raise `ValidationError` if the corrections do not fit it."""
        try:
            self._apply(Correction(parts=self.types.fields), machine, place_of_state(type(machine)))
        except ValidationError:
            raise
        except (ValueError, TypeError, LookupError, NameError, ArithmeticError, RecursionError) as error:
            raise ValidationError(f"the stored types do not fit the state: {error!r}") from error

    def is_scalar(self, tag: Tag) -> bool:
        """Return whether `tag` stands for an enum, or for a built-in type without parts."""
        return self.types.classes[tag].is_enum if isinstance(tag, int) else self._kinds[tag] in _LEAVES

    def place_of_record(self, tag: Tag, plain: object) -> Place | None:
        """Return the place of the record that was stored as `plain`, if its class still describes it."""
        kind = self._kinds[tag]
        if (
            isinstance(tag, str)
            or kind is None
            or has_moved_fields(kind, self.types.classes[tag], msgpack.encode(plain))
        ):
            return None
        return place_of(kind)

    def corrected_scalar(self, correction: Correction, plain: object) -> object:
        """Return the value that was stored as `plain` for a hook, or `plain` itself if it was a member that is gone."""
        if isinstance(correction.tag, int) and self._kinds[correction.tag] is None:
            raise missing_enum(f"the enum {self.types.classes[correction.tag].name}")
        try:
            return self._apply(correction, plain, UNTYPED)
        except Exception:  # an enum's `_missing_` may raise anything for a deleted member
            return plain

    def _apply(self, correction: Correction | None, loaded: Any, place: Place) -> Any:
        if correction is None:
            return loaded
        if correction.tag is None:
            return self._with_parts(correction, loaded, place)
        kind = self._kinds[correction.tag]
        is_outranked = _is_outranked(correction, kind, loaded, place)
        if kind in (set, frozenset):
            return self._set(correction, type(loaded) if is_outranked else kind, loaded, place)
        if is_outranked:
            return self._with_parts(correction, loaded, place)
        if kind in _SEQUENCES:
            return kind(self._with_parts(correction, loaded, place))
        if kind in _MAPPINGS:
            return self._mapping(correction, kind, loaded, place)
        if kind in (datetime, time):
            return tagged_json.decode(correction.data)
        data = correction.data or msgpack.encode(loaded)
        if isinstance(correction.tag, str):
            return _decoder(kind).decode(data)
        stored = self.types.classes[correction.tag]
        value = self._member(stored, kind, data) if stored.is_enum else self._record(correction, stored, kind, data)
        if value is None:
            self.left_plain.add(stored.name)
            return self._with_parts(correction, loaded, place)
        return value

    def _with_parts(self, correction: Correction, loaded: Any, place: Place) -> Any:
        """Return `loaded` with its parts corrected. A part that the class has dropped is left to `loading`."""
        if not (correction.parts or correction.keys):
            return loaded
        if isinstance(loaded, set | frozenset):  # it was stored as a sequence, whose positions are gone
            if not place.of_part(0).is_typed:
                self.left_plain.add("a sequence that is now a set")
            return loaded
        parts = parts_by_step(loaded)
        steps = [step for step in correction.parts if step in parts]
        for step in steps:
            parts[step] = self._apply(correction.parts[step], parts[step], place.of_part(step))
        if isinstance(loaded, DICTS):
            keys: Any = [key for key, _ in stored_items(loaded)]
            if correction.keys:
                pairs = zip(parts, keys, strict=True)
                keys = [self._apply(correction.keys.get(step), key, place.of_keys()) for step, key in pairs]
            if not isinstance(loaded, dict):
                return type(loaded)(zip(keys, parts.values(), strict=True))
            loaded.clear()  # in place, because a constructor may have chosen its type
            for key, part in zip(keys, parts.values(), strict=True):
                loaded[key] = part
        elif isinstance(loaded, list | tuple):
            return getattr(type(loaded), "_make", type(loaded))(parts.values())
        else:
            names = fields_by_step(loaded)
            assign = structs.force_setattr if isinstance(loaded, Struct) else object.__setattr__  # it may be frozen
            for step in steps:
                assign(loaded, names[step], parts[step])
        return loaded

    def _set(self, correction: Correction, kind: Any, loaded: Any, place: Place) -> Any:
        if kind not in (set, frozenset):
            return self._with_parts(correction, loaded, place)
        if not correction.data:
            return kind(loaded)
        members = msgpack.decode(correction.data)
        if place.of_part(0).is_typed and not correction.has_typed_members:
            declared = {msgpack.encode(member): member for member in loaded}
            stored = list(map(msgpack.encode, members))
            if declared.keys() >= set(stored):
                return kind(self._with_parts(correction, [declared[member] for member in stored], place))
        return kind(self._with_parts(correction, members, UNTYPED))

    def _mapping(self, correction: Correction, kind: Any, loaded: Any, place: Place) -> Any:
        steps: list[Step] = list(keys_by_step(loaded))
        items = self._with_parts(correction, loaded, place)
        if correction.order:
            pairs = dict(zip(steps, items.items(), strict=True))
            items = dict(pairs[step] for step in correction.order if step in pairs) | items
        if kind is not defaultdict:
            return kind(items)
        factory = None if correction.factory is None else self._kinds[correction.factory]
        if factory is None and isinstance(correction.factory, int):
            self.left_plain.add(self.types.classes[correction.factory].name)
        return defaultdict(factory, items)

    def _member(self, stored: StoredClass, kind: type[Enum] | None, data: bytes) -> Enum | None:
        """Return the member of an enum, or None if the enum or the member is gone."""
        if kind is None:
            return None
        value = msgpack.decode(data)
        value = tuple(value) if isinstance(value, list) else value
        name = stored.members.get(repr(value), "")
        if name in kind.__members__ and kind[name].value != value:
            if self._may_convert:
                return kind[name]
            raise ValidationError(f"{stored.name}.{name} changed from {value!r} to {kind[name].value!r}")
        try:
            member = kind(value)
        except ValueError:
            return None
        is_another = name and name not in kind.__members__ and member.name in stored.members.values()
        return None if is_another else member

    def _record(self, correction: Correction, stored: StoredClass, kind: Any, data: bytes) -> object:
        if kind is None:
            if self._may_convert:
                return None
            raise ValidationError(f"it has a record of the class {stored.name}, which this program lacks")
        has_moved = not self._migrated and has_moved_fields(kind, stored, data)
        record: Any = decode_draft(kind, stored, data) if has_moved else _record_or_draft(kind, stored, data)
        if not isinstance(record, kind):
            draft_class: Any = type(record)
            return construct(kind, self._with_parts(correction, record, place_of(draft_class)))
        if data != msgpack.encode(record) and _loses_data(data, msgpack.encode(with_defaults(record))):
            self.has_dropped = True
        return self._with_parts(correction, record, place_of(kind))


def missing_enum(which: str) -> HookRefused:
    """Return the refusal to give a hook the bare values of an enum, with which it could not find its members."""
    return HookRefused(
        f"the migration needs {which}, which this program lacks or has twice; until the state is migrated, define or "
        "import that enum once in the machine's module, with the members that were saved"
    )


def _loses_data(stored: bytes, loaded: bytes) -> bool:
    """Return whether a loaded record lacks a stored part, or its constructor has changed a number or a text."""
    if dropped_part(stored, loaded, elements=True):
        return True
    try:
        before, after = (parts_by_step(msgpack.decode(data)) for data in (stored, loaded))
    except TypeError, ValueError, RecursionError:  # see `dropped_part`
        return False
    pairs = ((value, after.get(step)) for step, value in before.items() if type(value) in SCALARS)
    return any(type(old) is type(new) and repr(old) != repr(new) for old, new in pairs)


def _record_or_draft(kind: Any, stored: StoredClass, data: bytes) -> object:
    try:
        return _decoder(kind).decode(data)
    except Exception:  # a constructor may raise anything
        return decode_draft(kind, stored, data)


def attach_record_data(types: Types, state: bytes) -> None:
    """Give the correction of each record its part of `state`. A newly declared base class would decode too little."""
    records = {number for number, stored in enumerate(types.classes) if not stored.is_enum}
    pending: list[tuple[Correction, object]] = [(Correction(parts=types.fields, data=state), None)] if records else []
    while pending:
        correction, value = pending.pop()
        with suppress(TypeError, ValueError, RecursionError):  # see `dropped_part`
            if correction.data and correction.parts:
                value = msgpack.decode(correction.data)
            if correction.tag in records and not correction.data:
                correction.data = msgpack.encode(value)
            parts = parts_by_step(value) if correction.parts else {}
            pending += [(inner, parts[step]) for step, inner in correction.parts.items() if step in parts]


def _is_outranked(correction: Correction, kind: type | None, loaded: object, place: Place) -> bool:
    """Return whether an annotation that is newer than `correction` has given `loaded` its type."""
    if not place.is_typed or correction.declared == _type_name(loaded):
        return False
    return kind is None or not issubclass(kind, type(loaded))


def _type_name(value: object) -> str:
    return type(value).__name__


def _members(loaded: Any) -> object:
    """Return the members of a loaded collection as a frozenset, or None if they cannot be in one."""
    try:
        return frozenset(loaded)
    except TypeError:
        return None


def place_of_state(kind: type[MachineBase]) -> Place:
    """Return the place of the whole state of a machine."""
    fields: Any = definition_of(kind).state.type
    return place_of(fields)


@cache
def place_of(kind: Any) -> Place:
    """Return the place of a value that is declared as `kind`."""
    return Place(inspect.type_info(kind))


@cache
def _decoder(kind: Any) -> msgpack.Decoder[Any]:
    return msgpack.Decoder(kind)
