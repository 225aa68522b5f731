"""Where a MOVED sends its client. The state machine names only the slot, because addresses change."""

import re
from typing import Final

from raftkv.codec.status import GroupNode, GroupStatus, ShardStatus
from raftkv.kv.replies import Failure
from raftkv.support.slots import SLOTS

_SLOT: Final = re.compile(r"[0-9]{1,5}")


def host_and_port(address: str) -> tuple[str, int]:
    """Split an advertised address. As in Redis, an IPv6 host has no brackets, and an unknown address is ("", 0)."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port) if port.isdecimal() else 0


def contact_of(group: GroupStatus) -> GroupNode:
    """Return the leader of another group, or else the node most likely to find it."""
    return max(
        group.nodes,
        key=lambda node: (bool(node.client), node.name == group.leader, node.online, node.membership == "voter"),
        default=GroupNode("", ""),
    )


def moved(slot: int, node: GroupNode) -> Failure:
    """Return the redirect of `slot` to `node`."""
    host, port = host_and_port(node.client)
    return Failure("MOVED", f"{slot} {host}:{port}")


def with_address(failure: Failure, status: ShardStatus | None) -> Failure:
    """Complete a MOVED that names only a slot. Any other has its address, or is a script's from before sharding."""
    if status is None or not _SLOT.fullmatch(failure.message) or (slot := int(failure.message)) >= SLOTS:
        return failure
    return moved(slot, contact_of(status.owner(slot)))
