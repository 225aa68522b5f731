"""As much of Redis's protocol as measurements need: requests, and the answer to one of them."""

from __future__ import annotations

import random
import socket

from raftkv.loopback import HOST
from raftkv_bench.polling import BenchmarkFailed

BATCH = 1_000


def encode(*arguments: bytes) -> bytes:
    """A request."""
    return b"*%d\r\n" % len(arguments) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in arguments)


def ask(port: int, *arguments: bytes, timeout_s: float = 10.0) -> bytes | None:
    """The answer to one request on a connection of its own: a line as it is, the content of a bulk string, None without an answer."""
    try:
        with (
            socket.create_connection((HOST, port), timeout=timeout_s) as connection,
            connection.makefile("rb") as stream,
        ):
            connection.sendall(encode(*arguments))
            line = stream.readline().rstrip()
            if line.startswith(b"$") and line != b"$-1":
                content = stream.read(size := int(line[1:]))
                return content if len(content) == size else None  # the server ended in the middle of it
            return line or None
    except OSError:
        return None


def key(number: int) -> bytes:
    """The key that redis-benchmark gives to `number`: 16 bytes."""
    return b"key:%012d" % number


def fill(port: int, keys: range, value_bytes: int) -> None:
    """Set `keys` on one connection, some at a time, with the next ones on their way before these are answered. Their values are random
    bytes, which no database can compress: one letter again and again would take hardly any space or time.

    Raises:
        BenchmarkFailed: a SET was refused.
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
                    raise BenchmarkFailed(f"a SET was answered {line!r}")
            unanswered = len(part)
