"""Creates the identity of a new node: as an initial member of a cluster, or as a node that joins a running one.

A joining node first has to learn the cluster's id. It asks a contact with a handshake inquiry (see
`raftkv.codec.handshake`), and retries until it gets an answer.
"""

import asyncio
import contextlib
import secrets
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Final, cast

from msgspec.structs import replace

from raftkv.codec.frames import FrameDecoder
from raftkv.codec.handshake import MAX_HANDSHAKE_BYTES, NONCE_BYTES, OBSERVER, PROTOCOL_VERSION, Handshake, Hello
from raftkv.codec.meeting import Side, refusal_of
from raftkv.errors import InvalidSettings, ProtocolError
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.net.addresses import reach
from raftkv.raft.types import HardState, Incarnation, Member, NodeId
from raftkv.server.settings import Address, NodeSettings
from raftkv.server.tls import NodeTls
from raftkv.server.tls_port import dial_peer
from raftkv.storage.disk import Disk, OsDisk
from raftkv.storage.identity import Identity, cluster_id, random_incarnation, read_identity, replace_identity
from raftkv.storage.wal.hard_state import HardStateSlot, inspect_hard_state
from raftkv.support.events import EventLogger
from raftkv.support.polling import wait_for_event

INQUIRY_SECONDS: Final = 3.0
CONNECT_SECONDS: Final = 2.0
"""The part of `INQUIRY_SECONDS` that connecting may take."""
PAUSE_SECONDS: Final = 0.5


class HandshakeRefused(ProtocolError):
    """A raftkv node answered, and one side refused the other: for example, because their secrets differ."""


async def find_cluster(
    settings: NodeSettings,
    contacts: Sequence[Address],
    stop: asyncio.Event,
    events: EventLogger,
    report: Callable[[str], object] = lambda reason: None,
    *,
    process: tuple[Incarnation, int] = (0, 0),
) -> Hello | None:
    """Ask `contacts` in turn until one answers, and return its `Hello`. Return None if `stop` is set first.

    `report` gets the reason of each failed attempt. For `process`, see `inquire`.
    """
    logged_reasons: dict[Address, str] = {}
    for contact in cycle(contacts):
        if stop.is_set():
            break
        try:
            async with asyncio.timeout(INQUIRY_SECONDS):
                return await inquire(settings, contact, process=process)
        except (OSError, ProtocolError, TimeoutError) as error:
            reason = str(error) or f"no answer within {INQUIRY_SECONDS:g} s: is that the peer port of a node?"
        report(reason)
        if reason != logged_reasons.get(contact):
            logged_reasons[contact] = reason
            events.warning("cluster_not_found", address=str(contact), reason=reason)
        await wait_for_event(stop, PAUSE_SECONDS)
    return None


async def warn_of_other_cluster(
    settings: NodeSettings, contact: Address, own: Identity, events: EventLogger, entries: int | None = None
) -> None:
    """Warn if this one-node cluster was meant to join `contact`, but its old data belongs to a different cluster.

    Otherwise the mistake would go unnoticed. The contact is asked once, and nothing is logged if it does not answer.
    """
    with contextlib.suppress(OSError, ProtocolError, TimeoutError):
        async with asyncio.timeout(INQUIRY_SECONDS):
            other = await inquire(settings, contact)
        if other.first_cluster_id != own.first_cluster_id:
            side = Side(own.node, own.cluster_id, entries=entries, peer_address=str(settings.peer_address))
            events.warning("other_cluster", address=str(contact), reason=refusal_of(side, other.side))


async def inquire(
    settings: NodeSettings, contact: Address, *, name: str | None = None, process: tuple[Incarnation, int] = (0, 0)
) -> Hello:
    """Ask the node at `contact` once for its name and cluster. `name` replaces this node's own.

    A running member gives its incarnation and boot as `process`. Otherwise a contact that is connected to it would
    refuse the inquiry as that of another node with its name.

    Raises:
        OSError: the node cannot be reached.
        ProtocolError: it refused, or is not a raftkv node.
    """
    peer, client = str(settings.peer_address), str(settings.client_address)
    nonce = secrets.token_bytes(NONCE_BYTES)
    own = Hello(PROTOCOL_VERSION, b"", name or settings.name, *process, 0, client, peer, nonce)
    own = replace(own, machine_version=MACHINE_VERSION)
    handshake = Handshake(
        own, settings.secret or b"", "", lambda hello: None, other_secrets=settings.handshake_secrets()
    )
    return await shake_hands(handshake, settings.tls, contact)


async def observe(settings: NodeSettings, address: str) -> Hello | None:
    """Return the `Hello` of the node at `address`, without any effect on it. Return None if there is none."""
    with contextlib.suppress(OSError, ProtocolError, InvalidSettings):
        async with asyncio.timeout(INQUIRY_SECONDS):
            return await inquire(settings, Address.parse(address, what="a peer address"), name=OBSERVER)
    return None


async def show_epoch(settings: NodeSettings, handshake: Handshake, address: str) -> None:
    """Try to complete a member's `handshake` with the node of an earlier epoch at `address`, which then stops."""
    with contextlib.suppress(OSError, ProtocolError):
        async with asyncio.timeout(INQUIRY_SECONDS):
            await shake_hands(handshake, settings.tls, Address.parse(address, what="a peer address"))


async def shake_hands(handshake: Handshake, tls: NodeTls | None, contact: Address) -> Hello:
    """Complete `handshake` with the node at `contact`, disconnect, and return its `Hello`. Raises like `inquire`."""
    inquiry, hello = await open_inquiry(handshake, tls, contact)
    inquiry.transport.close()
    return hello


