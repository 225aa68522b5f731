"""Sends an empty node to its own group, if its `--join` still names the group from which a split took it.

Names are unique only within a group, so a node is recognized by its name together with its peer address.
"""

from collections.abc import Iterable
from typing import Final

from raftkv.codec.handshake import MAX_REFERRAL, Hello
from raftkv.kv.shards.state import ShardState
from raftkv.node.shards.former_members import present_members
from raftkv.raft.types import Member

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
