"""Dials the former members that do not take part in a recovery.

Before the epoch begins, that finds those which the operator has overlooked. Afterwards, it makes them stop, and nothing
else can fence them. They dial only the addresses that they know, which the new members may no longer have.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from typing import Final

from raftkv.codec.recovery import Recovery
from raftkv.errors import InvalidRequest
from raftkv.raft.types import NodeId
from raftkv.server.peer_transport import PeerNetwork
from raftkv.server.settings import NodeSettings
from raftkv.server.startup.join import observe, show_epoch

INTERVAL_S: Final = 2.0


async def check_all_asked(
    settings: NodeSettings, begun: Recovery, first_cluster_id: bytes, silent: Collection[NodeId]
) -> None:
    """Raise `InvalidRequest` if a member that the operator has not asked runs with data, which may be the newest.

    If all the listed nodes are empty, only the loaded backup names the others.
    """
    unasked = {name: address for name, address in begun.absent.items() if name not in silent}
    hellos = await asyncio.gather(*(observe(settings, address) for address in unasked.values()))
    if running := [one.node for one in hellos if one and one.entries and one.first_cluster_id == first_cluster_id]:
        members = ",".join(f"{name}={address}" for name, address in sorted((begun.peers | unasked).items()))
        raise InvalidRequest(
            f"the command has not asked {', '.join(sorted(running))}, whose data may be newer than the backup. Add them to "
            f"`cluster` in operator.toml, or give --cluster {members}"
        )


async def dial_absent(
    settings: NodeSettings, network: PeerNetwork, recovery: Recovery, is_member: Callable[[NodeId, str], bool]
) -> None:
    """Keep dialing each absent node until `is_member` says that one with its name and address has joined."""

    async def dial(name: NodeId, address: str) -> None:
        own = network.info
        while not is_member(name, address):
            hello = await observe(settings, address)  # another cluster may have the address by now
            if hello is not None and hello.first_cluster_id == own.first_cluster_id and hello.epoch < own.epoch:
                await show_epoch(settings, network.handshake(hello.node), address)
            await asyncio.tasks.sleep(INTERVAL_S)

    await asyncio.gather(*(dial(name, address) for name, address in recovery.absent.items()))
