"""Recovers the types that the class which saved a snapshot had declared, from the shape that the snapshot records.

A class with ``dict[str, Decimal]`` stores text and no corrections. A class with a bare dict, as after a rollback, needs
them, and so does `migrate_fields`. Scalars are recovered. Sets, tuples and records are only reported, because an older
program may as well have kept lists and dicts there.
"""

import re
from contextlib import suppress
from enum import Enum
from typing import Any, Final

import msgspec
from msgspec import msgpack

from raftkv.objects.machine.definition import MachineBase, definition_of
from raftkv.objects.machine.records import Correction, Shape, Step, TypedSaved, Types
from raftkv.objects.machine.shapes import enum_members, has_untyped_part, member_name, record_fields
from raftkv.objects.machine.typed_snapshots.corrections import (
    UNTYPED,
    Finder,
    HookRefused,
    missing_enum,
    place_of_state,
)
from raftkv.objects.machine.typed_snapshots.known_classes import describe
from raftkv.objects.machine.typed_snapshots.state_parts import STORED_AS_TEXT, Place, keys_by_step

_RECOVERED: Final = frozenset({*STORED_AS_TEXT, "enum"})


def types_for_loading(kind: type[MachineBase], saved: TypedSaved) -> tuple[Types | None, list[str]]:
    """Return the types of `saved` with those that `kind` no longer declares, and the paths whose types stay lost."""
    recorded, ours = saved.shape or {}, definition_of(kind).shape
    if not has_untyped_part(ours):
        return saved.types, []
    changed = (path for path, names in recorded.items() if ours.get(path) != names and "any" not in names)
    fields = set(map(_field_of, changed)) & ours.keys()
    if not fields:
        return saved.types, []
    recovery = _Recovery(kind, saved, everywhere=False)
    try:
        return recovery.types(fields), sorted(recovery.lost)
    except TypeError:  # records as the keys of a dict cannot be decoded without their type
        return saved.types, sorted(_newly_untyped(recorded, ours))


def types_for_migration(kind: type[MachineBase], saved: TypedSaved) -> Types | None:
    """Return the types of `saved` with those of all its declared scalars."""
    fields = {_field_of(path) for path, names in (saved.shape or {}).items() if not _RECOVERED.isdisjoint(names)}
    return _Recovery(kind, saved, everywhere=True).types(fields) if fields else saved.types


def _field_of(path: str) -> str:
    return re.split(r"\W", path, maxsplit=1)[0]


def _newly_untyped(recorded: Shape, ours: Shape) -> list[str]:
    known = {_field_of(path) for path in recorded}
    changed = {path: names for path, names in ours.items() if recorded.get(path) != names and _field_of(path) in known}
    return [path for path, names in changed.items() if has_untyped_part({path: names})]


