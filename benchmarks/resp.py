"""A minimal RESP client for setting up and probing servers."""

import random
import socket
from collections.abc import Sequence
from typing import Any, Self

import hiredis

from raftkv.net.loopback import HOST
from raftkv_bench import connection
from raftkv_bench.polling import BenchmarkFailed

BATCH = 1_000


def encode(*arguments: bytes) -> bytes:
    """Encode a request."""
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in arguments)


def ask(port: int, *arguments: bytes, timeout_s: float = 10.0) -> bytes | None:
    """Send one request on a new connection.

    Return the content of a bulk string reply, the raw first line of any other reply, or None if there is no reply.
    """
    try:
        with (
            socket.create_connection((HOST, port), timeout=timeout_s) as connected,
            connected.makefile("rb") as stream,
        ):
            connected.sendall(encode(*arguments))
            line = stream.readline().rstrip()
            if line.startswith(b"$") and line != b"$-1":
                content = stream.read(size := int(line[1:]))
                return content if len(content) == size else None  # None: the server closed in mid-reply
            return line or None
    except OSError:
        return None


class Connection(connection.Connection):
    """A blocking connection to a local server. Use it as a context manager."""

    def __init__(self, port: int, timeout_s: float = 60) -> None:
        super().__init__(socket.create_connection((HOST, port), timeout=timeout_s))
        self._received: list[Any] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.socket.close()

    def call(self, *arguments: bytes) -> Any:
        """Send one request and return its reply. Raises like `receive`."""
        return self.pipeline([arguments])[0]

    def pipeline(self, requests: Sequence[Sequence[bytes]]) -> list[Any]:
        """Send `requests` together and return their replies. Raises like `receive`."""
        self.socket.sendall(b"".join(encode(*request) for request in requests))
        return self.receive([request[0] for request in requests])

    def receive(self, commands: Sequence[bytes]) -> list[Any]:
        """Wait for the next replies, one for each of the `commands` that were sent.

        Raises:
            BenchmarkFailed: A reply is an error, or the connection closed.
        """
        try:
            while len(self._received) < len(commands):
                self._received += self.replies()
        except ConnectionError as error:
            raise BenchmarkFailed(str(error)) from error
        replies, self._received = self._received[: len(commands)], self._received[len(commands) :]
        for command, reply in zip(commands, replies, strict=True):
            if isinstance(reply, hiredis.ReplyError):
                raise BenchmarkFailed(f"{command.decode()} failed: {reply}")
        return replies


def call(port: int, *arguments: bytes) -> Any:
    """Send one request on a new connection, and return its parsed reply. Raises like `Connection.receive`."""
    with Connection(port) as server:
        return server.call(*arguments)


def key(number: int) -> bytes:
    """Return the 16-byte key that redis-benchmark uses for `number`."""
    return b"key:%012d" % number


def fill(port: int, keys: range, value_bytes: int) -> None:
    """Write `keys` on one connection in pipelined batches.

    The values are random, so they do not compress. A repeated byte would take almost no disk space or time.

    Raises:
        BenchmarkFailed: A SET was rejected.
    """
    values = random.Random(value_bytes)
    batch = max(1, min(BATCH, (4 << 20) // value_bytes))
    with Connection(port) as server:
        unanswered = 0
        for start in range(0, len(keys) + batch, batch):
            part = keys[start : start + batch]
            server.socket.sendall(b"".join(encode(b"SET", key(each), values.randbytes(value_bytes)) for each in part))
            server.receive([b"SET"] * unanswered)
            unanswered = len(part)
