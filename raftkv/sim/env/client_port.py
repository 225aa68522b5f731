"""The server's client connections on simulated sockets, so that the input budget and the throttles run too.

Sizes are about 1/256 of a real node's. As with TCP, a hang-up follows the unread input, so the node sees it only once
that input fits the receive buffer. Replies are not decoded: workloads observe them as they leave the router.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from raftkv.codec.resp import encode_replies
from raftkv.node.router.overload.input_budget import InputBudget
from raftkv.node.router.overload.limits import SWEEP_MS
from raftkv.node.router.overload.read_throttle import ReadThrottle
from raftkv.server.clients.client_connection import ClientConnection, ClientConnections, RequestSink
from raftkv.server.config.settings import Limits

_SHORT_BYTES: Final = 256
_LARGE_READ_BYTES: Final = 32
_BYTES_PER_ITERATION: Final = 4_096
_RECEIVE_BUFFER_BYTES: Final = 400


class Loop(Protocol):
    """The part of `SimNode` that is used here. It is documented there."""

    @property
    def now_ms(self) -> int: ...

    def call_soon(self, action: Callable[[], None]) -> None: ...

    def after(self, delay_ms: int, action: Callable[[], None]) -> None: ...


class ClientPort(ClientConnections):
    """The sockets of one process, with an input budget of `max_bytes`. `wake` asks for a loop iteration."""

    def __init__(self, loop: Loop, router: RequestSink, max_bytes: int, wake: Callable[[], None]) -> None:
        super().__init__(Limits(), lambda: loop.now_ms, wake)
        self._loop = loop
        self.sink = router
        self.input_budget = InputBudget(max_bytes, lambda: router, self.now_ms, _SHORT_BYTES)
        self.read_throttle = ReadThrottle(loop.call_soon, _BYTES_PER_ITERATION, _LARGE_READ_BYTES)
        self.sweep()

    def time(self) -> float:
        """Return the node's time, in seconds."""
        return self._loop.now_ms / 1_000

    def call_soon(self, action: Callable[[], None]) -> None:
        """Run `action` on the node's loop."""
        self._loop.call_soon(action)

    def sweep(self) -> None:
        """Also schedule the next sweep."""
        super().sweep()
        self._loop.after(SWEEP_MS, self.sweep)

    def inbox_started(self) -> None:
        """Also submit the inbox soon, which a real node does in each loop iteration."""
        super().inbox_started()
        self.call_soon(self._submit_and_wake)

    def _submit_and_wake(self) -> None:
        self.submit_inbox()
        self.arrived()

    @property
    def unanswered(self) -> int:
        """The number of submitted requests whose clients still expect a reply."""
        return sum(client.state.in_flight for client in self._clients.values() if not client.stopped)

    def connect(self, number: int, requests: list[list[bytes]]) -> Socket:
        """Return a socket that sends `requests` on a new connection with the id `number`."""
        socket = Socket(self, encode_replies([list(request) for request in requests], 2))

        def accept() -> None:
            self._next_id = number
            socket.client.connection_made(socket)
            socket.resume_reading()

        self.call_soon(accept)
        return socket


class Socket(asyncio.Transport):
    """One TCP connection. The client calls `hang_up`, and the server calls the methods of a transport."""

    def __init__(self, port: ClientPort, data: bytes) -> None:
        super().__init__()
        self._port = port
        self._unread = data
        self._reading = False
        self._read_scheduled = False
        self._hung_up = False
        self._resets = False
        self._eof_read = False
        self._closed = False
        self.client: ClientConnection = _Connection(port, self)
        self.was_paused = False
        """Whether the input budget has left a request in this socket."""

    def hang_up(self, *, resets: bool) -> None:
        """Close the sending side. A client that `resets` has closed both, so the next reply ends the connection."""
        self._hung_up, self._resets = True, resets
        self._read_soon()

    @property
    def shows_hang_up(self) -> bool:
        """Whether the hang-up has reached the node."""
        return self._hung_up and len(self._unread) <= _RECEIVE_BUFFER_BYTES

    @property
    def has_unread_input(self) -> bool:
        """Whether the node has yet to read some of the requests."""
        return bool(self._unread) and not self._closed

    def _read_soon(self) -> None:
        if self._reading and not self._read_scheduled:
            self._read_scheduled = True
            self._port.call_soon(self._read)

    def _read(self) -> None:
        self._read_scheduled = False
        if self._closed or not self._reading:
            return
        if self._unread:
            data, self._unread = self._unread[:_RECEIVE_BUFFER_BYTES], self._unread[_RECEIVE_BUFFER_BYTES:]
            self.client.data_received(data)
            self.was_paused |= self.client in self._port.input_budget.paused
            self._read_soon()
        elif self._hung_up and not self._eof_read:
            self._eof_read = True
            self.client.eof_received()

    # asyncio.Transport.

    def pause_reading(self) -> None:
        self._reading = False

    def resume_reading(self) -> None:
        self._reading = True
        self._read_soon()

    def write(self, data: object) -> None:
        if self._resets:
            self.close()

    def write_eof(self) -> None:
        self.close()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Do nothing, because the client reads at once."""

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return self._closed

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._port.call_soon(lambda: self.client.connection_lost(None))

    def abort(self) -> None:
        self.close()


class _Connection(ClientConnection):
    """A connection that asks its simulated socket for a hang-up, instead of the operating system."""

    def __init__(self, port: ClientPort, socket: Socket) -> None:
        super().__init__(port)
        self._socket = socket

    def _poll_hang_up(self) -> bool:
        return self._socket.shows_hang_up
