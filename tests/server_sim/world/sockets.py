"""Replaces the module `socket`, and `select.poll`, with as much of them as nodes and their clients use."""

import errno
import select
import socket
import ssl  # noqa: F401 # it subclasses the real socket

from tests.server_sim.world import tcp
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import Waiters, current_process


class _Descriptor(int):
    """Always the same number, so that no node runs out of descriptors. `Poll` finds the connection in `endpoint`."""


class Socket:
    """A blocking client socket, or one that only tries a bind. With an `endpoint`, it is a transport's."""

    __module__ = "socket"  # an embedded node hands requests off only for the standard library's sockets
    family, type = socket.AF_INET, socket.SOCK_STREAM

    def __init__(self, *arguments, endpoint=None, **options):
        self._endpoint, self._local, self._timeout_s, self._waiters = endpoint, None, None, Waiters()

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.close()

    def bind(self, address):
        machine = current_process().machine
        if address[0] not in (machine.address, "0.0.0.0"):  # noqa: S104 # simulated
            raise tcp.error_of(errno.EADDRNOTAVAIL)
        if (machine, address[1]) in tcp.listeners:
            raise tcp.error_of(errno.EADDRINUSE)
        self._local = machine.address, address[1]

    def listen(self, backlog=0):
        """Do nothing: only an event loop accepts connections."""

    def accept(self):
        raise BlockingIOError

    def connect(self, address):
        outcomes = []
        dial = tcp.Dial(current_process(), address, lambda outcome: (outcomes.append(outcome), self._waiters.wake()))
        try:
            self._wait_for(lambda: outcomes)
        finally:
            dial.cancel()
        if isinstance(outcomes[0], OSError):
            raise outcomes[0]
        self.attach(outcomes[0])

    def attach(self, endpoint):
        """Become the blocking socket of `endpoint`."""
        self._endpoint, endpoint.on_change = endpoint, self._waiters.wake
        return self

    def send(self, data, flags=0):
        if self._endpoint.error:
            raise self._endpoint.error
        self._endpoint.send(bytes(data))
        return len(data)

    sendall = send

    def recv(self, size):
        received = self._endpoint.received
        self._wait_for(lambda: received or self._endpoint.error or self._endpoint.is_closed)
        if not received:
            if self._endpoint.error:
                raise self._endpoint.error
            return b""
        packet = received.popleft()
        if packet == tcp.END or len(packet) > size:
            received.appendleft(packet[size:])
        return packet[:size]

    def recv_into(self, buffer, size=0):
        packet = self.recv(size or len(buffer))
        buffer[: len(packet)] = packet
        return len(packet)

    def _wait_for(self, probe):
        if not self._waiters.wait_for(probe, self._timeout_s):
            raise BlockingIOError if self._timeout_s == 0 else TimeoutError("timed out")

    def shutdown(self, how):
        self.close()

    def close(self):
        if self._endpoint:
            self._endpoint.close()
            self._waiters.wake()

    def settimeout(self, seconds):
        self._timeout_s = seconds

    def setblocking(self, is_blocking):
        self._timeout_s = None if is_blocking else 0

    def setsockopt(self, level, option, value):
        if self._endpoint:
            self._endpoint.set_option(level, option, value)

    def fileno(self):
        descriptor = _Descriptor(3)
        descriptor.endpoint = self._endpoint
        return descriptor

    def getsockname(self):
        return self._local

    def getpeername(self):
        return self._endpoint.remote_name


class Poll:
    """Reports at once which of its connections the other side has closed, or, if asked, has sent to."""

    def __init__(self):
        self._watched = []

    def register(self, source, events):
        self._watched.append((source.fileno() if isinstance(source, Socket) else source, events))

    def poll(self, timeout_ms):
        assert timeout_ms == 0, "a poll that waits is not simulated"
        return [(one, found) for one, events in self._watched if (found := events & _events_of(one.endpoint))]


def _events_of(endpoint):
    if endpoint.error or tcp.END in endpoint.received:
        return select.POLLIN | select.POLLRDHUP
    return select.POLLIN if endpoint.received else 0


def _getaddrinfo(host, port, *arguments, **options):
    addresses = [host] if host[0].isdigit() else NETWORK.resolve(host)
    return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port or 0)) for address in addresses]


def _socketpair():
    return tuple(Socket().attach(endpoint) for endpoint in tcp.pair(current_process()))


def install():
    socket.socketpair = _socketpair
    socket.socket = socket.fromfd = Socket
    socket.getaddrinfo = _getaddrinfo
    select.poll = Poll
