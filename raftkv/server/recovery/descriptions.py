"""Describes a node's data for the operator, whether the node runs or is held, and asks other nodes for theirs."""

import asyncio
from collections.abc import Mapping

from msgspec.structs import replace

from raftkv.codec.operator_requests import Describe, Description
from raftkv.codec.recovery import Holding, Reach
from raftkv.errors import RaftkvError
from raftkv.kv.state_machine import KvMachine
from raftkv.raft.types import Configuration, EntryId, NodeId
from raftkv.server.config.settings import NodeSettings
from raftkv.server.operations.operator_client import ask_node
from raftkv.server.startup.join import INQUIRY_SECONDS
from raftkv.storage.identity import Identity


async def describe_others(settings: NodeSettings, addresses: Mapping[NodeId, str]) -> dict[NodeId, Description]:
    """Return the descriptions of those other nodes at `addresses` that answer."""

    async def describe(name: NodeId) -> Description | None:
        try:
            return await ask_node(settings, name, addresses[name], Describe(), Description, INQUIRY_SECONDS)
        except RaftkvError:
            return None

    found = await asyncio.gather(*map(describe, sorted(addresses.keys() - {settings.name})))
    return {one.name: one for one in found if one is not None}


def holding_of(identity: Identity, machine: KvMachine, last: EntryId) -> Holding | None:
    """Return what a node holds whose log ends at `last`, unless it is empty."""
    if not last.index:
        return None
    return Holding(
        identity.cluster_id,
        identity.first_cluster_id,
        machine.unique_id,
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