async def open_inquiry(handshake: Handshake, tls: NodeTls | None, contact: Address) -> tuple[Inquiry, Hello]:
    """Like `shake_hands`, but also return the connection, which the caller must close."""
    decoder = FrameDecoder(MAX_HANDSHAKE_BYTES)
    inquiry = await reach(contact.host, contact.port, CONNECT_SECONDS, partial(_open, tls, contact))
    transport = inquiry.transport
    try:
        transport.write(handshake.begin())
        while handshake.peer is None:
            data = await inquiry.reader.read(MAX_HANDSHAKE_BYTES)
            if not data:
                raise ProtocolError("the node closed the connection")
            for payload in decoder.feed(data):
                transport.write(handshake.receive(payload))
                if handshake.refusal is not None:
                    raise HandshakeRefused(handshake.refusal)
    except BaseException:
        transport.close()
        raise
    return inquiry, handshake.peer


class Inquiry(asyncio.Protocol):
    """A connection whose input is read from `reader`."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self.reader = asyncio.StreamReader()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.reader.set_transport(transport)

    def data_received(self, data: bytes) -> None:
        self.reader.feed_data(data)

    def connection_lost(self, exc: Exception | None) -> None:
        if exc is None:
            self.reader.feed_eof()
        else:
            self.reader.set_exception(exc)


async def _open(tls: NodeTls | None, contact: Address, host: str, port: int) -> Inquiry:
    inquiry = Inquiry()
    await dial_peer(tls, contact.host, inquiry, host, port)
    return inquiry


def owner_of(directory: Path) -> NodeId | None:
    """Return the name of the node that owns `directory`, which may be in use by another process.

    The result is None if the directory has no readable identity, or its node has not taken part in a cluster yet.

    Raises:
        StorageError: a newer release wrote the directory, or the disk failed.
    """
    disk = OsDisk(directory)
    slot = inspect_hard_state(disk)
    identity = None if isinstance(slot, HardStateSlot) and slot.state == HardState() else read_identity(disk)
    return None if identity is None else identity.node


def members_of(cluster: Mapping[str, Address]) -> tuple[Member, ...]:
    """Return the initial members that the setting `cluster` lists."""
    return tuple(Member(name, 0, str(address)) for name, address in sorted(cluster.items()))


def new_identity(settings: NodeSettings, contact: Hello | None) -> Identity:
    """Return the identity for an empty data directory. `contact` is the member through which the node joins, if any.

    Raises:
        InvalidSettings: the settings give no cluster, or name a different one than the contact's.
    """
    if contact is not None:
        # The default name means that none was given.
        if settings.cluster_name not in (NodeSettings.cluster_name, contact.cluster_name):
            raise InvalidSettings(
                f"{contact.node} is a node of the cluster {contact.cluster_name}; "
                f"--cluster-name says {settings.cluster_name}"
            )
        known_members = (Member(contact.node, contact.incarnation, contact.peer_address),)
        return Identity(
            contact.cluster_id,
            contact.cluster_name,
            settings.name,
            random_incarnation(),
            0,
            known_members,
            joins=True,
            standby=settings.standby,
            epoch=contact.epoch,
            root=contact.first_cluster_id,
            spares_leader=contact.spares_leader,
        )
    if settings.cluster is None:
        raise InvalidSettings(
            f"{settings.data_dir or 'the memory of the node'} is empty; give --cluster NAME=HOST:PORT,… with the "
            "initial members of a new cluster, or --join HOST:PORT with the peer address of a running node"
        )
    members = members_of(settings.cluster)
    new_id = cluster_id(settings.cluster_name, members, secrets.token_bytes(16) if len(members) == 1 else b"")
    return Identity(new_id, settings.cluster_name, settings.name, random_incarnation(), 0, members)


def update_initial_members(disk: Disk, identity: Identity, settings: NodeSettings) -> Identity:
    """Return `identity` with the initial members that `settings` name, and store it if it changed.

    Call this only for a node that has never voted and has an empty log. Its first list of members may have been a
    mistake that kept the cluster from forming. The incarnation is kept, so that the first cluster still recognizes the
    node if it has formed meanwhile and the settings are reverted.
    """
    if settings.cluster is None or identity.joins or identity.epoch:
        return identity
    configured = new_identity(settings, None)
    if (configured.cluster_name, configured.members) == (identity.cluster_name, identity.members):
        return identity
    return replace_identity(disk, replace(configured, incarnation=identity.incarnation))


def adopt_epoch(disk: Disk, identity: Identity, settings: NodeSettings, contact: Hello) -> Identity:
    """Return `identity` in the epoch of `contact`, whose cluster may have been recreated. The log must be empty.

    A node that was first started as an initial member joins instead if the epoch is new, or if its settings forbid
    founding the cluster. It also joins a cluster that had other initial members.

    Raises:
        InvalidSettings: the node has begun to join a different cluster.
    """
    is_later_epoch = contact.first_cluster_id == identity.first_cluster_id and contact.epoch > identity.epoch
    if contact.cluster_id == identity.cluster_id:
        if identity.joins or settings.initial_cluster_state == "new":
            return identity
    elif not is_later_epoch and identity.joins:
        raise InvalidSettings(
            f"the data directory holds no data, and was made for another cluster than that of {contact.node}; "
            "empty it to join"
        )
    return replace_identity(disk, replace(new_identity(settings, contact), incarnation=identity.incarnation))
