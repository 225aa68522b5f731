"""One connection between two nodes: its handshake, its send queue, and the checks on what it delivers.

A connection carries messages from the dialer to the acceptor. One that a reader has dialed carries them both ways, if the
acceptor `serves_readers`. `peer_link` pairs the connections, and `peer_transport` states the guarantees.
"""

import asyncio
import time
from functools import partial
from typing import Protocol, cast

from msgspec import Struct

from raftkv.codec.frames import MAX_PAYLOAD_BYTES, FrameDecoder, FrameSender, Payload, Stream
from raftkv.codec.group_messages import decode_group_message
from raftkv.codec.handshake import (
    KIND_GROUP_MESSAGE,
    KIND_MESSAGE,
    KIND_OPERATOR,
    MAX_HANDSHAKE_BYTES,
    Handshake,
    Hello,
)
from raftkv.codec.operator_requests import MAX_OPERATOR_BYTES, encode_operator_message
from raftkv.codec.peer_messages import PeerMessage, Publish, SnapshotOffer, decode_message, encode_message, stream_of
from raftkv.errors import ProtocolError
from raftkv.net.addresses import reach
from raftkv.raft.messages import InstallSnapshot, MessageBase
from raftkv.raft.types import Incarnation, NodeId
from raftkv.server.config.settings import Address
from raftkv.server.encryption.peer_encryption import EncryptedStream, wants_key
from raftkv.server.encryption.tls import NodeTls
from raftkv.server.encryption.tls_stream import TlsStream
from raftkv.server.network.sockets import keep_alive, limit_unsent_bytes
from raftkv.server.network.tls_port import dial_peer
from raftkv.server.peers.operator_requests import OperatorRequests
from raftkv.server.peers.peer_host import PeerHost
from raftkv.support.events import EventLogger

CONNECT_SECONDS = 2.0
HANDSHAKE_SECONDS = 3.0
MAX_GROUP_LINKS = 4096
"""The limit on connections from other groups (`group_links`). Another one closes the oldest."""

UNSENT_BYTES = 64 << 10
"""The approximate limit on unsent bytes in the kernel. Data that is held back can still be overtaken."""
WRITE_BYTES = 64 << 10
"""The frame size, and roughly the size of one write. A heartbeat may wait for this plus `UNSENT_BYTES`, so on a slow
link a larger size would cause elections during a large write."""

MAX_PUBSUB_QUEUE_BYTES = 4 << 20
"""Pub/sub messages to a peer are dropped while more than this is queued for it in single frames. They may be lost, and
must not delay the messages after them."""

MAX_PUBSUB_BACKLOG_BYTES = 72 << 20
"""The same limit for everything that is queued. A message still passes after the longest entry and the longest message."""

SILENCE_SECONDS = 5
"""TCP closes a connection whose other end has acknowledged nothing for this long."""


class NodeInfo(Struct, frozen=True, kw_only=True):
    """This node's fields in a handshake. `boot` grows with each start; see `codec.handshake.Hello`."""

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
    sentinel_address: str = ""
    spares_leader: bool = False
    is_ephemeral: bool = False
    is_reader: bool = False


class LinkEvents(Protocol):
    """What a connection reports to its `peer_link.Link`."""

    node: NodeId
    waits_for_reader: bool

    def outgoing_opened(self, connection: Connection, hello: Hello) -> None: ...
    def incoming_opened(self, connection: Connection, hello: Hello) -> None: ...
    def lost(self, connection: Connection) -> None: ...


