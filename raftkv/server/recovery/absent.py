"""Shows a new epoch to the former members that did not take part in its recovery, so that they stop.

Nothing else can fence them. They dial only the addresses that they know, which the new members may no longer have.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from raftkv.codec.recovery import Recovery
from raftkv.raft.types import NodeId
from raftkv.server.peer_transport import PeerNetwork
from raftkv.server.settings import NodeSettings
from raftkv.server.startup.join import observe, show_epoch

INTERVAL_S: Final = 2.0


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
