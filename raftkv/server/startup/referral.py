"""Sends an empty node to its own group, if its `--join` still names the group from which a split took it.

Names are unique only within a group, so a node is recognized by its name together with its peer address.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from typing import Final

from raftkv.codec.handshake import MAX_REFERRAL, Hello
from raftkv.errors import InvalidSettings, ProtocolError
from raftkv.kv.shards.state import ShardState
from raftkv.node.shards.former_members import present_members
from raftkv.raft.types import Member
from raftkv.server.settings import Address, Contacts, NodeSettings
from raftkv.server.startup.join import INQUIRY_SECONDS, PAUSE_SECONDS, find_cluster, inquire
from raftkv.support.events import EventLogger

UNDECIDED: Final = "?"
"""The referral from a node that has no state yet, and so cannot know the caller's group. The caller asks again."""


def referral_for(caller: Hello, state: ShardState | None, own: Iterable[Member] = ()) -> tuple[str, ...]:
    """Return peer addresses of the other group that lists `caller`; empty if none does.

    A group of which it is only a former member counts last, and not at all if it is among this group's `own` members.
    """
    groups, wanted = () if state is None else state.groups, (caller.node, caller.peer_address)
    found = [group for group in groups if wanted in ((one.name, one.peer) for one in present_members(group))]
    if wanted not in ((one.id, one.peer_address) for one in own):
        found += [group for group in groups if wanted in ((one.name, one.peer) for one in group.members)]
    return tuple(one.peer for one in found[0].members[:MAX_REFERRAL]) if found else ()


async def find_own_group(
    settings: NodeSettings,
    contacts: Contacts,
    stop: asyncio.Event,
    events: EventLogger,
    report: Callable[[str], object],
) -> tuple[Hello | None, bool]:
    """Like `find_cluster`, but follow a referral. Also return whether there was one."""
    logged_reason = ""
    while (hello := await find_cluster(settings, contacts, stop, events, report)) is not None and hello.referral:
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
        if hello.referral == (UNDECIDED,):
            reason = f"{hello.node} has not received its own data yet"
        report(reason)
        if reason != logged_reason:
            logged_reason = reason
            events.warning("cluster_not_found", address=str(contacts), reason=reason)
        await asyncio.tasks.sleep(PAUSE_SECONDS)
    return hello, False
