"""Test helpers for both ends of a connection through the fault proxies. Sockets are blocking, with timeouts."""

import socket
import struct
from types import TracebackType

from raftkv.codec.handshake import PROTOCOL_VERSION, Handshake, Hello
from raftkv.testing.fault_proxy import Links
from raftkv_cli.polling import wait_until

TIMEOUT_SECONDS = 30.0
SMALL_BUFFER = struct.pack("i", 4096)


def hello(node: str) -> bytes:
    """Return the handshake that `node` sends when it connects."""
    return Handshake(
        Hello(PROTOCOL_VERSION, b"cluster", node, 1, 1, 0, "", "", bytes(32)), b"", "other", lambda _: None
    ).begin()


class Peers:
    """A context manager with three listening sockets that stand in for nodes, and the proxies between them."""

    def __init__(self) -> None:
        self.listeners = {name: socket.create_server(("127.0.0.1", 0)) for name in ("a", "b", "c")}
        for listener in self.listeners.values():
            listener.settimeout(TIMEOUT_SECONDS)
        self.links = Links({name: "{}:{}".format(*listener.getsockname()) for name, listener in self.listeners.items()})
        self._sockets: list[socket.socket] = []

    def __enter__(self) -> Peers:
        self.links.__enter__()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.links.__exit__(kind, error, trace)
        for each in (*self._sockets, *self.listeners.values()):
            each.close()

    def dial(self, dialer: str, dialed: str) -> socket.socket:
        """Connect through the proxy, send the handshake of `dialer`, and return the connecting end."""
        host, _, port = self.links.addresses[dialed].rpartition(":")
        near = socket.create_connection((host, int(port)), timeout=TIMEOUT_SECONDS)
        self._sockets.append(near)
        near.sendall(hello(dialer))
        return near

    def accept(self, dialer: str, dialed: str) -> socket.socket:
        """Accept the connection, check its handshake, and return the accepting end."""
        far, _ = self.listeners[dialed].accept()
        self._sockets.append(far)
        far.settimeout(TIMEOUT_SECONDS)
        assert receive(far, len(hello(dialer))) == hello(dialer)
        return far

    def connect(self, dialer: str, dialed: str) -> tuple[socket.socket, socket.socket]:
        """Return both ends of a new connection."""
        near = self.dial(dialer, dialed)
        return near, self.accept(dialer, dialed)

    def wait_until_held(self, sender: str, receiver: str, size: int) -> None:
        """Wait until the proxy is holding back exactly `size` bytes from `sender` to `receiver`."""
        wait_until(f"{size} bytes to be held", lambda: self.links.held_bytes(sender, receiver) == size, TIMEOUT_SECONDS)


def receive(end: socket.socket, size: int) -> bytes:
    """Receive exactly `size` bytes."""
    data = b""
    while len(data) < size:
        part = end.recv(size - len(data))
        if not part:
            raise ConnectionResetError(f"the connection ended after {len(data)} bytes of {size}")
        data += part
    return data


def nothing_came(end: socket.socket) -> bool:
    """Return whether nothing is available to read right now."""
    end.setblocking(False)
    try:
        end.recv(1)
    except BlockingIOError:
        return True
    finally:
        end.settimeout(TIMEOUT_SECONDS)
    return False
