"""Late and unsolicited replies are never mistaken for the reply to the next request."""

import asyncio
import socket
import threading
from collections.abc import Callable, Iterator

import pytest

from raftkv import connect, connect_async
from raftkv.client import Client
from raftkv.codec.resp import RequestLimits, RequestParser
from tests.client.conftest import Redis

STRAY = b"$5\r\nstray\r\n"


class Gossip:
    """A server that answers GET with the number of the connection and says one thing more: at once, or in a piece of its own."""

    def __init__(self, apart: bool) -> None:
        self.apart = apart
        self.said = threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        connections = []
        while True:
            try:
                connection, _ = self._listener.accept()
            except OSError:
                break
            connections.append(connection)
            threading.Thread(target=self._answer, args=(connection, len(connections)), daemon=True).start()
        for connection in connections:
            connection.close()

    def _answer(self, connection: socket.socket, number: int) -> None:
        parser = RequestParser(RequestLimits())
        try:
            while data := connection.recv(1 << 16):
                for request in parser.feed(data):
                    if request[0] == b"HELLO":
                        connection.sendall(b"%1\r\n$4\r\nrole\r\n$6\r\nmaster\r\n")
                        continue
                    answer = b":%d\r\n" % number
                    connection.sendall(answer if self.apart else answer + STRAY)
                    if self.apart:
                        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                        connection.sendall(STRAY)
                    self.said.set()
        except OSError:
            return

    def close(self) -> None:
        """End it."""
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join(10)


@pytest.fixture(params=[False, True], ids=["at once", "apart"])
def gossip(request: pytest.FixtureRequest) -> Iterator[Gossip]:
    """Such a server."""
    server = Gossip(request.param)
    yield server
    server.close()


def test_threads_take_no_stray_answer(gossip: Gossip) -> None:
    """The connection is given up, and the next call makes another."""
    with connect(f"redis://127.0.0.1:{gossip.port}?discover=no") as client:
        for number in (1, 2, 3):
            gossip.said.clear()
            assert client.dbsize() == number
            assert gossip.said.wait(10)


def test_tasks_take_no_stray_answer(gossip: Gossip) -> None:
    """The same with asyncio, when its event loop has read what came."""

    async def main() -> None:
        async with connect_async(f"redis://127.0.0.1:{gossip.port}?discover=no") as client:
            for number in (1, 2, 3):
                gossip.said.clear()
                assert await client.dbsize() == number
                assert await asyncio.to_thread(gossip.said.wait, 10)
                for _ in range(2):  # a thread that has already finished is awaited without a loop iteration
                    await asyncio.sleep(0)

    asyncio.run(main())


def test_a_call_that_is_interrupted_leaves_the_client_as_it_was(
    redis_server: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After Ctrl-C between request and reply, the reply is discarded and the pool's only slot is free again."""
    receive = socket.socket.recv
    interrupts = iter([False, True])

    class Interrupted(socket.socket):
        def recv(self, size: int, flags: int = 0) -> bytes:
            if not flags and next(interrupts, False):
                raise KeyboardInterrupt
            return receive(self, size, flags)

    with connect(redis_server.url, max_connections=1, timeout=5) as client:
        assert client.echo("first") == b"first"
        monkeypatch.setattr(socket, "create_connection", _connecting(Interrupted))
        with pytest.raises(KeyboardInterrupt):
            _fresh(client).echo("interrupted")
        for number in range(3):
            assert client.echo(number) == b"%d" % number


def _connecting(kind: type[socket.socket]) -> Callable[..., socket.socket]:
    def create_connection(address: tuple[str, int], timeout: float) -> socket.socket:
        connection = kind()
        connection.settimeout(timeout)
        connection.connect(address)
        return connection

    return create_connection


def _fresh(client: Client[bytes]) -> Client[bytes]:
    """The client, which has to connect for its next call."""
    for line in client._pool._idle:
        line.drop()
    return client
