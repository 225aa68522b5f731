"""Client listeners on sockets or on a recording transport, and requests for them."""

import asyncio

from raftkv.codec.resp_chunked import CHUNK_VALUES
from raftkv.kv.replies import Reply
from raftkv.node.router.interfaces import RouterSettings
from raftkv.server.clients.client_connection import (
    ClientConnection,
)
from raftkv.server.clients.client_listener import ClientServer
from raftkv.server.config.settings import Address, Limits
from tests.server.clients.sink import Sink

ANYWHERE = Address("127.0.0.1", 0)


def make(sink: Sink, **limits: int) -> ClientServer:
    limit = Limits(**limits)
    server = ClientServer(limit, lambda: 42, lambda: server.submit_inbox())
    sink.configure(
        RouterSettings(
            max_commands_per_connection=limit.max_commands_per_connection,
            backpressure_commands=limit.max_commands_in_flight,
            max_bytes=limit.max_bytes_in_flight,
        )
    )
    server.sink = sink
    sink.server = server
    return server


async def start(sink: Sink, **limits: int) -> tuple[ClientServer, Address]:
    server = make(sink, **limits)
    return server, await server.listen(ANYWHERE)


Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def connect(address: Address) -> Streams:
    return await asyncio.open_connection(address.host, address.port)


def request(*parts: bytes) -> bytes:
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in parts)


def bulk(data: bytes) -> bytes:
    return b"$%d\r\n%b\r\n" % (len(data), data)


def echo(words: list[bytes]) -> Reply:
    return words[-1]


class Wire(asyncio.Transport):
    """A transport that keeps what is written, and says that it is full when told so."""

    def __init__(self) -> None:
        super().__init__()
        self.writes: list[bytes] = []
        self.reading = True
        self.closing = False
        self.unsent = 0

    def write(self, data: bytes | bytearray | memoryview) -> None:  # type: ignore[override, unused-ignore]
        assert not self.closing
        self.writes.append(bytes(data))

    def pause_reading(self) -> None:
        assert self.reading
        self.reading = False

    def resume_reading(self) -> None:
        assert not self.reading
        self.reading = True

    def is_closing(self) -> bool:
        return self.closing

    def close(self) -> None:
        self.closing = True

    def abort(self) -> None:
        self.closing = True

    def write_eof(self) -> None:
        self.closing = True

    def get_write_buffer_size(self) -> int:
        return self.unsent

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass


class NarrowWire(Wire):
    """A socket that takes `room` bytes. Like a real transport, it keeps the rest of a write, and pauses its protocol."""

    def __init__(self, room: int = 0) -> None:
        super().__init__()
        self.room = room
        self.client: ClientConnection

    def write(self, data: bytes | bytearray | memoryview) -> None:
        super().write(data)
        self.unsent, self.room = self.unsent + max(len(data) - self.room, 0), max(self.room - len(data), 0)
        if self.unsent:
            self.client.pause_writing()

    def read(self, size: int) -> None:
        """Let the client read at least what the transport holds."""
        self.room, self.unsent = size - self.unsent, 0
        self.client.resume_writing()


def attach_narrow(server: ClientServer, room: int = 0) -> tuple[ClientConnection, NarrowWire]:
    wire = NarrowWire(room)
    wire.client = ClientConnection(server)
    wire.client.connection_made(wire)
    return wire.client, wire


def attach(server: ClientServer) -> tuple[ClientConnection, Wire]:
    wire = Wire()
    client = ClientConnection(server)
    client.connection_made(wire)
    return client, wire


LONG: Reply = [b"%d" % number for number in range(5 * CHUNK_VALUES)]
