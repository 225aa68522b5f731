"""A copy of a *flat* state, from which a rollback starts much sooner than from the serialised one.

A state is flat if each field is an immutable scalar, or a built-in container of those that no other field shares.
A shallow copy of each container is then a complete copy. Only exact types count, because a subclass may hold more.
"""

from copy import copy
from datetime import time, timedelta
from decimal import Decimal
from typing import Any, Final, NamedTuple

from raftkv.objects.machine.definition import MachineBase, definition_of, has_own_format
from raftkv.support.dates import date, datetime

_SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes, Decimal, date, datetime, time, timedelta})
_CONTAINERS: Final = frozenset({dict, list, set, tuple, frozenset})


class FlatCopy(NamedTuple):
    """The `fields` of a state, after the number of `commands` since it was saved."""

    fields: dict[str, Any]
    commands: int

    def machine(self, kind: type[MachineBase]) -> MachineBase:
        """Return a new machine of class `kind` with this state."""
        machine = kind()
        for name, value in self.fields.items():
            setattr(machine, name, copy(value))
        return machine


def flat_copy(machine: MachineBase, commands: int) -> FlatCopy | None:
    """Return a copy of the state of `machine`, or None if it is not flat."""
    if has_own_format(type(machine)):
        return None
    # A field that is not a plain attribute gives the machine itself, which is not flat.
    fields = {name: vars(machine).get(name, machine) for name in definition_of(type(machine)).fields}
    containers = [value for value in fields.values() if type(value) not in _SCALARS]
    if len(set(map(id, containers))) < len(containers) or not all(map(_is_flat, containers)):
        return None
    return FlatCopy({name: copy(value) for name, value in fields.items()}, commands)


def _is_flat(container: Any) -> bool:
    return (
        type(container) in _CONTAINERS
        and (type(container) is not dict or _SCALARS.issuperset(map(type, container.values())))
        and _SCALARS.issuperset(map(type, container))
    )
