"""Dials the former members that do not take part in a recovery.

A member is its name, its address and its directory, so it is absent even if a node with its name takes part at another
address. Before the epoch begins, dialing finds those which the operator has overlooked. Afterwards, it makes them stop,
and nothing else can fence them. They dial only the addresses that they know, which the new members may no longer have.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from raftkv.backup.full.manifest import Source
from raftkv.codec.handshake import OBSERVER, Hello
from raftkv.codec.operator_requests import Describe, Description
from raftkv.codec.recovery import Recovery
from raftkv.errors import InvalidRequest, InvalidSettings, ProtocolError, RaftkvError
from raftkv.raft.types import Configuration, NodeId
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.server.encryption.tls_stream import TlsError
from raftkv.server.operations.operator_client import ask_node
from raftkv.server.peers.peer_transport import PeerNetwork
from raftkv.server.startup.join import INQUIRY_SECONDS, HandshakeRefused, inquire, observe, show_epoch

INTERVAL_S: Final = 2.0
_SUCCESSOR: Final = "a new node of the same name"
"""How a node introduces itself to its namesake, which would refuse its own name before it compared the epochs."""


def absent_members(former: Configuration, peers: Mapping[NodeId, str]) -> dict[NodeId, str]:
    """Return the peer addresses of the `former` members that are not among the `peers` which take part."""
    return {one.id: one.peer_address for one in former.members if peers.get(one.id) != one.peer_address}


async def check_all_asked(
    settings: NodeSettings, begun: Recovery, source: Source, silent: Mapping[NodeId, str]
) -> None:
    """Raise `InvalidRequest` if an absent member serves, or may have newer data of which the operator does not know.

    The operator has accepted the loss of the data at the addresses in `silent`.
    """

    async def runs(name: NodeId, address: str) -> bool:
        is_given_up = silent.get(name) == address
        try:
            hello = await _member_at(settings, address, begun, source)
        except (HandshakeRefused, TlsError) as error:
            if is_given_up or name in begun.lost:
                return False
            raise InvalidRequest(
                f"a node runs at {address}, the address of the member {name}, and may have newer data, but the two do not "
                f"accept each other ({error}). Stop it; or, if it belongs to another cluster, give --lost {name}"
            ) from error
        if hello is not None and hello.has_leader:
            raise InvalidRequest(
                f"the cluster still works: {hello.node} runs at {address}, and has a leader. To replace it, stop its "
                "nodes; to make a copy, restore with --data-dir and --new-cluster"
            )
        return hello is not None and hello.entries != 0 and not is_given_up

    answers = await asyncio.gather(*(runs(*member) for member in begun.absent.items()), return_exceptions=True)
    for error in answers:
        if isinstance(error, BaseException):
            raise error
    if running := {
        name: address for (name, address), found in zip(begun.absent.items(), answers, strict=True) if found
    }:
        members = {name: at for name, at in begun.absent.items() if at and name not in silent} | begun.peers | running
        raise InvalidRequest(
            f"the command has not asked {', '.join(f'{name} at {at}' for name, at in sorted(running.items()))}, whose "
            "data may be newer. List those addresses in `cluster` in operator.toml, or give --cluster "
            + ",".join(f"{name}={at}" for name, at in sorted(members.items()))
        )


async def _member_at(settings: NodeSettings, address: str, begun: Recovery, source: Source) -> Hello | None:
    """Return the node of the cluster of `source` at `address`, unless it takes part. Raises if it refuses this node."""
    try:
        async with asyncio.timeout(INQUIRY_SECONDS):
            hello = await inquire(settings, Address.parse(address, what="a peer address"), name=OBSERVER)
    except HandshakeRefused, TlsError:
        raise
    except OSError, ProtocolError, InvalidSettings:
        return None
    if source.unique_id and hello.origin.unique_id:  # a held node states no other id
        is_related = hello.origin.unique_id.hex() == source.unique_id
    else:
        is_related = hello.first_cluster_id.hex() == source.first_cluster_id
    if is_related and hello.node in begun.peers:  # the operator may have spelled its address differently
        with suppress(RaftkvError):
            if (await ask_node(settings, hello.node, address, Describe(), Description)).seen.held_for == begun.id:
                return None
    return hello if is_related else None


async def dial_absent(
    settings: NodeSettings, network: PeerNetwork, recovery: Recovery, is_member: Callable[[NodeId, str], bool]
) -> None:
    """Keep dialing each absent node until `is_member` says that one with its name and address has joined."""

    async def dial(name: NodeId, address: str) -> None:
        own = network.info
        while not is_member(name, address):
            hello = await observe(settings, address)  # another cluster may have the address by now
            if hello is not None and hello.first_cluster_id == own.first_cluster_id and hello.epoch < own.epoch:
                handshake = network.handshake(hello.node)
                if hello.node == own.node:
                    handshake.own = replace(handshake.own, node=_SUCCESSOR)
                await show_epoch(settings, handshake, address)
            await asyncio.tasks.sleep(INTERVAL_S)

    await asyncio.gather(*(dial(name, address) for name, address in recovery.absent.items()))
