"""A minimal replicated server: the least work that three Python processes need to put a write on two disks.

There are no elections, recovery, checks or limits. The first process is the leader. The requests that arrive in one
event loop iteration form one entry, which the leader sends to the followers and writes to its log. Once the entry is
durable on the leader and one follower, the leader applies it and replies. A batch of only reads becomes an empty entry,
which is not written to disk and only confirms leadership.

Like raftkv, each process keeps its state on disk. A dict would be faster, but unbounded and lost on restart.

Usage:
    leader:   python -m raftkv_bench.loads.baseline_server CLIENT_PORT DIRECTORY PEER_PORT…
    follower: python -m raftkv_bench.loads.baseline_server 0 DIRECTORY PEER_PORT
"""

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

from raftkv.net.loopback import HOST
from raftkv.storage.state.rocksdb import RocksStore

ENTRY = struct.Struct("<QI")
"""Entry header: index and payload length. An acknowledgement is a header with length 0."""
LOG_BYTES = 256 << 20
decode = msgpack.Decoder(list[list[bytes]]).decode

Answer = Callable[[bytes], None]
Submission = tuple[Answer, list[list[bytes]]]


class Disk:
    """A log file, preallocated to make fsync cheaper, and a state store that has no WAL of its own."""

    def __init__(self, directory: Path) -> None:
        self._state = RocksStore(directory / "state")
        self._file = os.open(directory / "log", os.O_WRONLY | os.O_CREAT, 0o600)
        if hasattr(os, "posix_fallocate"):
            os.posix_fallocate(self._file, 0, LOG_BYTES)

    def log(self, data: bytes) -> None:
        """Append `data` to the log and fsync it."""
        os.write(self._file, data)
        getattr(os, "fdatasync", os.fsync)(self._file)  # macOS and Windows have no fdatasync

    def apply(self, requests: list[list[bytes]]) -> list[bytes]:
        """Execute SET and GET requests and return their replies."""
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
    """Persists, acknowledges and applies the leader's entries."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._data = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the leader's connection."""
        self._leader = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        """Write all complete entries with one fsync."""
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
    """Replicates client requests, and replies once one follower has acknowledged them."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self.followers: list[asyncio.Transport] = []
        self._collected: list[Submission] = []
        self._waiting: deque[tuple[int, list[Submission]]] = deque()
        self._number = 0
        self._acknowledged = 0

    def take(self, answer: Answer, requests: list[list[bytes]]) -> None:
        """Queue a client's requests. `answer` is called once with all their replies."""
        if not self._collected:
            asyncio.get_running_loop().call_soon(self._replicate)
        self._collected.append((answer, requests))

    def _replicate(self) -> None:
        self._number += 1
        collected, self._collected = self._collected, []
        # Only a SET has a third argument.
        writes = [request for _, requests in collected for request in requests if len(request) > 2]
        data = msgpack.encode(writes)
        entry = ENTRY.pack(self._number, len(data)) + data
        for follower in self.followers:
            follower.write(entry)
        self._waiting.append((self._number, collected))
        if writes:
            self._disk.log(entry)
        self._answer()

    def acknowledged(self, number: int) -> None:
        """Record that a follower has the entries up to `number`."""
        if number > self._acknowledged:
            self._acknowledged = number
            self._answer()

    def _answer(self) -> None:
        while self._waiting and self._waiting[0][0] <= self._acknowledged:
            _, collected = self._waiting.popleft()
            replies = iter(self._disk.apply([request for _, requests in collected for request in requests]))
            for answer, requests in collected:
                answer(b"".join(islice(replies, len(requests))))


class Acknowledgements(asyncio.Protocol):
    """Reads a follower's acknowledgements."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._data = b""

    def data_received(self, data: bytes) -> None:
        """Pass the latest acknowledgement to the leader."""
        self._data += data
        whole = len(self._data) - len(self._data) % ENTRY.size
        if whole:
            self._leader.acknowledged(ENTRY.unpack_from(self._data, whole - ENTRY.size)[0])
            self._data = self._data[whole:]


class Client(asyncio.Protocol):
    """Reads a client's requests."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._reader = hiredis.Reader()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the client's connection."""
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        """Submit all complete requests to the leader."""
        self._reader.feed(data)
        self._leader.take(self._transport.write, list(iter(self._reader.gets, False)))


async def connect(leader: Leader, port: int) -> asyncio.Transport:
    """Connect to a follower, retrying until it listens."""
    while True:
        try:
            transport, _ = await asyncio.get_running_loop().create_connection(
                lambda: Acknowledgements(leader), HOST, port
            )
        except OSError:
            await asyncio.sleep(0.05)
        else:
            transport.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return transport


async def lead(disk: Disk, peer_ports: list[int]) -> Leader:
    """Connect to the followers on `peer_ports` and return the leader."""
    leader = Leader(disk)
    leader.followers = [await connect(leader, port) for port in peer_ports]
    return leader


async def follow(disk: Disk, port: int) -> None:
    """Listen on `port` for the leader."""
    await asyncio.get_running_loop().create_server(lambda: Follower(disk), HOST, port)


async def serve(client_port: int, disk: Disk, peer_ports: list[int]) -> None:
    """Run as leader or follower until standard input closes."""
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
