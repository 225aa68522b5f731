"""A minimal RESP client for setting up and probing servers."""

from __future__ import annotations

import random
import socket
from collections.abc import Sequence
from typing import Any, Self

import hiredis

from raftkv.net.loopback import HOST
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
            socket.create_connection((HOST, port), timeout=timeout_s) as connection,
            connection.makefile("rb") as stream,
        ):
            connection.sendall(encode(*arguments))
            line = stream.readline().rstrip()
            if line.startswith(b"$") and line != b"$-1":
                content = stream.read(size := int(line[1:]))
                return content if len(content) == size else None  # None: the server closed in mid-reply
            return line or None
    except OSError:
        return None


class Connection:
    """A connection that parses replies. Use it as a context manager."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection((HOST, port), timeout=60)
        self._parser = hiredis.Reader()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self._socket.close()

    def call(self, *arguments: bytes) -> Any:
        """Send one request and return its reply. Raises like `pipeline`."""
        return self.pipeline([arguments])[0]

    def pipeline(self, requests: Sequence[Sequence[bytes]]) -> list[Any]:
        """Send `requests` together and return their replies.

        Raises:
            BenchmarkFailed: A reply is an error, or the connection closed.
        """
        self._socket.sendall(b"".join(encode(*request) for request in requests))
        replies = []
        for request in requests:
            while (reply := self._parser.gets()) is False:
                if not (data := self._socket.recv(1 << 16)):
                    raise BenchmarkFailed("the server closed the connection")
                self._parser.feed(data)
            if isinstance(reply, hiredis.ReplyError):
                raise BenchmarkFailed(f"{request[0].decode()} failed: {reply}")
            replies.append(reply)
        return replies


def call(port: int, *arguments: bytes) -> Any:
    """Send one request on a new connection, and return its parsed reply. Raises like `Connection.pipeline`."""
    with Connection(port) as connection:
        return connection.call(*arguments)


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
    with socket.create_connection((HOST, port), timeout=60) as connection, connection.makefile("rb") as stream:
        unanswered = 0
        for start in range(0, len(keys) + batch, batch):
            part = keys[start : start + batch]
            connection.sendall(b"".join(encode(b"SET", key(number), values.randbytes(value_bytes)) for number in part))
            for _ in range(unanswered):
                if (line := stream.readline()) != b"+OK\r\n":
                    raise BenchmarkFailed(f"SET failed with {line!r}")
            unanswered = len(part)
