"""The peer port: connections between the nodes of a cluster.

Each node dials every other. What node A says to node B travels on the connection that A dialed; what B says to A, on the one that B
dialed. What always holds:

- Nothing is delivered before the handshake has proved the other side, and a message of the core is delivered only if it names that
  side, with its incarnation, as its sender.
- `on_connected` and `on_disconnected` alternate for each node, beginning with the first. A node is connected while both directions
  are open to the same process of it; as soon as one of the two breaks, it is not. So whoever is told `on_connected` knows that
  whatever was under way before, in either direction, may be lost, and that nothing else is.
- Values to one node in one stream arrive in the order of `send`, without gaps, until the connection breaks. Control overtakes bulk.
- A process that was started later takes the place of an earlier one of the same node, and nothing of the earlier one is delivered
  from then on. An earlier one is refused while a later one is connected. So is one that says that it is elsewhere than the
  node that is connected from its place and heard: that runs, so the other is a copy, and has forgotten what was promised since.
- Whoever proves that he belongs to the cluster may connect: what a node's word counts for is the core's business, which may know the
  newest members from this very connection. Who is no member here is a *guest*: dialed while he is connected, and forgotten after.
- What waits to be sent is bounded: beyond the bound `send` says False and nothing was queued. A full queue never breaks a
  connection: the other side would take it for a crash of this node, and a slow node would cause an election.

`send` promises nothing: what was queued is lost when the connection breaks. Values queued between two calls of `flush` leave in
one write. The secret is all that protects this port; see `codec.handshake` for what that is worth.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import secrets
import time
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Final, cast

import structlog
from msgspec import Struct

from raftkv.codec.frames import MAX_PAYLOAD_BYTES, FrameDecoder, FrameSender, Payload
from raftkv.codec.handshake import KIND_MESSAGE, MAX_HANDSHAKE_BYTES, NONCE_BYTES, PROTOCOL_VERSION, Handshake, Hello
from raftkv.codec.peer_messages import PeerMessage, Publish, SnapshotOffer, decode_message, encode_message, stream_of
from raftkv.errors import InvalidSettings, ProtocolError
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.net.addresses import reach
from raftkv.raft.messages import InstallSnapshot, MessageBase
from raftkv.raft.types import Incarnation, NodeId
from raftkv.server.settings import Address
from raftkv.server.sockets import as_text, descriptors, keep_alive, own_addresses, send_promptly

FIRST_RETRY_SECONDS = 0.02
LAST_RETRY_SECONDS = 0.25
"""The pauses before a node is dialed again double between these two. When that node dials here, the pause ends at once."""

CONNECT_SECONDS = 2.0
HANDSHAKE_SECONDS = 3.0
MAX_STRANGERS = 64
"""Connections here that have not proved themselves; one more ends the oldest."""
MAX_GUESTS = 64
"""Nodes that are no members here and are connected all the same: they want to join, have been removed, or know newer members."""

UNSENT_BYTES = 64 << 10
"""About how much is given to the operating system that it cannot send at once: what is behind it can still be overtaken."""
WRITE_BYTES = 64 << 10
"""The size of a frame, and about how much is given to a transport in one write. A heartbeat may wait for this and `UNSENT_BYTES`: on a slow
link, a larger size would cause elections during a large write."""

ConnectionWrapper = Callable[["Incoming"], asyncio.Protocol]
NOBODY_KNOWN: Final[Mapping[NodeId, Incarnation]] = MappingProxyType({})

PUBLISHED_BYTES = 4 << 20
"""Bytes that wait for a node, whatever they are, beyond which no published message joins them: those can be lost, and what is behind them
must not come late."""

LINGER_SECONDS = 0.5
"""How long a node that stops waits for what it has said to leave."""

SILENCE_SECONDS = 5
"""After so long without an acknowledgement by the other machine, TCP gives a connection up."""


class NodeInfo(Struct, frozen=True, kw_only=True):
    """What this node says of itself to the others. `boot` grows with each start of the process; see `codec.handshake.Hello`."""

    cluster_id: bytes
    node: NodeId
    incarnation: Incarnation
    boot: int
    client_address: str
    peer_address: str
    group: int = 0
    cluster_name: str = ""
    epoch: int = 0
    first_cluster_id: bytes = b""


class _Connection(asyncio.Protocol):
    """What both ends of a connection have in common: the handshake, and how it ends."""

    dialed: NodeId | None = None

    def __init__(self, network: PeerNetwork) -> None:
        self.network = network
        self.transport: asyncio.Transport = cast(
            asyncio.Transport, None
        )  # set by connection_made, before any other call
        self.hello: Hello | None = None
        """The other side, when the connection is open."""
        self.reason = "the connection broke"
        """Why the connection ended, or would, at the time."""
        self.ended = False
        self.gone = asyncio.Event()
        """Set when everything written has left, or never will."""
        self._decoder = FrameDecoder(MAX_HANDSHAKE_BYTES)
        self._handshake = network.handshake(self.dialed)
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if self.ended:
            self.transport.abort()
            return
        self.transport.set_write_buffer_limits(high=UNSENT_BYTES)
        keep_alive(transport, SILENCE_SECONDS)
        send_promptly(transport, UNSENT_BYTES, SILENCE_SECONDS * 1000)
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(HANDSHAKE_SECONDS, self.end, "the handshake took too long")
        self._write(self._handshake.begin())

    def connection_lost(self, exc: Exception | None) -> None:
        if exc is not None:
            self.reason = str(exc) or type(exc).__name__
        self._finish()
        self.gone.set()

    def eof_received(self) -> None:
        self.end("the other side closed the connection")

    def data_received(self, data: bytes) -> None:
        if self.ended:
            return
        try:
            for payload in self._decoder.feed(data):
                if self.hello is not None and not self.ended:
                    self.received(payload, self.hello)
                elif not self.ended:
                    self._shake_hands(payload)
        except ProtocolError as error:
            self.network.refused(self, str(error))
            self.end(str(error))

    def _shake_hands(self, payload: Payload) -> None:
        handshake = self._handshake
        self._write(handshake.receive(payload))
        if handshake.refusal is not None:
            self.network.refused(self, handshake.refusal)
            self.reason = handshake.refusal
            self._finish()
            self.transport.close()
        elif handshake.peer is not None and handshake.peer.is_other_epoch(handshake.own):
            self.network.met_other_epoch(handshake.peer)
            self.reason = "it is of another epoch of the cluster"
            self._finish()
            self.transport.close()  # not at once: the other side has to have the proof
        elif handshake.peer is not None and not handshake.peer.inquires:
            objection = self.network.objection(handshake.peer)
            if objection is not None:
                self.end(objection)
                return
            self.hello = handshake.peer
            self._decoder.max_payload_bytes = MAX_PAYLOAD_BYTES
            self._stop_timer()
            self.opened(handshake.peer)

    def end(self, reason: str) -> None:
        """Break the connection now."""
        if not self.ended:
            self.reason = reason
            self._finish()
            self.transport.abort()

    def _finish(self) -> None:
        if not self.ended:
            self.ended = True
            self._stop_timer()
            self.lost()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _write(self, data: bytes) -> None:
        if data:
            self.transport.write(data)

    def opened(self, hello: Hello) -> None:
        """The handshake is complete."""
        raise NotImplementedError

    def received(self, payload: Payload, hello: Hello) -> None:
        """A payload has come after the handshake."""
        raise NotImplementedError

    def lost(self) -> None:
        """The connection has ended. Called once."""
        raise NotImplementedError


class _Outgoing(_Connection):
    """A connection that this node dialed: what it says to `link.node` leaves here."""

    def __init__(self, network: PeerNetwork, link: _Link) -> None:
        self.dialed = link.node
        super().__init__(network)
        self.done = asyncio.Event()
        self.sender = FrameSender(network.facts.group, part_bytes=WRITE_BYTES)
        self.paused = False
        """Whether there is no room now for more."""
        self._link = link

    def opened(self, hello: Hello) -> None:
        self._link.outgoing_opened(self, hello)

    def received(self, payload: Payload, hello: Hello) -> None:
        raise ProtocolError(f"node {hello.node} sent a value on the connection that was dialed to it")

    def lost(self) -> None:
        self.done.set()
        self._link.outgoing_lost(self)

    def pause_writing(self) -> None:
        self.paused = True

    def resume_writing(self) -> None:
        self.paused = False
        self.flush()

    def queue(self, value: PeerMessage) -> bool:
        """Queue `value`; it leaves with the next `PeerNetwork.flush`, or when there is room. False: it does not."""
        if type(value) is Publish and self.sender.queued_bytes > PUBLISHED_BYTES:
            self.network.message_dropped(self._link.node)
            return False
        try:
            return self.sender.queue(KIND_MESSAGE, stream_of(value), encode_message(value))
        except ValueError as error:
            self.network.events.error(
                "peer_value_too_large", peer=self._link.node, kind=type(value).__name__, reason=str(error)
            )
            return False

    def flush(self) -> None:
        """Write what is queued, as far as there is room."""
        while not (self.paused or self.ended):
            data = self.sender.take(WRITE_BYTES)
            self.transport.write(data)
            if len(data) < WRITE_BYTES:  # that was all
                return

    def close(self) -> None:
        """Hand everything queued to the transport, and close when it has left."""
        while self.hello is not None and self.sender and not self.ended:
            self.transport.write(self.sender.take(WRITE_BYTES))
        self.reason = "this node stops"
        self._finish()
        self.transport.close()


class Incoming(_Connection):
    """A connection that another node dialed: what it says arrives here."""

    def __init__(self, network: PeerNetwork) -> None:
        super().__init__(network)
        self._link: _Link | None = None
        self._route: tuple[NodeId, Incarnation, NodeId] | None = None
        """Sender, incarnation and receiver of every message of the core that may come."""
        self.heard_s = time.monotonic()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.network.stranger_came(self)

    def opened(self, hello: Hello) -> None:
        self.network.stranger_left(self)
        self._link = self.network.link(hello)
        self._route = (hello.node, hello.incarnation, self.network.facts.node)
        if self._link is not None:  # an objection was raised otherwise
            self._link.incoming_opened(self, hello)

    def received(self, payload: Payload, hello: Hello) -> None:
        if payload.kind != KIND_MESSAGE or payload.group != hello.group:
            raise ProtocolError(f"node {hello.node} sent a payload of kind {payload.kind} for group {payload.group}")
        value = decode_message(payload.data)
        if type(value) is InstallSnapshot:
            raise ProtocolError(f"node {hello.node} sent an InstallSnapshot that is not in an offer")
        message = value.message if type(value) is SnapshotOffer else value
        if isinstance(message, MessageBase) and (message.sender, message.incarnation, message.to) != self._route:
            raise ProtocolError(
                f"node {hello.node} (incarnation {hello.incarnation}) sent a message of {message.sender} "
                f"(incarnation {message.incarnation}) to {message.to}"
            )
        self.heard_s = time.monotonic()
        self.network.on_value(hello.node, value)

    def lost(self) -> None:
        self.network.stranger_left(self)
        if self._link is not None:
            self._link.incoming_lost(self)


class _Link:
    """Everything about one other node: the two connections, the newest process of it, and the task that dials it.

    `incarnation` is the one that is a member here, 0 while that is not known. A `guest` is none.
    """

    def __init__(
        self, network: PeerNetwork, node: NodeId, address: Address, incarnation: Incarnation, guest: bool
    ) -> None:
        self.node = node
        self.address = address
        self.incarnation = incarnation
        self.guest = guest
        self.outgoing: _Outgoing | None = None
        self.incoming: Incoming | None = None
        self.hello: Hello | None = None
        self.connected = False
        self._network = network
        self._dial_now = asyncio.Event()
        self._complaint = ""
        self._closed = False
        self._task = asyncio.get_running_loop().create_task(self._dial(), name=f"raftkv-dial-{node}")
        self._task.add_done_callback(_raise_failure)

    def objection(self, hello: Hello) -> str | None:
        """A reason to refuse this process of the node, or None."""
        present = self.hello
        if present is None or not (self.outgoing or self.incoming):
            return None
        if self.incarnation in (hello.incarnation, present.incarnation) and hello.incarnation != present.incarnation:
            if hello.incarnation == self.incarnation:
                return None  # a member takes the place of whoever has only its name
            return f"the node {self.node} that is a member is connected; this one has another data directory"
        if hello.boot < present.boot:
            return f"a process of node {self.node} that was started later is connected"
        lives = (
            self.connected and self.incoming is not None and time.monotonic() - self.incoming.heard_s < SILENCE_SECONDS
        )
        if hello.boot > present.boot and lives and hello.peer_address != present.peer_address == str(self.address):
            return f"node {self.node} is connected from {present.peer_address}: no copy of its data may take part from {hello.peer_address}"
        return None

    def outgoing_opened(self, connection: _Outgoing, hello: Hello) -> None:
        self._meet(hello)
        self.outgoing = connection
        self._complaint = ""
        self._update("")

    def incoming_opened(self, connection: Incoming, hello: Hello) -> None:
        self._meet(hello)
        before = self.incoming
        self.incoming = connection
        if before is not None:
            self._down("the other side dialed anew")
            before.end("the other side dialed anew")
        if self.outgoing is None:
            self._dial_now.set()
        self._update("")

    def outgoing_lost(self, connection: _Outgoing) -> None:
        if self.outgoing is connection:
            self.outgoing = None
            self._update(connection.reason)

    def incoming_lost(self, connection: Incoming) -> None:
        if self.incoming is connection:
            self.incoming = None
            self._update(connection.reason)

    def _meet(self, hello: Hello) -> None:
        """`hello` is the newest process of the node: connections of any other end."""
        present, self.hello = self.hello, hello
        if present is not None and (present.boot, present.incarnation) != (hello.boot, hello.incarnation):
            for connection in (self.outgoing, self.incoming):
                if connection is not None:
                    connection.end("another process of the node has connected")

    def _update(self, reason: str) -> None:
        if self.outgoing is None or self.incoming is None or self.hello is None:
            self._down(reason)
        elif not self.connected:
            self.connected = True
            hello = self.hello
            self._network.events.info(
                "peer_connected", peer=self.node, address=str(self.address), incarnation=hello.incarnation
            )
            self._network.on_connected(self.node, hello)

    def _down(self, reason: str) -> None:
        if self.connected:
            self.connected = False
            self._network.events.info("peer_disconnected", peer=self.node, reason=reason)
            self._network.on_disconnected(self.node)

    @property
    def _other_address(self) -> Address:
        """Where else to dial the node: where it says that it is, if it is connected here. It may have moved."""
        told = _address_told(self.hello) if self.incoming is not None and self.hello is not None else None
        return told or self.address

    async def _dial(self) -> None:
        """Keep a connection to the node, until `close`; to a guest, while it is connected here."""
        pause = FIRST_RETRY_SECONDS
        address = self.address
        while not self._closed:
            if self.guest and self.incoming is None:
                self._network.guest_left(self)
                return
            self._dial_now.clear()
            connection = _Outgoing(self._network, self)
            try:
                await self._connect(connection, address)
                if not self._closed:
                    await connection.done.wait()
            finally:
                if not connection.ended and connection.transport is not None:
                    connection.close()
            if connection.hello is not None:
                pause = FIRST_RETRY_SECONDS
            else:
                self._complain(address, connection.reason)
                address = self._other_address if address == self.address else self.address
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause * self._network.rng.uniform(0.5, 1.0)):
                    await self._dial_now.wait()
            pause = min(2 * pause, LAST_RETRY_SECONDS)

    async def _connect(self, connection: _Outgoing, address: Address) -> None:
        """Connect; when that fails, `connection` has ended with the reason."""

        async def dial(host: str, port: int) -> None:
            if connection.transport is not None:
                raise TimeoutError  # it came from the address before, in the moment in which the time of that was over
            await asyncio.get_running_loop().create_connection(lambda: connection, host, port)

        try:
            await reach(address.host, address.port, CONNECT_SECONDS, dial)
        except (OSError, UnicodeError) as error:
            connection.reason = str(error) or f"no answer within {CONNECT_SECONDS:g} s"
            connection.ended = True
            connection.done.set()
            if connection.transport is not None:
                connection.transport.abort()

    def _complain(self, address: Address, reason: str) -> None:
        """Log that the node cannot be reached: once, until the reason changes."""
        if reason != self._complaint:
            self._complaint = reason
            self._network.events.warning("peer_unreachable", peer=self.node, address=str(address), reason=reason)

    async def close(self) -> None:
        """Dial no more, and end both connections. What was queued still leaves, if the other side takes it soon."""
        outgoing = self.outgoing
        if self.incoming is not None:
            self.incoming.end("this node stops")
        # A cancellation can be lost in a library that the task awaits (asyncio.wait_for in Python 3.11 was one), so there is a flag too.
        self._closed = True
        self._dial_now.set()
        self._task.cancel()
        await asyncio.wait([self._task])  # whatever became of it
        if outgoing is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LINGER_SECONDS):
                    await outgoing.gone.wait()
            if not outgoing.gone.is_set():
                outgoing.transport.abort()


class PeerNetwork:
    """The connections of one node to all others. All methods are for the event loop's thread.

    Args:
        facts: what this node says of itself.
        secret: the cluster's secret; empty where settings allow to do without.
        on_value: a value has come from a node. Must not raise.
        on_connected: a node is connected; its Hello says which incarnation it is and where its clients go.
        on_disconnected: it is no longer. Called at once when the operating system tells, so within milliseconds of a crash.
        flush_soon: asks whoever drives this to call `flush` soon; by default it is called in the next iteration of the event loop.
        greet: given each connection that comes, says what takes its bytes first: for who shares the port with others. It hands them on.
        rng: for the jitter of retries.
        logger: for events; the process's own by default.
    """

    def __init__(
        self,
        facts: NodeInfo,
        secret: bytes,
        on_value: Callable[[NodeId, PeerMessage], None],
        on_connected: Callable[[NodeId, Hello], None],
        on_disconnected: Callable[[NodeId], None],
        *,
        flush_soon: Callable[[], None] | None = None,
        greet: ConnectionWrapper | None = None,
        rng: random.Random | None = None,
        logger: structlog.typing.FilteringBoundLogger | None = None,
    ) -> None:
        self.facts = facts
        self.on_value = on_value
        self.on_connected = on_connected
        self.on_disconnected = on_disconnected
        self.rng = rng or random.Random()
        self.events: structlog.typing.FilteringBoundLogger = logger or structlog.get_logger("raftkv")
        self.on_superseded: Callable[[str], None] = _ignore
        """Told when the cluster was begun anew without this node."""
        self.version_objection: Callable[[NodeId, int], str | None] = lambda node, version: None
        """Returns why a node that supports only this machine version cannot take part, or None."""
        self.on_foreign: Callable[[Hello], str] | None = None
        """If set, learns of nodes of other clusters that dial this one by name; see `Handshake`."""
        self.refusals = 0
        """Connections refused here or by others."""
        self.unsent = 0
        """Values for which `send` said False."""
        self._secret = secret
        self._links: dict[NodeId, _Link] = {}
        self._strangers: dict[Incoming, None] = {}
        self._server: asyncio.Server | None = None
        self._unflushed: dict[_Outgoing, None] = {}
        self._flush_soon = flush_soon or self._flush_next
        self._greet = greet or (lambda connection: connection)
        self._last_warning = float("-inf")
        self.messages_dropped = 0
        """Published messages that were not sent because too much waited."""
        self._last_drop = float("-inf")

    # For the node.

    async def listen(self, address: Address) -> Address:
        """Accept other nodes at `address`; a port of 0 means any. The address that it became.

        Raises:
            OSError: the address cannot be used.
        """
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(
            lambda: self._greet(Incoming(self)), await own_addresses(address.host), address.port
        )
        bound = self._server.sockets[0].getsockname()
        return Address(bound[0], bound[1])

    def set_peers(
        self, peers: Mapping[NodeId, Address], incarnations: Mapping[NodeId, Incarnation] = NOBODY_KNOWN
    ) -> None:
        """These nodes are the members, at these addresses, with these `incarnations` as far as they are known: keep connections to them.
        Who is a member no longer is a guest: it may lead until the others have acknowledged that. The own name is ignored."""
        for node, link in self._links.items():
            link.guest = node not in peers
        for node, address in sorted(peers.items()):
            if node == self.facts.node:
                continue
            incarnation = incarnations.get(node, 0)
            present = self._links.get(node)
            if present is None:
                self._links[node] = _Link(self, node, address, incarnation, guest=False)
            else:
                present.address, present.incarnation = address, incarnation

    def seek(self, node: NodeId, address: Address) -> None:
        """Dial `node` at `address`, which is not what the members say as far as they are known here, until they are set again."""
        link = self._links.get(node)
        if link is not None and not link.connected:
            link.address = address
        elif link is None and node != self.facts.node:
            self._links[node] = _Link(self, node, address, 0, guest=False)

    def send(self, node: NodeId, value: PeerMessage) -> bool:
        """Send `value` to `node`, soon. False: it surely was not sent; the node cannot be reached, or too much waits for it."""
        link = self._links.get(node)
        connection = link.outgoing if link is not None else None
        if connection is None or connection.ended or not connection.queue(value):
            self.unsent += 1
            return False
        if not connection.paused:
            if not self._unflushed:
                self._flush_soon()
            self._unflushed[connection] = None
        return True

    def flush(self) -> None:
        """Write what has been queued since the last time: all values to one node in one write."""
        unflushed, self._unflushed = self._unflushed, {}
        for connection in unflushed:
            connection.flush()

    def _flush_next(self) -> None:
        asyncio.get_running_loop().call_soon(self.flush)

    def connected(self, node: NodeId) -> Hello | None:
        """The process of `node` that is connected, if one is."""
        link = self._links.get(node)
        return link.hello if link is not None and link.connected else None

    def disconnect_if_too_old(self, node: NodeId) -> None:
        """End the connections of a node that the cluster's machine version has left behind. Its next handshake tells it why."""
        link = self._links.get(node)
        if (
            link is not None
            and link.hello is not None
            and (reason := self.version_objection(node, link.hello.machine_version))
        ):
            for connection in (link.outgoing, link.incoming):
                if connection is not None:
                    connection.end(reason)

    def queued_bytes(self, node: NodeId) -> int:
        """Bytes that wait to be sent to `node`."""
        link = self._links.get(node)
        return link.outgoing.sender.queued_bytes if link is not None and link.outgoing is not None else 0

    async def close(self) -> None:
        """End all connections. `on_disconnected` is not called for it."""
        self.on_disconnected = _ignore
        if self._server is not None:
            self._server.close()
        for connection in tuple(self._strangers):
            connection.end("this node stops")
        links = list(self._links.values())
        self._links.clear()
        await asyncio.gather(*(link.close() for link in links))

    def descriptors(self) -> list[int]:
        """The file descriptors of the port and of all connections."""
        linked = [
            one for link in tuple(self._links.values()) for one in (link.outgoing, link.incoming) if one is not None
        ]
        return descriptors(self._server, [one.transport for one in (*linked, *tuple(self._strangers))])

    # For the connections.

    def handshake(self, dialed: NodeId | None) -> Handshake:
        """A new handshake, with a fresh nonce."""
        facts = self.facts
        own = Hello(
            PROTOCOL_VERSION,
            facts.cluster_id,
            facts.node,
            facts.incarnation,
            facts.boot,
            facts.group,
            facts.client_address,
            facts.peer_address,
            secrets.token_bytes(NONCE_BYTES),
            cluster_name=facts.cluster_name,
            epoch=facts.epoch,
            first_cluster_id=facts.first_cluster_id or facts.cluster_id,
            machine_version=MACHINE_VERSION,
        )
        return Handshake(own, self._secret, dialed, self.objection, self.on_foreign)

    def objection(self, hello: Hello) -> str | None:
        """A reason not to talk to the process that said `hello`, or None."""
        if (too_old := self.version_objection(hello.node, hello.machine_version)) is not None:
            return too_old
        link = self._links.get(hello.node)
        if link is not None:
            return link.objection(hello)
        if hello.inquires:
            return None
        if _address_told(hello) is None:
            return f"node {hello.node} says that it is at {hello.peer_address!r}, which is no address"
        if sum(one.guest for one in self._links.values()) >= MAX_GUESTS:
            return f"node {hello.node} is no member, and {MAX_GUESTS} others are connected that are none"
        return None

    def link(self, hello: Hello) -> _Link | None:
        """The link to the node that said `hello`, which may be a new guest; None if it says of no place where it is."""
        link, address = self._links.get(hello.node), _address_told(hello)
        if link is None and address is not None:
            link = self._links[hello.node] = _Link(self, hello.node, address, 0, guest=True)
        return link

    def guest_left(self, link: _Link) -> None:
        """A guest is no longer connected here."""
        if self._links.get(link.node) is link:
            del self._links[link.node]

    def refused(self, connection: _Connection, reason: str) -> None:
        """A connection was refused, by this side or the other. Dialing logs for itself; of strangers one a second is logged."""
        self.refusals += 1
        now = asyncio.get_running_loop().time()
        if connection.dialed is None and now - self._last_warning >= 1.0:
            self._last_warning = now
            address = as_text(connection.transport.get_extra_info("peername"))
            self.events.warning("peer_refused", address=address, reason=reason, refusals=self.refusals)

    def met_other_epoch(self, hello: Hello) -> None:
        """A node has proved that it is of another epoch of this cluster."""
        if hello.epoch > self.facts.epoch:
            self.on_superseded(
                f"the cluster was begun anew without it, in epoch {hello.epoch}, to which {hello.node} belongs"
            )

    def message_dropped(self, node: NodeId) -> None:
        """A published message was not sent to `node`, for which too much waits. One a second is logged."""
        self.messages_dropped += 1
        now = asyncio.get_running_loop().time()
        if now - self._last_drop >= 1.0:
            self._last_drop = now
            self.events.warning(
                "message_dropped", peer=node, queued_bytes=self.queued_bytes(node), dropped=self.messages_dropped
            )

    def stranger_came(self, connection: Incoming) -> None:
        self._strangers[connection] = None
        if len(self._strangers) > MAX_STRANGERS:
            next(iter(self._strangers)).end("too many connections that have not proved themselves")

    def stranger_left(self, connection: Incoming) -> None:
        self._strangers.pop(connection, None)


def _address_told(hello: Hello) -> Address | None:
    """Where the node that said `hello` can be dialed, if that is an address."""
    try:
        return Address.parse(hello.peer_address, what="a peer's address")
    except InvalidSettings:
        return None


def _ignore(what: str) -> None:
    """Nobody wants to know."""


def _raise_failure(task: asyncio.Task[None]) -> None:
    """Hand an error that ended a task to the event loop's handler of exceptions."""
    if not task.cancelled():
        error = task.exception()
        if error is not None:
            task.get_loop().call_exception_handler(
                {"message": f"task {task.get_name()} failed", "exception": error, "task": task}
            )
