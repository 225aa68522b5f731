"""Describes a node's data for the operator, whether the node runs or is held."""

from __future__ import annotations

from msgspec.structs import replace

from raftkv.codec.operator_requests import Description
from raftkv.codec.recovery import Holding, Reach
from raftkv.kv.state_machine import KvMachine
from raftkv.raft.types import Configuration, EntryId
from raftkv.storage.identity import Identity


def holding_of(identity: Identity, machine: KvMachine, last: EntryId) -> Holding | None:
    """Return what a node holds whose log ends at `last`, unless it is empty."""
    if not last.index:
        return None
    return Holding(
        identity.cluster_id,
        identity.first_cluster_id,
        machine.founding,
        Reach(identity.epoch, last.term, last.index),
        machine.clock_ms and max(machine.clock_ms + machine.offsets.cluster_ms, 0),
        "" if machine.shards is None else machine.shards.group,
    )


def describe_data(
    identity: Identity,
    machine: KvMachine,
    last: EntryId,
    configuration: Configuration,
    *,
    quarantined: str | None,
    may_lack_entries: bool,
) -> Description:
    """Return the part of a description that the data directory determines."""
    empty = Description(identity.node, cluster_id=identity.cluster_id)
    if (holding := holding_of(identity, machine, last)) is None:
        return empty
    is_listed = any((one.id, one.incarnation) == (identity.node, identity.incarnation) for one in configuration.members)
    return replace(
        empty,
        holding=holding,
        incarnation=identity.incarnation,
        configuration=configuration,
        can_vote=is_listed and quarantined is None and not may_lack_entries,
        flaw="" if quarantined is None else f"has no usable state ({quarantined})",
        backup_to=machine.settings.backup_to,
        is_backup_to_stored=bool(machine.settings.backup_to),
        groups=() if machine.shards is None else machine.shards.groups,
    )
