"""Raw RESP replies, parsed just enough to compare them, and connections that return them.

Values are not decoded: two replies are equal if their bytes are.
"""

import socket
from collections.abc import Sequence
from dataclasses import dataclass, field
from types import TracebackType

TIMEOUT_SECONDS = 45.0
_BULKS = b"$=!"
_AGGREGATES = b"*%~>"


@dataclass(frozen=True)
class Wire:
    """One reply. `kind` is its first byte, `data` the content of a scalar, and `items` the parts of an aggregate."""

    raw: bytes
    kind: bytes
    data: bytes = field(default=b"", compare=False)
    items: tuple[Wire, ...] = field(default=(), compare=False)

    @property
    def is_error(self) -> bool:
        """Whether the reply is an error."""
        return self.kind == b"-"

    @property
    def pairs(self) -> list[tuple[bytes, bytes]]:
        """The raw key-value pairs of a map, or of the flat array that stands for one."""
        raws = [item.raw for item in self.items]
        return list(zip(raws[::2], raws[1::2], strict=True))


def parse(buffer: bytes, start: int = 0) -> tuple[Wire, int] | None:
    """Parse the reply at `start`, and return it with its end offset; None if it is incomplete."""
    line_end = buffer.find(b"\r\n", start)
    if line_end < 0:
        return None
    kind, line, end = buffer[start : start + 1], buffer[start + 1 : line_end], line_end + 2
    if kind in _BULKS and line != b"-1":
        end += int(line) + 2
        return None if len(buffer) < end else (Wire(buffer[start:end], kind, buffer[line_end + 2 : end - 2]), end)
    items = []
    if kind in _AGGREGATES and line != b"-1":
        for _ in range(int(line) * (2 if kind == b"%" else 1)):
            found = parse(buffer, end)
            if found is None:
                return None
            item, end = found
            items.append(item)
    return Wire(buffer[start:end], kind, line, tuple(items)), end


def encoded(request: Sequence[bytes]) -> bytes:
    """Encode a request in RESP."""
    return b"*%d\r\n" % len(request) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in request)


class WireConnection:
    """A connection to a server. Use it as a context manager."""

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
        """Send `requests` as one pipeline."""
        self._socket.sendall(b"".join(map(encoded, requests)))

    def receive(self) -> Wire:
        """Read the next reply."""
        while True:
            found = parse(self._buffer)
            if found is not None:
                self._buffer = self._buffer[found[1] :]
                return found[0]
            data = self._socket.recv(1 << 16)
            if not data:
                raise ConnectionResetError(f"the server closed the connection; unread data: {self._buffer!r}")
            self._buffer += data

    def ask(self, *requests: Sequence[bytes]) -> list[Wire]:
        """Send `requests` as one pipeline, and return their replies."""
        self.send(requests)
        return [self.receive() for _ in requests]


def connect_unix(path: str) -> WireConnection:
    """Connect to a Unix socket."""
    made = socket.socket(socket.AF_UNIX)
    made.connect(path)
    return WireConnection(made)


def connect_tcp(address: str) -> WireConnection:
    """Connect to ``host:port``."""
    host, _, port = address.rpartition(":")
    made = socket.create_connection((host, int(port)))
    made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return WireConnection(made)