class _Recovery:
    """One walk over the state of `saved`. Unless `everywhere`, it corrects only where `kind` accepts any value."""

    def __init__(self, kind: type[MachineBase], saved: TypedSaved, *, everywhere: bool) -> None:
        self.lost: set[str] = set()
        self._kind, self._saved, self._everywhere = kind, saved, everywhere
        self._shape: Shape = saved.shape or {}
        self._records = record_fields(self._shape)
        self._finder = Finder(kind, saved.types)
        self._known = {known: describe(known).members for known in self._finder.known.names}
        self._enums: dict[str, list[Any]] = {}

    def types(self, fields: set[str]) -> Types | None:
        """Return the snapshot's own types, with those that are recovered in `fields`."""
        root = Correction(parts={} if self._saved.types is None else dict(self._saved.types.fields))
        place = place_of_state(self._kind)
        for name, value in msgpack.decode(self._saved.state).items():
            if name in fields:
                step = msgpack.encode(name)
                self._add(root.parts, step, value, name, place.of_part(step))
        return self._finder.types(root) if root.parts else self._saved.types

    def _add(self, found: dict[Step, Correction], step: Step, value: Any, path: str, place: Place | None) -> None:
        """Complete `found[step]` for the plain `value` at `path`. `place` is None within an untyped value."""
        names = self._shape.get(path)
        if not names or "any" in names:
            return
        if place is not None and place.accepts_anything:
            place = None
        if isinstance(value, dict | list | tuple) and "enum" not in names:
            correction = self._of_collection(value, path, place, found.get(step) or Correction())
            if correction.parts or correction.keys:
                found[step] = correction
        elif step not in found and (place is None or self._everywhere) and (scalar := self._of_scalar(value, path)):
            found[step] = scalar

    def _of_collection(self, value: Any, path: str, place: Place | None, stored: Correction) -> Correction:
        names = self._shape[path]
        if stored.data and stored.tag in ("$set", "$frozenset"):  # it has its own copy of the members
            return stored
        if place is None and stored.tag is None and self._needs_declaration(value, path):
            self.lost.add(path)
        correction = msgspec.structs.replace(stored, parts=dict(stored.parts), keys=dict(stored.keys))
        is_dict = isinstance(value, dict)
        fields, elements = self._fields(value, path), f"{path}[]"
        for step, key in keys_by_step(value).items() if is_dict else enumerate(range(len(value))):
            inner = fields.get(key) or (elements if is_dict or elements in self._shape else f"{path}[{key}]")
            self._add(correction.parts, step, value[key], inner, place and place.of_part(step))
            if is_dict and not fields:
                self._add(correction.keys, step, key, f"{path}[key]", place and place.of_keys())
        if "set" in names and correction.parts:  # a loaded set has no positions
            correction.tag, correction.data = stored.tag or "$set", msgpack.encode(value)
        return correction

    def _fields(self, value: Any, path: str) -> dict[Any, str]:
        """Return the path of each field by its key or position, if `value` is a record."""
        if "record" not in self._shape[path] or not value:
            return {}
        is_dict = isinstance(value, dict)
        tagged = f"{path}({next(iter(value.values())) if is_dict else value[0]})"
        fields = self._records.get(tagged) or self._records.get(path, {})
        return fields if is_dict else dict(enumerate(fields.values(), start=tagged in self._records))

    def _needs_declaration(self, value: Any, path: str) -> bool:
        """A record may stay a dict if it was a TypedDict, or if the program has no class with any of its fields."""
        names = self._shape[path]
        if not isinstance(value, dict):
            return type(value).__name__ not in names
        if path in self._saved.typed_dicts:
            return False
        records = (fields for known, fields in self._known.items() if not issubclass(known, Enum))
        return "dict" not in names and any(not fields.keys().isdisjoint(value) for fields in records)

    def _of_scalar(self, value: Any, path: str) -> Correction | None:
        names = self._shape[path]
        if value is None or type(value).__name__ in names:
            return None
        kind = next((STORED_AS_TEXT[name] for name in names if name in STORED_AS_TEXT), None)
        if kind is not None and isinstance(value, str):
            return self._finder.find(msgspec.convert(value, kind), value, UNTYPED)
        if "enum" not in names:
            return None
        if path not in self._enums:
            self._enums[path] = [self._enum_for_hook(path)] if self._everywhere else self._enums_at(path)
        member = self._member_for_hook(value, path) if self._everywhere else self._member(value, path)
        return None if member is None else self._finder.find(member, value, UNTYPED)

    def _member(self, value: Any, path: str) -> Enum | None:
        """Return the member for `value`. It stays plain, and is not lost, if the program has no such enum."""
        enums = self._enums[path]
        if len(enums) == 1:
            with suppress(ValueError):
                member: Enum = enums[0](value)
                name = member_name(self._shape, path, value)
                if name == member.name or name not in enums[0].__members__:  # else it was renumbered
                    return member
        if enums:
            self.lost.add(path)
        return None

    def _member_for_hook(self, value: Any, path: str) -> Enum | None:
        """Return the member that has the saved name, or else a new one with `value`. A deleted member has neither."""
        [enum] = self._enums[path]
        member: Enum | None = enum.__members__.get(member_name(self._shape, path, value))
        if member is None:
            with suppress(ValueError, LookupError):  # the latter from an enum's `_missing_`
                if enum(value).name not in enum_members(self._shape, path).values():
                    member = enum(value)
        return member

    def _enum_for_hook(self, path: str) -> Any:
        """Return the enum that was saved at `path`: the one that the class names, or the only one that is similar.

        One that has both gained and lost names may be unrelated, and only share a common name such as ACTIVE.
        """
        missing = missing_enum(f"the enum that the field {path} had")
        if stated := getattr(self._kind, "saved_enums", {}).get(path):
            if any(kind is stated and issubclass(kind, Enum) for kind in self._known):
                return stated
            raise missing
        if not (related := self._related_enums(path)):
            raise missing
        if len(related) == 1 and all(related.values()):
            return next(iter(related))
        names = " or ".join(sorted(each.__name__ for each in related))
        raise HookRefused(
            f"the migration needs the enum that the field {path} had, which may be {names}, or one that you have "
            f"deleted and must define again; name it in the class {self._kind.__name__} with the line "
            f"`saved_enums = {{{path!r}: TheEnum}}`, or add that item to it"
        )

    def _enums_at(self, path: str) -> list[Any]:
        """Return the enums that may be the one saved at `path`. An unchanged one rules out the less similar ones."""
        members, related = enum_members(self._shape, path), self._related_enums(path)
        has_unchanged = any(self._known[kind] == members for kind in related)
        return [kind for kind, is_similar in related.items() if is_similar or not has_unchanged]

    def _related_enums(self, path: str) -> dict[Any, bool]:
        """Return the enums that share a name with the saved one, and whether each has only gained or only lost names."""
        saved, named = {*enum_members(self._shape, path).values()}, self._finder.known.names
        names = {kind: {*own.values()} for kind, own in self._known.items() if issubclass(kind, Enum) and named[kind]}
        return {kind: own <= saved or own >= saved for kind, own in names.items() if own & saved}
