"""Loads a saved state into a class that may have changed: whole, through the class's migration hook, or not at all.

A class that overrides `snapshot` or `restore` has its own format, and is responsible for it.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from raftkv.errors import UnknownFormat
from raftkv.objects.machine.definition import MachineBase, definition_of, has_own_format
from raftkv.objects.machine.digests import difference, digest_of
from raftkv.objects.machine.records import Digest, TypedSaved
from raftkv.objects.machine.shapes import dropped_part, has_untyped_part, renumbered_member, retyped_field
from raftkv.objects.machine.typed_snapshots import migration
from raftkv.objects.machine.typed_snapshots.corrections import Corrector, HookRefused, attach_record_data
from raftkv.objects.machine.typed_snapshots.declared_types import types_for_loading, types_for_migration
from raftkv.objects.values.value_parts import with_defaults
from raftkv.support.events import event_logger

_events = event_logger()


class Loaded(NamedTuple):
    """A loaded `machine`, the `state` and `corrector` that restore it again, and whether it was `migrated`.

    `lost_types` names the classes and fields whose values were loaded without their types.
    """

    machine: MachineBase
    state: bytes
    corrector: Corrector | None
    migrated: bool
    lost_types: tuple[str, ...] = ()


def restored(kind: type[MachineBase], state: bytes, corrector: Corrector | None = None) -> MachineBase:
    """Return a new machine of class `kind` with the serialised `state`."""
    machine = kind()
    machine.restore(state)
    if corrector is not None:
        corrector.correct(machine)
    return machine


def fields_of(machine: MachineBase) -> dict[str, Any]:
    """Return the fields of `machine` by name."""
    return {name: getattr(machine, name) for name in definition_of(type(machine)).fields}


def state_digest(machine: MachineBase) -> Digest:
    """Return the digest of a machine that can be serialised."""
    return digest_of(fields_of(machine), definition_of(type(machine)).defaults)


def load(kind: type[MachineBase], saved: TypedSaved, *, may_migrate: bool, accept_changes: bool = False) -> Loaded:
    """Return a machine with the state of `saved`.

    With `accept_changes`, the untyped enums and records of a typed snapshot follow their edited classes, as they would
    in a replay of the journal.

    Raises:
        UnknownFormat: Part of the state would be dropped or changed.
    """
    loaded, problem = _attempt(kind, saved)
    definition = definition_of(kind)
    if may_migrate and definition.migration is not None and not has_own_format(kind):
        removed = (saved.shape or {}).keys() - definition.shape.keys()
        retyped = retyped_field(saved.shape or {}, definition.shape)
        if problem or removed or retyped:
            # Even if the snapshot has nothing in a renamed field, the calls after it may.
            renamed = bool(removed and definition.shape.keys() - (saved.shape or {}).keys())
            result = _migrated(kind, definition.migration, saved, problem)
            if result is not None and (problem or renamed or retyped or result.state != saved.state):
                loaded, problem = _attempt(kind, result, migrated=True)
                if loaded is None:
                    raise UnknownFormat(
                        f"the result of the migration of {kind.__name__} does not load whole: {problem}; correct the hook"
                    )
    if loaded is None and may_migrate and accept_changes and saved.types is not None:
        loaded, _ = _attempt(kind, msgspec.structs.replace(saved, digest=None), accepted=True)
    if loaded is None:
        raise UnknownFormat(
            f"the snapshot does not match this {kind.__name__}: {problem}; undo the change of the class, or convert "
            "the state in a static method migrate_fields"
        )
    return loaded


def _migrated(
    kind: type[MachineBase], hook: Callable[[dict[str, Any]], object], saved: TypedSaved, problem: str | None
) -> TypedSaved | None:
    """Run the hook. It may fail on a state that has no `problem`, since it may be left over from an earlier change."""
    try:
        types = types_for_migration(kind, saved)
        keeps_types = saved.types is not None or has_untyped_part(definition_of(kind).shape)
        if types is None and not keeps_types:
            return TypedSaved({}, 0, msgspec.msgpack.encode(hook(msgspec.msgpack.decode(saved.state))))
        state, types = migration.migrate(kind, hook, saved.state, types)
        return TypedSaved({}, 0, state, types=types if keeps_types else None)
    except HookRefused:
        raise
    except Exception as error:
        if problem:
            raise UnknownFormat(
                f"the migration of {kind.__name__} raised {error!r} on a state where {problem}; correct the hook"
            ) from error
        return None


def _attempt(
    kind: type[MachineBase], saved: TypedSaved, *, migrated: bool = False, accepted: bool = False
) -> tuple[Loaded | None, str | None]:
    """Return (the result, None) if `saved` loads whole, or else (None, the reason)."""
    own_format = has_own_format(kind)
    shapes = {} if own_format else saved.shape or {}, definition_of(kind).shape
    if renumbered := renumbered_member(*shapes):
        return None, f"the field {renumbered}"
    corrector = None
    types, undeclared = (saved.types, []) if own_format else types_for_loading(kind, saved)
    if types is not None:
        attach_record_data(types, saved.state)
        corrector = Corrector(kind, types, migrated=migrated, accepted=accepted)
    try:
        machine = restored(kind, saved.state, corrector)
    except msgspec.DecodeError as error:
        retyped = retyped_field(*shapes)
        return None, f"the field {retyped} ({error})" if retyped else str(error)
    if not own_format and (path := _changed_field(machine, saved, corrector)) is not None:
        return None, f"the field {path} would be dropped or changed"
    state = machine.snapshot() if migrated and corrector is None else saved.state
    lost = [*sorted(corrector.left_plain if corrector else ()), *(f"the field {path}" for path in undeclared)]
    return Loaded(machine, state, corrector, migrated or accepted, tuple(lost)), None


def _changed_field(machine: MachineBase, saved: TypedSaved, corrector: Corrector | None) -> str | None:
    """Return the path of a field of `saved` that the loaded `machine` lacks, or has with other contents."""
    kind = type(machine)
    if saved.digest is not None:
        path = difference(saved.digest, state_digest(machine))
    else:
        path = dropped_part(saved.state, msgspec.msgpack.encode(with_defaults(fields_of(machine))), elements=True)
    if path is None:
        return None
    if corrector is not None and corrector.has_dropped:
        return path
    if not _has_same_data(machine if corrector is None else restored(kind, saved.state), saved.state):
        return path
    if saved.shape == definition_of(kind).shape:  # equal types and data: the values differ in an omitted default
        _events.warning("default_changed", machine=kind.__name__, field=path)
    return None


def _has_same_data(machine: MachineBase, state: bytes) -> bool:
    """Return whether `machine` stores the fields of `state` unchanged, as when a record class has replaced a dict."""
    try:
        ours, theirs = msgspec.msgpack.decode(machine.snapshot()), msgspec.msgpack.decode(state)
    except TypeError, ValueError, RecursionError:  # see `dropped_part`
        return False
    return bool(theirs.items() <= ours.items())