class ConnectionOwner(Protocol):
    """What a connection needs of `peer_transport.PeerNetwork`, which documents these members."""

    info: NodeInfo
    tls: NodeTls | None
    events: EventLogger
    from_groups: dict[Incoming, None]
    plain: dict[Connection, Hello]
    host: PeerHost
    operator: OperatorRequests
    has_secret: bool

    def handshake(self, dialed: NodeId | None) -> Handshake: ...
    def group_handshake(self) -> Handshake: ...
    def handshake_started(self, connection: Incoming) -> None: ...
    def handshake_ended(self, connection: Incoming) -> None: ...
    def objection(self, hello: Hello) -> str | None: ...
    def refused(self, connection: Connection, reason: str) -> None: ...
    def misdirected(self, connection: Connection, hello: Hello) -> None: ...
    def met_other_epoch(self, hello: Hello) -> None: ...
    def link(self, hello: Hello) -> LinkEvents | None: ...
    def dial_back(self, hello: Hello) -> None: ...
    def message_dropped(self, node: NodeId) -> None: ...


class Connection(asyncio.Protocol):
    """What dialed and accepted connections share."""

    dialed: NodeId | None = None
    is_group_link = False

    def __init__(self, network: ConnectionOwner) -> None:
        self.network = network
        self.transport: asyncio.Transport = cast(asyncio.Transport, None)  # set by connection_made
        self.hello: Hello | None = None
        """The authenticated peer, once the handshake is complete."""
        self.reason = "the connection broke"
        """Why the connection ended, or the default if it has not."""
        self.ended = False
        self.gone = asyncio.Event()
        """Set when the transport is closed, with its buffer written or discarded."""
        self._decoder = FrameDecoder(MAX_HANDSHAKE_BYTES)
        self._handshake = network.group_handshake() if self.is_group_link else network.handshake(self.dialed)
        self._timer: asyncio.TimerHandle | None = None
        self.sender = FrameSender(network.info.group, part_bytes=WRITE_BYTES)
        self.paused = False
        """Whether the transport's write buffer is full."""
        self._route: tuple[NodeId, Incarnation, NodeId] | None = None
        """The sender, incarnation and receiver that every Raft message on this connection must have. None if it only sends."""
        self.last_received_s = time.monotonic()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if self.ended:
            self.transport.abort()
            return
        self.transport.set_write_buffer_limits(high=UNSENT_BYTES)
        keep_alive(transport, SILENCE_SECONDS)
        limit_unsent_bytes(transport, UNSENT_BYTES, SILENCE_SECONDS * 1000)
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(HANDSHAKE_SECONDS, self.end, "the handshake took too long")
        self._write(self._handshake.begin(encrypts=wants_key(transport)))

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
            decoder = self._decoder
            for payload in decoder.feed(data):
                if self.hello is not None and not self.ended:
                    self.received(payload, self.hello)
                elif decoder is not self._decoder:
                    raise ProtocolError("something was sent before the encryption began")
                elif not self.ended:
                    self._shake_hands(payload)
        except ProtocolError as error:
            self.network.refused(self, str(error))
            self.end(str(error))

    def _shake_hands(self, payload: Payload) -> None:
        handshake = self._handshake
        self._write(handshake.receive(payload))
        if handshake.refusal is not None:
            if handshake.misdirected is None:
                self.network.refused(self, handshake.refusal)
            else:
                self.network.misdirected(self, handshake.misdirected)
            self.reason = handshake.refusal
            self._finish()
            self.transport.close()
        elif (peer := handshake.peer) is not None:
            self.is_group_link |= self.dialed is None and peer.is_group_link
            if peer.is_other_epoch(handshake.own) and not self.is_group_link:
                self.network.met_other_epoch(peer)
                self.reason = "it belongs to another epoch of the cluster"
                self._finish()
                self.transport.close()  # not abort: the peer must receive this node's proof
            elif key := handshake.key:
                self._decoder = FrameDecoder(MAX_HANDSHAKE_BYTES)  # without any plain bytes that followed the proof
                admit, is_dialer = partial(self._admit, peer), self.dialed is not None
                self.transport = EncryptedStream(self.transport, self, key, admit, is_dialer=is_dialer)
            else:
                self._admit(peer)

    def _admit(self, peer: Hello) -> None:
        if self.is_group_link:
            self._open(peer)
        elif peer.is_inquiry:
            self._decoder.max_payload_bytes = MAX_OPERATOR_BYTES
        elif (objection := self.network.objection(peer)) is not None:
            self.end(objection)
        else:
            self._open(peer)

    def _open(self, hello: Hello) -> None:
        self.hello = hello
        if not isinstance(self.transport, TlsStream):
            self.network.plain[self] = hello
        self._decoder.max_payload_bytes = MAX_PAYLOAD_BYTES
        self._stop_timer()
        self.opened(hello)

    def end(self, reason: str) -> None:
        """Abort the connection."""
        if not self.ended:
            self.reason = reason
            self._finish()
            self.transport.abort()

    def _finish(self) -> None:
        if not self.ended:
            self.ended = True
            self._stop_timer()
            self.network.plain.pop(self, None)
            self.lost()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _write(self, data: bytes) -> None:
        if data:
            self.transport.write(data)

    def pause_writing(self) -> None:
        self.paused = True

    def resume_writing(self) -> None:
        self.paused = False
        self.flush()

    def flush(self) -> None:
        """Write queued data until the transport's buffer is full."""
        while not (self.paused or self.ended):
            data = self.sender.take(WRITE_BYTES)
            self.transport.write(data)
            if len(data) < WRITE_BYTES:  # the queue is empty
                return

    def queue(self, node: NodeId, value: PeerMessage) -> bool:
        """Queue `value` for the peer `node`. Return False if it was dropped."""
        if type(value) is Publish and self._is_congested():
            self.network.message_dropped(node)
            return False
        try:
            return self.sender.queue(KIND_MESSAGE, stream_of(value), encode_message(value))
        except ValueError as error:
            self.network.events.error("peer_value_too_large", peer=node, kind=type(value).__name__, reason=str(error))
            return False

    def _is_congested(self) -> bool:
        queued = self.sender.queued_bytes
        return queued - self.sender.split_bytes > MAX_PUBSUB_QUEUE_BYTES or queued > MAX_PUBSUB_BACKLOG_BYTES

    def close(self) -> None:
        """Pass everything queued to the transport, and close once it has been written."""
        while self.hello is not None and self.sender and not self.ended:
            self.transport.write(self.sender.take(WRITE_BYTES))
        self.reason = "this node is stopping"
        self._finish()
        self.transport.close()

    def _accept_messages(self, hello: Hello) -> None:
        self._route = (hello.node, hello.incarnation, self.network.info.node)

    def opened(self, hello: Hello) -> None:
        """Handle the completion of the handshake."""
        raise NotImplementedError

    def received(self, payload: Payload, hello: Hello) -> None:
        """Handle a payload that arrives after the handshake."""
        if self._route is None:
            raise ProtocolError(f"node {hello.node} sent a message on the connection that was dialed to it")
        if self.is_group_link or payload.kind != KIND_MESSAGE or payload.group != hello.group:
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
        self.last_received_s = time.monotonic()
        self.network.host.on_message(hello.node, value)

    def lost(self) -> None:
        """Handle the end of the connection. Called once."""
        raise NotImplementedError


