"""The part of the command table that a cluster offers while it is mixed, or held at an older machine version."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache

from msgspec import structs

from raftkv.kv.added_commands import ADDED_IN
from raftkv.kv.command import Spec
from raftkv.kv.commands.table import SPECS
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.router.interfaces import ReplicaInterface


def offered_specs(replica: ReplicaInterface) -> Mapping[str, Spec]:
    """Return the commands of the newest version that the cluster has, or reaches without an operator."""
    version = replica.machine.machine_version
    while version < MACHINE_VERSION and replica.versions.is_expected(version + 1):
        version += 1
    return _specs_at(version)


@cache
def _specs_at(version: int) -> Mapping[str, Spec]:
    missing = {name for name, added in ADDED_IN.items() if added > version}
    specs = {}
    for name, spec in SPECS.items():
        if name not in missing:
            subcommands = tuple(one for one in spec.subcommands if f"{name}|{one.name}" not in missing)
            specs[name] = structs.replace(spec, subcommands=subcommands) if subcommands else spec
    return specs
