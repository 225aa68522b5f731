"""Who a node is: that of a new cluster, or one that joins a cluster that runs and has to find out which one that is first.

It asks the node at one address, in an inquiry of the handshake (`raftkv.codec.handshake`), as often as it takes.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from pathlib import Path
from typing import Final

import structlog
from msgspec.structs import replace

from raftkv.codec.frames import FrameDecoder
from raftkv.codec.handshake import MAX_HANDSHAKE_BYTES, NONCE_BYTES, PROTOCOL_VERSION, Handshake, Hello
from raftkv.errors import InvalidSettings, ProtocolError
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.net.addresses import reach
from raftkv.raft.types import HardState, Member, NodeId
from raftkv.server.settings import Address, NodeSettings
from raftkv.storage.disk import Disk, OsDisk
from raftkv.storage.identity import Identity, cluster_id, owner, random_incarnation, replace_identity
from raftkv.storage.wal.hard_state import HardStateSlot, inspect_hard_state

INQUIRY_SECONDS: Final = 3.0
CONNECT_SECONDS: Final = 2.0
"""How much of these the connection may take."""
PAUSE_SECONDS: Final = 0.5


async def find_cluster(
    settings: NodeSettings, contact: Address, stop: asyncio.Event, events: structlog.typing.FilteringBoundLogger
) -> Hello | None:
    """What the node at `contact` says of itself and its cluster, once it can be asked; None if `stop` is set before that."""
    complaint = ""
    while not stop.is_set():
        try:
            async with asyncio.timeout(INQUIRY_SECONDS):
                return await inquire(settings, contact)
        except (OSError, ProtocolError, TimeoutError) as error:
            reason = str(error) or f"no answer within {INQUIRY_SECONDS:g} s: is that the peer port of a node?"
        if reason != complaint:
            complaint = reason
            events.warning("cluster_not_found", address=str(contact), reason=reason)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(PAUSE_SECONDS):
                await stop.wait()
    return None


async def warn_of_other_cluster(
    settings: NodeSettings, contact: Address, own: Identity, events: structlog.typing.FilteringBoundLogger
) -> None:
    """For a node that is a cluster of its own although it was to join that of `contact`: if that is another one, the data that the node has
    are in the way, and nobody would notice. It asks once, and says nothing if it gets no answer."""
    with contextlib.suppress(OSError, ProtocolError, TimeoutError):
        async with asyncio.timeout(INQUIRY_SECONDS):
            there = await inquire(settings, contact)
        if there.first_cluster_id != own.first_cluster_id:
            way_out = f"to join that of {there.node}, empty {settings.data_dir}"
            events.warning(
                "other_cluster",
                address=str(contact),
                reason=f"this node has the data of a cluster of its own; {way_out}",
            )


async def inquire(settings: NodeSettings, contact: Address) -> Hello:
    """Ask the node at `contact` once who it is, and of which cluster.

    Raises:
        OSError: the node cannot be reached.
        ProtocolError: it refused, or is no node.
    """
    peer, client = str(settings.peer_address), str(settings.client_address)
    own = Hello(PROTOCOL_VERSION, b"", settings.name, 0, 0, 0, client, peer, secrets.token_bytes(NONCE_BYTES))
    own = replace(own, machine_version=MACHINE_VERSION)
    handshake = Handshake(own, settings.secret or b"", "", lambda hello: None)
    decoder = FrameDecoder(MAX_HANDSHAKE_BYTES)
    reader, writer = await reach(contact.host, contact.port, CONNECT_SECONDS, asyncio.open_connection)
    try:
        writer.write(handshake.begin())
        while handshake.peer is None:
            data = await reader.read(MAX_HANDSHAKE_BYTES)
            if not data:
                raise ProtocolError("the node closed the connection")
            for payload in decoder.feed(data):
                writer.write(handshake.receive(payload))
                if handshake.refusal is not None:
                    raise ProtocolError(handshake.refusal)
        return handshake.peer
    finally:
        writer.close()


def owner_of(directory: Path) -> NodeId | None:
    """The node whose data is in `directory`, which another process may use; None if it is nobody's, or cannot be read, or that has not been
    in a cluster yet.

    Raises:
        StorageError: a newer program wrote it, or the disk failed.
    """
    disk = OsDisk(directory)
    slot = inspect_hard_state(disk)
    return None if isinstance(slot, HardStateSlot) and slot.state == HardState() else owner(disk)


def new_identity(settings: NodeSettings, contact: Hello | None) -> Identity:
    """Who the node of `settings` is whose data directory is empty; `contact` is the node whose cluster it joins, if it does.

    Raises:
        InvalidSettings: they do not say, or name another cluster than that of `contact`.
    """
    if contact is not None:
        if settings.cluster_name not in (
            NodeSettings.cluster_name,
            contact.cluster_name,
        ):  # the first is what it is if nobody says one
            raise InvalidSettings(
                f"{contact.node} is a node of the cluster {contact.cluster_name}; --cluster-name says {settings.cluster_name}"
            )
        met = (Member(contact.node, contact.incarnation, contact.peer_address),)
        return Identity(
            contact.cluster_id,
            contact.cluster_name,
            settings.name,
            random_incarnation(),
            0,
            met,
            joins=True,
            standby=settings.standby,
            epoch=contact.epoch,
            root=contact.first_cluster_id,
        )
    if settings.cluster is None:
        raise InvalidSettings(
            f"{settings.data_dir or 'the memory of the node'} is empty; say --cluster NAME=HOST:PORT,… to name the initial members of a "
            "new cluster, or --join HOST:PORT, the peer address of a node of a running one"
        )
    members = tuple(Member(name, 0, str(address)) for name, address in sorted(settings.cluster.items()))
    own = cluster_id(settings.cluster_name, members, secrets.token_bytes(16) if len(members) == 1 else b"")
    return Identity(own, settings.cluster_name, settings.name, random_incarnation(), 0, members)


def update_initial_members(disk: Disk, identity: Identity, settings: NodeSettings) -> Identity:
    """`identity`, of a node that has promised nobody anything and holds nothing yet, with the initial members that `settings` name: those
    that it was created with may have been a mistake, which kept the cluster from beginning.

    It stays the same incarnation. So whoever goes back to the first members finds that their cluster knows the node, if it began meanwhile.
    """
    if settings.cluster is None or identity.joins or identity.epoch:
        return identity
    told = new_identity(settings, None)
    if (told.cluster_name, told.members) == (identity.cluster_name, identity.members):
        return identity
    return replace_identity(disk, replace(told, incarnation=identity.incarnation))


def adopt_epoch(disk: Disk, identity: Identity, contact: Hello) -> Identity:
    """`identity`, of a node that holds nothing yet, as one that joins the cluster of `contact`: that may have been begun anew since.

    Raises:
        InvalidSettings: it is another cluster.
    """
    if contact.cluster_id == identity.cluster_id:
        return identity
    if contact.first_cluster_id != identity.first_cluster_id or contact.epoch <= identity.epoch:
        raise InvalidSettings(
            f"the data directory was made for another cluster than that of {contact.node}, which is to be joined; empty it"
        )
    changed = replace(identity, cluster_id=contact.cluster_id, epoch=contact.epoch, root=contact.first_cluster_id)
    return replace_identity(disk, changed)
