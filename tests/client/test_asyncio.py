"""The asyncio client: cancellation, and idle connections that close or hang."""

import asyncio
import socket
import struct
from asyncio.selector_events import BaseSelectorEventLoop
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from raftkv import Unavailable, Uncertain, connect_async
from raftkv.client import AsyncClient
from raftkv.client.permits import Permits
from raftkv.codec.resp import RequestLimits, RequestParser
from tests.client.conftest import Redis

Answering = Callable[[list[bytes], asyncio.StreamWriter], Awaitable[None]]
"""What a server does with a request."""


@asynccontextmanager
async def client_of(answer: Answering) -> AsyncIterator[AsyncClient[bytes]]:
    """A client of a server that greets, and does `answer` with every other request."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        parser = RequestParser(RequestLimits())
        while data := await reader.read(1 << 16):
            for request in parser.feed(data):
                if request[0] == b"HELLO":
                    writer.write(b"%1\r\n$4\r\nrole\r\n$6\r\nmaster\r\n")
                else:
                    await answer(request, writer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        async with connect_async(f"redis://127.0.0.1:{port}?discover=no", timeout=10) as client:
            yield client


def test_a_connection_on_which_a_task_reads_yet_is_nobody_elses() -> None:
    """If a transaction is cancelled while one of its reads is pending, the next call gets another connection."""

    async def main() -> None:
        asked, answered = asyncio.Event(), asyncio.Event()
        reads: list[asyncio.Task[bytes | None]] = []

        async def answer(request: list[bytes], writer: asyncio.StreamWriter) -> None:
            if request[0] == b"GET":
                asked.set()
                await answered.wait()
            writer.write(b"$%d\r\n%b\r\n" % (len(request[1]), request[1]))

        async with client_of(answer) as client:

            async def block() -> None:
                async with client.transaction() as transaction:
                    reads.append(asyncio.create_task(transaction.now.get("late")))
                    await asked.wait()

            task = asyncio.create_task(block())
            await asked.wait()
            for _ in range(5):
                await asyncio.sleep(0)  # until the block is at its end
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert await client.echo("mine") == b"mine"
            answered.set()
            assert await reads[0] == b"late"
            assert len(client._pool._idle) == 2
            assert not client._pool._busy

    asyncio.run(main())


def test_closing_the_client_wakes_calls_waiting_for_a_connection() -> None:

    async def main() -> None:
        asked, answered = asyncio.Event(), asyncio.Event()

        async def answer(request: list[bytes], writer: asyncio.StreamWriter) -> None:
            asked.set()
            await answered.wait()
            writer.write(b"+late\r\n")

        async with client_of(answer) as client:
            client._pool._free = Permits(1)
            first = asyncio.create_task(client.echo("first"))
            await asked.wait()
            others = [asyncio.create_task(client.echo("other")) for _ in range(3)]
            await asyncio.sleep(0)  # until they wait
            client.close()
            assert [type(error) for error in await asyncio.gather(*others, return_exceptions=True)] == [Unavailable] * 3
            assert not first.done()
            answered.set()
            assert await first == b"late"

    asyncio.run(main())


def test_a_connection_that_was_reset_is_not_used() -> None:
    """What is sent once is sent on another one, and its outcome is known."""

    async def main() -> None:
        async def answer(request: list[bytes], writer: asyncio.StreamWriter) -> None:
            if request[0] == b"PUBLISH":
                writer.write(b":7\r\n")
                return
            writer.write(b"+PONG\r\n")
            await writer.drain()
            await gone.wait()
            writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            writer.transport.abort()

        gone = asyncio.Event()
        async with client_of(answer) as client:
            assert await client.ping() == b"PONG"
            [line] = client._pool._idle
            assert line._streams is not None
            gone.set()
            async with asyncio.timeout(10):
                while not line._streams[1].is_closing():  # noqa: ASYNC110 - nothing tells
                    await asyncio.sleep(0)
            assert await client.publish("c", "m") == 7

    asyncio.run(main())


@pytest.mark.long
def test_a_node_that_hangs_keeps_no_connection() -> None:
    """What it has not read when the call ends is never sent, so nothing waits for it to read."""
    size = 32 << 20

    async def main() -> None:
        given_up = asyncio.Event()
        received: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.read(1 << 16)
            writer.write(b"%1\r\n$4\r\nrole\r\n$6\r\nmaster\r\n")
            await given_up.wait()
            count = 0
            try:
                while data := await reader.read(1 << 20):
                    count += len(data)
            except ConnectionError:
                pass  # it was reset
            writer.close()
            received.set_result(count)

        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            async with connect_async(f"redis://127.0.0.1:{port}?discover=no", timeout=1) as client:
                with pytest.raises(Uncertain):
                    await client.publish("c", bytes(size))
                given_up.set()
                assert await asyncio.wait_for(received, 60) < size

    asyncio.run(main())


@pytest.mark.long
def test_the_next_address_of_a_name_has_its_share_of_the_time(
    redis_server: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machine that has the first address is gone: nothing refuses the connection, and nothing takes it."""
    found = [
        (socket.AF_INET, socket.SOCK_STREAM, 6, "", (host, redis_server.port)) for host in ("10.0.0.1", "127.0.0.1")
    ]
    connecting = BaseSelectorEventLoop.sock_connect

    async def connect_or_hang(loop: BaseSelectorEventLoop, sock: socket.socket, address: tuple[str, int]) -> None:
        if address[0] == "10.0.0.1":
            await asyncio.Event().wait()
        await connecting(loop, sock, address)

    async def main() -> None:
        async with connect_async(f"redis://nodes:{redis_server.port}?discover=no", timeout=2) as client:
            assert await client.echo("there") == b"there"

    monkeypatch.setattr(socket, "getaddrinfo", lambda *args, **options: found)
    monkeypatch.setattr(BaseSelectorEventLoop, "sock_connect", connect_or_hang)
    asyncio.run(main())
