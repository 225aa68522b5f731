"""Doubles for the peer port's tests: nodes that record their events, scripted peers, and a breakable link."""

import asyncio
import random
import socket
from typing import Any

import msgspec
import structlog

from raftkv.codec.frames import FrameDecoder, FrameSender, Payload
from raftkv.codec.handshake import KIND_MESSAGE, NONCE_BYTES, PROTOCOL_VERSION, Handshake, Hello
from raftkv.codec.peer_messages import PeerMessage, SnapshotChunk, encode_message, stream_of
from raftkv.server.config.settings import Address
from raftkv.server.peers.peer_connection import NodeInfo
from raftkv.server.peers.peer_host import StartingHost
from raftkv.server.peers.peer_transport import PeerNetwork
from tests.server.journal import Journal

ANYWHERE = Address("127.0.0.1", 0)
NOWHERE = Address("127.0.0.1", 1)
SECRET = b"the secret of the cluster"


def facts(name: str, boot: int = 1, **changes: Any) -> NodeInfo:
    number = int(name[1:])
    own = NodeInfo(
        cluster_id=b"c" * 16,
        node=name,
        incarnation=100 + number,
        boot=boot,
        client_address=f"c:{number}",
        peer_address="p:1",
    )
    return msgspec.structs.replace(own, **changes)


class Node(StartingHost):
    """A `PeerNetwork`, and as its host a journal of its events: ("up", node, boot), ("down", node), ("value", node, value)."""

    def __init__(self, own: NodeInfo, secret: bytes = SECRET) -> None:
        self.journal = Journal()
        self.logged: list[dict[str, Any]] = []
        self.network = PeerNetwork(
            own,
            secret,
            self,
            rng=random.Random(1),
            logger=structlog.wrap_logger(
                None, processors=[self._log], wrapper_class=structlog.make_filtering_bound_logger(0)
            ),
        )
        self.address = NOWHERE

    def on_connected(self, node: str, hello: Hello) -> None:
        self.journal.add(("up", node, hello.boot))

    def on_disconnected(self, node: str) -> None:
        self.journal.add(("down", node))

    def on_message(self, node: str, message: PeerMessage) -> None:
        self.journal.add(("value", node, message))

    def _log(self, logger: object, method: str, event: Any) -> Any:
        self.logged.append(dict(event))
        self.journal.add(("log", event["event"], event.get("reason", "")))
        raise structlog.DropEvent

    async def listen(self) -> Address:
        self.address = await self.network.listen(ANYWHERE)
        return self.address

    @property
    def values(self) -> list[Any]:
        return [event[2] for event in self.journal.events if event[0] == "value"]

    async def up(self, node: str, boot: int = 1) -> None:
        await self.journal.wait(
            lambda _: (hello := self.network.connected(node)) is not None and hello.boot == boot, f"{node} to connect"
        )

    def cut_what_comes_from(self, node: str) -> None:
        """Break the connection that `node` dialed to this node, and accept no other. The outgoing one stays open."""
        server, link = self.network._server, self.network._links[node]
        assert server is not None
        assert link.incoming is not None
        server.close()
        link.incoming.end("cut by the test")

    async def refusal(self, text: str) -> None:
        await self.journal.wait(
            lambda events: any(event[0] == "log" and text in event[2] for event in events), f"a refusal: {text}"
        )


async def cluster(*names: str) -> list[Node]:
    nodes = [Node(facts(name)) for name in names]
    addresses = {node.network.info.node: await node.listen() for node in nodes}
    for node in nodes:
        node.network.set_peers(addresses)
    for node in nodes:
        for other in names:
            if other != node.network.info.node:
                await node.up(other)
    return nodes


async def close(*nodes: Node) -> None:
    for node in nodes:
        await node.network.close()


def chunk(number: int, size: int = 0) -> SnapshotChunk:
    """Return a numbered message for the bulk stream."""
    return SnapshotChunk("snapshot", 0, number, bytes(size))