class Dialed(Connection):
    """A connection that this node dials."""

    def __init__(self, network: ConnectionOwner) -> None:
        super().__init__(network)
        self.done = asyncio.Event()

    async def connect(self, address: Address) -> None:
        """Connect to `address`. On failure, mark the connection as ended, with the reason."""

        async def dial(host: str, port: int) -> None:
            if self.transport is not None:
                raise TimeoutError  # the previous address connected just as it timed out
            await dial_peer(self.network.tls, address.host, self, host, port)

        try:
            await reach(address.host, address.port, CONNECT_SECONDS, dial)
        except (OSError, UnicodeError) as error:
            self.reason = str(error) or f"no answer within {CONNECT_SECONDS:g} s"
            self.ended = True
            self.done.set()
            if self.transport is not None:
                self.transport.abort()

    def lost(self) -> None:
        self.done.set()


class Outgoing(Dialed):
    """Carries the messages to `link.node`."""

    def __init__(self, network: ConnectionOwner, link: LinkEvents) -> None:
        self.dialed = link.node
        super().__init__(network)
        self._link = link

    def opened(self, hello: Hello) -> None:
        own = self._handshake.own
        if hello.is_reader and own.serves_readers:
            self._link.waits_for_reader = True
            self.end("a reader makes the connection itself")
            return
        self._link.outgoing_opened(self, hello)
        if own.is_reader and hello.serves_readers:
            self._accept_messages(hello)
            self._link.incoming_opened(self, hello)

    def lost(self) -> None:
        super().lost()
        self._link.lost(self)


