"""Sends an empty node to its own group, if its `--join` still names the group from which a split took it.

Names are unique only within a group, so a node is recognized by its name together with its peer address.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from raftkv.codec.handshake import MAX_REFERRAL, Hello
from raftkv.errors import InvalidSettings, ProtocolError
from raftkv.events import EventLogger
from raftkv.kv.shards.state import ShardState
from raftkv.server.join import INQUIRY_SECONDS, PAUSE_SECONDS, find_cluster, inquire
from raftkv.server.settings import Address, NodeSettings


def referral_for(caller: Hello, state: ShardState | None) -> tuple[str, ...]:
    """Return peer addresses of the other group that lists `caller`; empty if none does."""
    for group in () if state is None else state.groups:
        if any((one.name, one.peer) == (caller.node, caller.peer_address) for one in group.members):
            return tuple(one.peer for one in group.members[:MAX_REFERRAL])
    return ()


async def find_own_group(
    settings: NodeSettings, contact: Address, stop: asyncio.Event, events: EventLogger, report: Callable[[str], object]
) -> tuple[Hello | None, bool]:
    """Like `find_cluster`, but follow a referral. Also return whether there was one."""
    logged_reason = ""
    while (hello := await find_cluster(settings, contact, stop, events, report)) is not None and hello.referral:
        others = [address for address in hello.referral if address != str(settings.peer_address)]
        belongs = f"{settings.name} belongs to another group than {hello.node}"
        for address in others:
            with contextlib.suppress(OSError, ProtocolError, InvalidSettings):
                async with asyncio.timeout(INQUIRY_SECONDS):
                    member = await inquire(settings, Address.parse(address, what="the referral"))
                if member.is_sharded and not member.referral:
                    events.warning("cluster_found", peer=member.node, address=address, reason=f"{belongs}; joining it")
                    return member, True
        reason = (
            f"{belongs}, and no other member of it answers ({', '.join(others) or 'it has none'}). If all its data is "
            "lost, restore that group's backup and run `raftkv shard resume`"
        )
        report(reason)
        if reason != logged_reason:
            logged_reason = reason
            events.warning("cluster_not_found", address=str(contact), reason=reason)
        await asyncio.sleep(PAUSE_SECONDS)
    return hello, False
