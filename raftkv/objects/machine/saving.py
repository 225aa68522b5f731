"""Serialises a state, and verifies that it restores exactly before the commands that built it are discarded.

The plain form is used wherever it suffices, because every release reads it. Otherwise `corrections` are added.
"""

from typing import NamedTuple

import msgspec

from raftkv.objects.machine.alias_check import check_restorable
from raftkv.objects.machine.definition import MachineBase, definition_of, has_own_format
from raftkv.objects.machine.digests import difference
from raftkv.objects.machine.hidden_state import lost_attribute
from raftkv.objects.machine.loading import fields_of, restored, state_digest
from raftkv.objects.machine.records import CallHistory, Correction
from raftkv.objects.machine.type_check import changed_type
from raftkv.objects.machine.typed_snapshots import call_history
from raftkv.objects.machine.typed_snapshots.corrections import BUILT_IN, Corrector, Finder, place_of_state


class Serialised(NamedTuple):
    """A `state` with its `corrector` if it needs one, and the `copy` that they restore to.

    `conversion` describes a value that the copy has as an equal one of the declared type.
    """

    state: bytes
    corrector: Corrector | None
    copy: MachineBase
    conversion: str | None


def serialise(machine: MachineBase) -> Serialised:
    """Return `machine` in the plain form, or else in the typed one. Raise `ValueError` if neither restores it."""
    try:
        has_attributes = check_restorable(machine)
        return _verified(machine, machine.snapshot(), None, has_attributes)
    except ValueError:
        if has_own_format(type(machine)):
            raise
    return _with_types(machine)


def begin_history(kind: type[MachineBase], state: bytes) -> CallHistory | None:
    """Return a call history that starts at the plain `state`, or None if that is too large."""
    if len(state) > call_history.MAX_BYTES:
        return None
    return CallHistory(state, definition_of(kind).shape, state_digest(restored(kind, state)), [])


def _with_types(machine: MachineBase) -> Serialised:
    kind = type(machine)
    finder = Finder(kind)
    has_attributes = check_restorable(machine, corrected={*BUILT_IN, *finder.known.names})
    state = machine.snapshot()
    plain, place = fields_of(restored(kind, state)), place_of_state(kind)
    root = Correction()
    for name, value in fields_of(machine).items():
        step = msgspec.msgpack.encode(name)
        try:
            if correction := finder.find(value, plain[name], place.of_part(step)):
                root.parts[step] = correction
        except KeyError as error:
            raise ValueError(f"the field {name} would be restored with other contents") from error
        except (ValueError, TypeError, NameError) as error:
            raise ValueError(f"{error} (in the field {name})") from error
    return _verified(machine, state, Corrector(kind, finder.types(root)), has_attributes)


def _verified(machine: MachineBase, state: bytes, corrector: Corrector | None, has_attributes: bool) -> Serialised:
    kind = type(machine)
    copy = restored(kind, state, corrector)
    if has_own_format(kind):
        return Serialised(state, None, copy, None)
    fields, copies = fields_of(machine), fields_of(copy)
    conversion = changed_type(fields, copies)
    if conversion and (lost := changed_type(fields, copies, declared=definition_of(kind).state.type)):
        raise ValueError(f"{lost}; make the value and the annotation at that place agree")
    if path := difference(state_digest(machine), state_digest(copy)):
        raise ValueError(f"the field {path} would be restored with other contents")
    if has_attributes and (lost := lost_attribute(fields, copies)):
        raise ValueError(f"{lost} is in the state but is not a field, so it would not be restored")
    return Serialised(state, corrector, copy, conversion)
