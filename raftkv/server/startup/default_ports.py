"""Moves a node that was given neither addresses nor a cluster out of the way of another cluster on its machine.

The default ports belong to another cluster if one is in use, or if that cluster dials the peer port because its own
node there is down. A node that has had other members never moves, because they know its address.

A caller that has joined its cluster may have joined this very node, which has lost its data since. Running alone would
then split that cluster, so the node refuses to start.
"""

from __future__ import annotations

import asyncio
import dataclasses

from raftkv.errors import CannotListen, InvalidSettings
from raftkv.events import EventLogger
from raftkv.net.loopback import HOST, Ports, is_free
from raftkv.server.settings import Address, NodeSettings
from raftkv.server.startup.founding import listen_for_cluster, listen_seconds
from raftkv.storage.disk import Disk
from raftkv.storage.founder_record import load_founder_record
from raftkv.storage.identity import identity_exists
from raftkv.storage.restore_marks import RESTORED_PATH


async def avoid_other_cluster(
    settings: NodeSettings, disk: Disk, stop: asyncio.Event, events: EventLogger
) -> NodeSettings:
    """Return `settings`, with free ports in place of `default_ports` if those belong to another cluster.

    The directory `disk` must be locked, so that the ports are not merely held by its previous process.

    Raises:
        InvalidSettings: this node may be the founder of the cluster that dials it.
    """
    if not settings.default_ports or not _was_always_alone(settings, disk) or not await _are_taken(settings, stop):
        return settings
    return on_free_ports(settings, events)


def on_free_ports(settings: NodeSettings, events: EventLogger) -> NodeSettings:
    """Return `settings` with free ports in place of `default_ports`, and log that."""
    free = Ports.free(1)
    peer = Address(HOST, free.peer[0])
    client = Address(HOST, free.client[0]) if "client" in settings.default_ports else settings.client
    reason = "another cluster or program uses the default ports, so this node runs alone on others"
    events.warning(
        "default_ports_taken", client=None if settings.private else str(client), peer=str(peer), reason=reason
    )
    return dataclasses.replace(settings, client=client, peer=peer, cluster={settings.name: peer}, called=str)


def _was_always_alone(settings: NodeSettings, disk: Disk) -> bool:
    if settings.restore_if_empty and disk.exists(RESTORED_PATH):  # the mark goes when a second member arrives
        return True
    record = load_founder_record(disk)
    return not identity_exists(disk) if record is None else record.members == (settings.name,)


async def _are_taken(settings: NodeSettings, stop: asyncio.Event) -> bool:
    if settings.take_over and not is_free(settings.peer.port):  # it does not listen for a cluster
        return True
    try:
        caller = await listen_for_cluster(settings, listen_seconds(settings), stop)
    except CannotListen:
        return True
    if caller is None:
        return "client" in settings.default_ports and not is_free(settings.client.port)
    if not caller.is_initial_member:
        raise InvalidSettings(
            f"{settings.peer_address} belongs to a stopped member of the cluster of {caller.node} at "
            f"{caller.peer_address}. If this node is that member and has lost its data, start it empty with "
            f"peer='{settings.peer_address}'; to run alone, give other addresses as peer and client"
        )
    return True