class Stranger:
    """The other end of a connection, scripted by the test with raw bytes or a valid handshake."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.decoder = FrameDecoder()

    @classmethod
    async def dial(cls, address: Address) -> Stranger:
        return cls(*await asyncio.open_connection(address.host, address.port))

    async def payload(self) -> Payload:
        while True:
            data = await self.reader.read(65536)
            assert data, "the connection was closed"
            found = self.decoder.feed(data)
            if found:
                assert len(found) == 1
                return found[0]

    def handshake(self, own: NodeInfo, dialed: str | None, secret: bytes = SECRET) -> Handshake:
        hello = Hello(
            PROTOCOL_VERSION,
            own.cluster_id,
            own.node,
            own.incarnation,
            own.boot,
            own.group,
            "c:1",
            "p:1",
            b"n" * NONCE_BYTES,
        )
        return Handshake(hello, secret, dialed, lambda _: None)

    async def shake(self, own: NodeInfo, dialed: str | None, secret: bytes = SECRET) -> str | None:
        """Complete one side of the handshake, without an offer to encrypt. Return the reason if it was refused."""
        handshake = self.handshake(own, dialed, secret)
        self.writer.write(handshake.begin())
        while handshake.peer is None and handshake.refusal is None:
            self.writer.write(handshake.receive(await self.payload()))
        return handshake.refusal

    def send(self, value: PeerMessage) -> None:
        sender = FrameSender()
        sender.queue(KIND_MESSAGE, stream_of(value), encode_message(value))
        self.writer.write(sender.take(1 << 30))

    async def closed(self) -> None:
        while await self.reader.read(65536):
            pass
        self.writer.close()


async def slow_peer(one: Node) -> tuple[Stranger, Stranger, asyncio.Server]:
    """Connect a node n2 to `one` in both directions. After the handshake, n2 reads nothing."""
    arrived: asyncio.Future[Stranger] = asyncio.get_running_loop().create_future()

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        arrived.set_result(Stranger(reader, writer))

    listening = socket.create_server(("127.0.0.1", 0))
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    server = await asyncio.start_server(accept, sock=listening, limit=65536)
    one.network.set_peers({"n2": Address("127.0.0.1", listening.getsockname()[1])})
    stranger = await arrived
    assert await stranger.shake(facts("n2"), None) is None
    own = await Stranger.dial(one.address)
    assert await own.shake(facts("n2"), "n1") is None
    await one.up("n2")
    stranger.decoder.max_payload_bytes = 1 << 30
    return stranger, own, server


class Proxy:
    """A TCP proxy to `target` whose connections can be broken, and whose bytes can be read and changed."""

    def __init__(self, target: Address) -> None:
        self.target = target
        self.seen = bytearray()
        self.change = lambda data: data
        self.open: set[asyncio.StreamWriter] = set()
        self.address = NOWHERE
        self._tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> Address:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.address = Address("127.0.0.1", self._server.sockets[0].getsockname()[1])
        return self.address

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            far_reader, far_writer = await asyncio.open_connection(self.target.host, self.target.port)
        except OSError:
            writer.close()
            return
        self.open |= {writer, far_writer}
        for source, sink in ((reader, far_writer), (far_reader, writer)):
            task = asyncio.ensure_future(self._pump(source, sink))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _pump(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        try:
            while data := await source.read(5000):
                self.seen += data
                sink.write(self.change(data))
                await sink.drain()
        except OSError:
            pass
        sink.transport.abort()
        self.open.discard(sink)

    def cut(self, rng: random.Random) -> None:
        """Break one connection, whatever it is carrying."""
        if self.open:
            rng.choice(sorted(self.open, key=id)).transport.abort()

    async def close(self) -> None:
        self._server.close()
        for writer in tuple(self.open):
            writer.transport.abort()
        await asyncio.gather(*self._tasks)
