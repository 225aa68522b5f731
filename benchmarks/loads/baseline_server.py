"""The least that three Python processes can do to keep a write on two disks: what is missing here to a system is what it has to offer.

Nobody is elected, and nothing is recovered, checked or bounded. The first process leads. All that came in one iteration of its event loop
is one entry, which it sends to the others and writes to its file; when that and one of the others' are durable, the entry is applied and
answered. An entry of reads alone is empty, and goes to no disk: it only asks the others whether they still follow.
Each process has the state on its disk, as raftkv does: a dict would be quicker, but neither bounded nor there after a restart.

`python -m raftkv_bench.loads.baseline_server CLIENT_PORT DIRECTORY PEER_PORT…` leads those on PEER_PORT…;
`… 0 DIRECTORY PEER_PORT` follows.
"""

from __future__ import annotations

import asyncio
import os
import socket
import struct
import sys
from collections import deque
from collections.abc import Callable
from itertools import islice
from pathlib import Path
from typing import cast

import hiredis
import uvloop
from msgspec import msgpack

from raftkv.loopback import HOST
from raftkv.storage.store import RocksStore

ENTRY = struct.Struct("<QI")
"""Before an entry: its number and its length. The answer to it is its number and 0."""
LOG_BYTES = 256 << 20
decode = msgpack.Decoder(list[list[bytes]]).decode

Answer = Callable[[bytes], None]
Taken = tuple[Answer, list[list[bytes]]]


class Disk:
    """A log, in space that is its own already, for that takes the disk less; and the state, which is written without a log of its own."""

    def __init__(self, directory: Path) -> None:
        self._state = RocksStore(directory / "state")
        self._file = os.open(directory / "log", os.O_WRONLY | os.O_CREAT, 0o600)
        if hasattr(os, "posix_fallocate"):
            os.posix_fallocate(self._file, 0, LOG_BYTES)

    def log(self, data: bytes) -> None:
        """It is durable when this returns."""
        os.write(self._file, data)
        getattr(os, "fdatasync", os.fsync)(self._file)  # macOS and Windows have only the other

    def apply(self, requests: list[list[bytes]]) -> list[bytes]:
        """The replies to SET and GET."""
        writes: dict[bytes, bytes | None] = {}
        replies = []
        for request in requests:
            if request[0].upper() == b"SET":
                writes[request[1]] = request[2]
                replies.append(b"+OK\r\n")
            else:
                value = writes.get(request[-1]) or self._state.get(request[-1])
                replies.append(b"$-1\r\n" if value is None else b"$%d\r\n%b\r\n" % (len(value), value))
        if writes:
            self._state.write(writes)
        return replies


class Follower(asyncio.Protocol):
    """Writes what it is sent, says so, and applies it."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """The leader is there."""
        self._leader = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        """All entries that are whole are written with one fsync."""
        self._data += data
        number, end = 0, 0
        requests: list[list[bytes]] = []
        while len(self._data) >= end + ENTRY.size:
            following, length = ENTRY.unpack_from(self._data, end)
            if len(self._data) < end + ENTRY.size + length:
                break
            requests += decode(self._data[end + ENTRY.size : end + ENTRY.size + length])
            number, end = following, end + ENTRY.size + length
        if end:
            if requests:
                self._disk.log(self._data[:end])
            self._data = self._data[end:]
            self._leader.write(ENTRY.pack(number, 0))
            self._disk.apply(requests)


class Leader:
    """Gives the clients' writes to all, and answers when one of the others has them."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self.followers: list[asyncio.Transport] = []
        self._collected: list[Taken] = []
        self._waiting: deque[tuple[int, list[Taken]]] = deque()
        self._number = 0
        self._copied = 0

    def take(self, answer: Answer, requests: list[list[bytes]]) -> None:
        """Requests of a client. `answer` is called with all replies."""
        if not self._collected:
            asyncio.get_running_loop().call_soon(self._replicate)
        self._collected.append((answer, requests))

    def _replicate(self) -> None:
        self._number += 1
        collected, self._collected = self._collected, []
        writes = [request for _, requests in collected for request in requests if len(request) > 2]  # a SET has a value
        data = msgpack.encode(writes)
        entry = ENTRY.pack(self._number, len(data)) + data
        for follower in self.followers:
            follower.write(entry)
        self._waiting.append((self._number, collected))
        if writes:
            self._disk.log(entry)
        self._answer()

    def copied(self, number: int) -> None:
        """One of the others has the entries up to `number`."""
        if number > self._copied:
            self._copied = number
            self._answer()

    def _answer(self) -> None:
        while self._waiting and self._waiting[0][0] <= self._copied:
            _, collected = self._waiting.popleft()
            replies = iter(self._disk.apply([request for _, requests in collected for request in requests]))
            for answer, requests in collected:
                answer(b"".join(islice(replies, len(requests))))


class Copies(asyncio.Protocol):
    """The answers of a follower."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._data = b""

    def data_received(self, data: bytes) -> None:
        """The newest counts."""
        self._data += data
        whole = len(self._data) - len(self._data) % ENTRY.size
        if whole:
            self._leader.copied(ENTRY.unpack_from(self._data, whole - ENTRY.size)[0])
            self._data = self._data[whole:]


class Client(asyncio.Protocol):
    """The requests of a client."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._reader = hiredis.Reader()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """A client is there."""
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        """Requests, whole or not."""
        self._reader.feed(data)
        self._leader.take(self._transport.write, list(iter(self._reader.gets, False)))


async def connect(leader: Leader, port: int) -> asyncio.Transport:
    """The connection to a follower, once it listens."""
    while True:
        try:
            transport, _ = await asyncio.get_running_loop().create_connection(lambda: Copies(leader), HOST, port)
        except OSError:
            await asyncio.sleep(0.05)
        else:
            transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return transport


async def lead(disk: Disk, peer_ports: list[int]) -> Leader:
    """Lead those on `peer_ports`, once they listen."""
    leader = Leader(disk)
    leader.followers = [await connect(leader, port) for port in peer_ports]
    return leader


async def follow(disk: Disk, port: int) -> None:
    """Follow whoever connects to `port`."""
    await asyncio.get_running_loop().create_server(lambda: Follower(disk), HOST, port)


async def serve(client_port: int, disk: Disk, peer_ports: list[int]) -> None:
    """Lead or follow until the input ends."""
    loop = asyncio.get_running_loop()
    if client_port:
        leader = await lead(disk, peer_ports)
        await loop.create_server(lambda: Client(leader), HOST, client_port, backlog=1_024)
    else:
        await follow(disk, peer_ports[0])
    ended = asyncio.Event()
    loop.add_reader(sys.stdin, ended.set)
    await ended.wait()


if __name__ == "__main__":
    uvloop.run(serve(int(sys.argv[1]), Disk(Path(sys.argv[2])), [int(port) for port in sys.argv[3:]]))
