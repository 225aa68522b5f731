"""Builds the releases of a machine with one field, whose module is that of the test that calls for them."""

from typing import Any

import raftkv
from raftkv.objects.machine.state import MachineState


def release_in(module, kind=Any, *named, field="part", hook=None, hook_name="migrate_fields", accept_changes=False):
    """Return the state of a machine with one field of type `kind`, and a command that has the classes `named`."""

    @raftkv.command
    def use(self, values: tuple[(int, *named)]) -> None: ...

    members = {"__module__": module, "__annotations__": {field: kind | None}, field: None, "use": use}
    if hook:
        members[hook_name] = staticmethod(hook)
    return MachineState(type("Shop", (raftkv.Machine,), members), accept_changes=accept_changes)
