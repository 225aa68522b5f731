"""Loads a saved state into a class that may have changed: whole, through the class's migration hook, or not at all.

A class that overrides `snapshot` or `restore` has its own format, and is responsible for it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from raftkv.errors import UnknownFormat
from raftkv.events import event_logger
from raftkv.objects.machine.definition import MachineBase, definition_of, has_own_format
from raftkv.objects.machine.digests import difference, digest_of
from raftkv.objects.machine.records import Digest, Saved
from raftkv.objects.machine.shapes import dropped_part, renumbered_member, retyped_field
from raftkv.objects.values.value_parts import with_defaults

_events = event_logger()


def restored(kind: type[MachineBase], state: bytes) -> MachineBase:
    """Return a new machine of class `kind` with the serialised `state`."""
    machine = kind()
    machine.restore(state)
    return machine


def fields_of(machine: MachineBase) -> dict[str, Any]:
    """Return the fields of `machine` by name."""
    return {name: getattr(machine, name) for name in definition_of(type(machine)).fields}


def state_digest(machine: MachineBase) -> Digest:
    """Return the digest of a machine that can be serialised."""
    return digest_of(fields_of(machine), definition_of(type(machine)).defaults)


def load(kind: type[MachineBase], saved: Saved, *, may_migrate: bool) -> tuple[MachineBase, bool]:
    """Return a machine with the state of `saved`, and whether the state was migrated.

    Raises:
        UnknownFormat: Part of the state would be dropped or changed.
    """
    machine, problem = _attempt(kind, saved)
    definition = definition_of(kind)
    if may_migrate and definition.migration is not None and not has_own_format(kind):
        removed = (saved.shape or {}).keys() - definition.shape.keys()
        retyped = retyped_field(saved.shape or {}, definition.shape)
        if problem or removed or retyped:
            # Even if the snapshot has nothing in a renamed field, the calls after it may.
            renamed = bool(removed and definition.shape.keys() - (saved.shape or {}).keys())
            state = _migrated(kind, definition.migration, saved.state, problem)
            if problem or (state is not None and (renamed or retyped or state != saved.state)):
                machine, problem = _attempt(kind, Saved({}, 0, state or b""))
                if machine is None:
                    raise UnknownFormat(f"the result of {kind.__name__}.migrate_state does not load whole: {problem}")
                return machine, True
    if machine is None:
        raise UnknownFormat(
            f"the snapshot does not match this {kind.__name__}: {problem}; undo the change of the class, or convert "
            "the state in a static method migrate_state"
        )
    return machine, False


def _migrated(kind: type, hook: Callable[[dict[str, Any]], object], state: bytes, problem: str | None) -> bytes | None:
    """Run the hook. It may fail on a state that has no `problem`, since it may be left over from an earlier change."""
    try:
        return msgspec.msgpack.encode(hook(msgspec.msgpack.decode(state)))
    except Exception as error:
        if problem:
            raise UnknownFormat(f"{kind.__name__}.migrate_state raised {error!r} on a state where {problem}") from error
        return None


def _attempt(kind: type[MachineBase], saved: Saved) -> tuple[MachineBase | None, str | None]:
    """Return (machine, None) if `saved` loads whole, or else (None, the reason)."""
    own_format = has_own_format(kind)
    shapes = {} if own_format else saved.shape or {}, definition_of(kind).shape
    if renumbered := renumbered_member(*shapes):
        return None, f"the field {renumbered}"
    try:
        machine = restored(kind, saved.state)
    except msgspec.DecodeError as error:
        retyped = retyped_field(*shapes)
        return None, f"the field {retyped} ({error})" if retyped else str(error)
    if own_format:
        return machine, None
    if saved.digest is not None:
        path = difference(saved.digest, state_digest(machine))
    else:
        path = dropped_part(saved.state, msgspec.msgpack.encode(with_defaults(fields_of(machine))), elements=True)
    if path is None:
        return machine, None
    if not _has_same_data(machine, saved.state):
        return None, f"the field {path} would be dropped or changed"
    if saved.shape == definition_of(kind).shape:  # equal types and data: the values differ in an omitted default
        _events.warning("default_changed", machine=kind.__name__, field=path)
    return machine, None


def _has_same_data(machine: MachineBase, state: bytes) -> bool:
    """Return whether `machine` stores the fields of `state` unchanged, as when a record class has replaced a dict."""
    try:
        ours, theirs = msgspec.msgpack.decode(machine.snapshot()), msgspec.msgpack.decode(state)
    except (TypeError, ValueError, RecursionError):  # see `dropped_part`
        return False
    return bool(theirs.items() <= ours.items())