class Incoming(Connection):
    """A connection that a peer dialed. It carries that peer's messages."""

    _link: LinkEvents | None = None
    _answering: asyncio.Future[None] | None = None
    _has_received = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.network.handshake_started(self)

    def data_received(self, data: bytes) -> None:
        is_first, self._has_received = not self._has_received, True
        if is_first and data.startswith(b"*") and not self.ended:  # a RESP request; no frame begins so
            self._refuse_client(requests=1 + data.count(b"\r\n*"))
        else:
            super().data_received(data)

    def _refuse_client(self, requests: int) -> None:
        """Name the client port, which the handshake also shows to anyone. A client awaits a reply to each request."""
        info = self.network.info
        has_port = info.client_address and not info.client_address.endswith(":0")
        advice = f"clients connect to {info.client_address}" if has_port else "that node has no client port"
        self._write(f"-WRONGPORT this is the peer port of {info.node}; {advice}\r\n".encode() * requests)
        self.reason = "a client has connected to the peer port"
        self.network.refused(self, self.reason)
        self._finish()
        self.transport.close()

    def _shake_hands(self, payload: Payload) -> None:
        if self._handshake.peer is None or payload.kind != KIND_OPERATOR or self._answering is not None:
            super()._shake_hands(payload)
        else:
            self._stop_timer()
            self._answering = asyncio.ensure_future(self._answer(payload.data))

    async def _answer(self, request: bytes) -> None:
        has_secret = self.network.has_secret and self._handshake.has_proof  # otherwise a password may be the proof
        try:
            reply = await self.network.operator.answer(request, has_secret=has_secret)
            self.sender.queue(KIND_OPERATOR, Stream.CONTROL, encode_operator_message(reply))
            while self.sender:
                self.transport.write(self.sender.take(WRITE_BYTES))
        finally:
            self._answering = None
            self._finish()
            self.transport.close()

    def opened(self, hello: Hello) -> None:
        self.network.handshake_ended(self)
        self._accept_messages(hello)
        if self.is_group_link:
            self.network.from_groups[self] = None
            if len(self.network.from_groups) > MAX_GROUP_LINKS:
                next(iter(self.network.from_groups)).end("too many links from other groups")
            return
        own = self._handshake.own
        if own.is_reader and hello.serves_readers:
            self.close()
            self.network.dial_back(hello)
            return
        link = self._link = self.network.link(hello)
        if link is not None:  # otherwise the handshake would have been refused
            link.waits_for_reader = hello.is_reader and own.serves_readers
            link.incoming_opened(self, hello)
            if link.waits_for_reader:
                link.outgoing_opened(self, hello)

    def received(self, payload: Payload, hello: Hello) -> None:
        if self.is_group_link and payload.kind == KIND_GROUP_MESSAGE:
            self.network.host.on_group_message(decode_group_message(payload.data))
        else:
            super().received(payload, hello)

    def lost(self) -> None:
        self.network.handshake_ended(self)
        self.network.from_groups.pop(self, None)
        if self._answering is not None:
            self._answering.cancel()
        if self._link is not None:
            self._link.lost(self)
