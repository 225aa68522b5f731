"""Replies as they are on the wire, taken apart as far as a comparison needs, and connections that give them.

Nothing is decoded: two replies are the same when their bytes are. `items` are the parts of an array, map, set or push.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from dataclasses import dataclass, field
from types import TracebackType

TIMEOUT_SECONDS = 45.0
_BULKS = b"$=!"
_AGGREGATES = b"*%~>"


@dataclass(frozen=True)
class Wire:
    """One reply. `kind` is its first byte, `data` what a reply without parts says."""

    raw: bytes
    kind: bytes
    data: bytes = field(default=b"", compare=False)
    items: tuple[Wire, ...] = field(default=(), compare=False)

    @property
    def is_error(self) -> bool:
        """Whether it says that the request failed."""
        return self.kind == b"-"

    @property
    def pairs(self) -> list[tuple[bytes, bytes]]:
        """The parts of a map, or of an array that stands for one."""
        raws = [item.raw for item in self.items]
        return list(zip(raws[::2], raws[1::2], strict=True))


def parse(buffer: bytes, start: int = 0) -> tuple[Wire, int] | None:
    """The reply that begins at `start`, and where it ends; None while it is not complete."""
    line_end = buffer.find(b"\r\n", start)
    if line_end < 0:
        return None
    kind, said, end = buffer[start : start + 1], buffer[start + 1 : line_end], line_end + 2
    if kind in _BULKS and said != b"-1":
        end += int(said) + 2
        return None if len(buffer) < end else (Wire(buffer[start:end], kind, buffer[line_end + 2 : end - 2]), end)
    items = []
    if kind in _AGGREGATES and said != b"-1":
        for _ in range(int(said) * (2 if kind == b"%" else 1)):
            found = parse(buffer, end)
            if found is None:
                return None
            item, end = found
            items.append(item)
    return Wire(buffer[start:end], kind, said, tuple(items)), end


def encoded(request: Sequence[bytes]) -> bytes:
    """The bytes of a request."""
    return b"*%d\r\n" % len(request) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in request)


class WireConnection:
    """A connection to a server. A context manager, which closes it."""

    def __init__(self, made: socket.socket) -> None:
        made.settimeout(TIMEOUT_SECONDS)
        self._socket = made
        self._buffer = b""

    def __enter__(self) -> WireConnection:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._socket.close()

    def send(self, requests: Sequence[Sequence[bytes]]) -> None:
        """Send requests in one piece."""
        self._socket.sendall(b"".join(map(encoded, requests)))

    def receive(self) -> Wire:
        """The next reply."""
        while True:
            found = parse(self._buffer)
            if found is not None:
                self._buffer = self._buffer[found[1] :]
                return found[0]
            data = self._socket.recv(1 << 16)
            if not data:
                raise ConnectionResetError(f"the server closed the connection; it had said {self._buffer!r}")
            self._buffer += data

    def ask(self, *requests: Sequence[bytes]) -> list[Wire]:
        """The replies to requests that are sent in one piece."""
        self.send(requests)
        return [self.receive() for _ in requests]


def connect_unix(path: str) -> WireConnection:
    """A connection to a socket in the file system."""
    made = socket.socket(socket.AF_UNIX)
    made.connect(path)
    return WireConnection(made)


def connect_tcp(address: str) -> WireConnection:
    """A connection to ``host:port``."""
    host, _, port = address.rpartition(":")
    made = socket.create_connection((host, int(port)))
    made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return WireConnection(made)
