"""Opens TLS connections: `TlsPort` accepts them, and `dial_peer` makes them to other nodes.

A port tells TLS from plain traffic by the first byte. It serves plain traffic only while TLS is optional, and otherwise
answers it with an error in the port's own protocol.

Handshakes wait in a queue, and each port spends about `SLICE_SECONDS` on them per loop iteration. Heartbeats and
requests therefore keep flowing however many clients connect at once. The application sees a connection only after its
handshake.
"""

import asyncio
import ssl
import time
from collections import deque
from collections.abc import Callable
from typing import Final

from raftkv.server.encryption.tls import NodeTls
from raftkv.server.encryption.tls_stream import TlsError, TlsStream
from raftkv.server.network.sockets import as_text, descriptors
from raftkv.server.runtime.rlimit import is_reserved, max_other_connections
from raftkv.support.events import EventLogger, event_logger
from raftkv.tls.client import server_name
from raftkv.tls.contexts import NAME_MISMATCHES, explain

SLICE_SECONDS: Final = 0.002
"""A port starts no further handshake step in a loop iteration after this long."""
HANDSHAKE_SECONDS: Final = 10.0
"""How long the other side may take to begin its handshake, and then to complete it. Queued ones do not time out."""
MAX_HANDSHAKES: Final = 64
"""The default limit on a port's incomplete handshakes. Another one closes the oldest."""
_MAX_QUEUED_BYTES: Final = 32 << 10
"""A connection in the queue is not read beyond this. Up to here it is, so that a hang-up saves its handshake."""
_HANDSHAKE_RECORD: Final = 0x16
"""The first byte of TLS. It begins no RESP request, HTTP request or peer frame."""


class TlsPort:
    """The handshakes of one listening port. `accept` is its protocol factory. Use it only on the event loop's thread.

    Args:
        tls: the node's TLS configuration.
        name: the port's name, for the log.
        protocol: creates the application's protocol for a connection.
        mutual: whether the other side must present a certificate.
        refusal: the reply to plain traffic.
        room: returns the limit on incomplete handshakes.
        logger: defaults to the process's logger.
    """

    def __init__(
        self,
        tls: NodeTls,
        name: str,
        protocol: Callable[[], asyncio.Protocol],
        *,
        mutual: bool,
        refusal: bytes,
        room: Callable[[], int] = lambda: max_other_connections(MAX_HANDSHAKES),
        logger: EventLogger | None = None,
    ) -> None:
        self.tls = tls
        self.protocol = protocol
        self.refusal = refusal
        self.handshakes: dict[_Accepted, None] = {}
        """The connections whose handshake is incomplete, oldest first."""
        self.refusals = 0
        """The number of connections that were refused."""
        self._name = name
        self._mutual = mutual
        self._room = room
        self._events = logger or event_logger()
        self._queue: deque[_Accepted] = deque()
        self._scheduled = False
        self._closed = False
        self._last_warning_s = float("-inf")

    def accept(self) -> asyncio.Protocol:
        """Return the protocol for a new TCP connection."""
        return _Accepted(self)

    def close(self) -> None:
        """Abort the incomplete handshakes, and any that begin later."""
        self._closed = True
        for connection in tuple(self.handshakes):
            connection.drop()

    def descriptors(self) -> list[int]:
        """Return the file descriptors of the incomplete handshakes."""
        return descriptors(None, [connection.tcp for connection in tuple(self.handshakes)])

    # The interface for connections.

    @property
    def context(self) -> ssl.SSLContext:
        """The context for a handshake that begins now."""
        return self.tls.contexts.mutual if self._mutual else self.tls.contexts.anonymous

    def admit(self, connection: _Accepted) -> None:
        """Count a new connection. The oldest makes room, so that silent connections cannot lock others out."""
        self.handshakes[connection] = None
        lacks_descriptors = self._name == "client" and is_reserved(connection.tcp)
        if self._closed or lacks_descriptors or len(self.handshakes) > self._room():
            next(iter(self.handshakes)).drop()

    def enqueue(self, connection: _Accepted, *, begun: bool) -> None:
        """Queue a handshake step. One that has `begun` goes first, so that the work already spent on it pays off."""
        (self._queue.appendleft if begun else self._queue.append)(connection)
        self._schedule()

    def refused(self, connection: _Accepted, reason: str) -> None:
        """Count a refused connection, and log at most one a second."""
        self.refusals += 1
        if (now_s := time.monotonic()) - self._last_warning_s >= 1.0:
            self._last_warning_s = now_s
            address = as_text(connection.tcp.get_extra_info("peername"))
            self._events.warning("tls_refused", port=self._name, address=address, reason=reason, refusals=self.refusals)

    def _schedule(self) -> None:
        if self._queue and not self._scheduled:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._run_slice)

    def _run_slice(self) -> None:
        end_s = time.perf_counter() + SLICE_SECONDS
        try:
            while self._queue:
                self._queue.popleft().step()
                if time.perf_counter() >= end_s:
                    break
        finally:
            self._scheduled = False
            self._schedule()


class _Accepted(TlsStream):
    """A connection that a `TlsPort` accepted."""

    def __init__(self, port: TlsPort) -> None:
        super().__init__()
        self._port = port
        self._timer: asyncio.TimerHandle | None = None
        self._is_tls = self._begun = self._queued = self._paused = self._refused = self._eof_waits = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._restart_timer()
        self._port.admit(self)

    def handshake_data_received(self, data: bytes) -> None:
        if self._refused:
            return
        self._is_tls = self._is_tls or data[0] == _HANDSHAKE_RECORD
        if not self._is_tls:
            self._plain_data_received(data)
            return
        self.incoming.write(data)
        if self.incoming.pending > _MAX_QUEUED_BYTES and not self._paused:
            self._paused = True
            self.tcp.pause_reading()
        if not self._queued:
            self._queued = True
            self._port.enqueue(self, begun=self._begun)

    def eof_received(self) -> bool:
        self._eof_waits = self._queued and self._begun  # requests may have followed the end of the handshake
        return self._eof_waits or super().eof_received()

    def handshake_aborted(self) -> None:
        self._leave_port()

    def drop(self) -> None:
        """Abort the handshake."""
        self._leave_port()
        self.tcp.abort()

    def step(self) -> None:
        """Advance the handshake, and pass the connection to the application once it is complete."""
        self._queued = False
        if self.tcp.is_closing():
            return
        if self._paused:
            self._paused = False
            self.tcp.resume_reading()
        if not self._begun:
            self._begun = True
            self._restart_timer()
            self.begin(self._port.context)
        try:
            complete = self.advance()
        except ssl.SSLError as error:
            self._refuse(explain(error))
            complete = False
        if complete:
            self._leave_port()
            self.open(self._port.protocol())
        if self._eof_waits and not self.eof_received():
            self.tcp.close()

    def _plain_data_received(self, data: bytes) -> None:
        if not self._port.tls.optional:
            self.tcp.write(self._port.refusal)
            self._refuse("the other side does not use TLS")
            return
        self._leave_port()
        protocol = self._port.protocol()
        self.tcp.set_protocol(protocol)
        protocol.connection_made(self.tcp)
        if not self.tcp.is_closing():
            protocol.data_received(data)

    def _refuse(self, reason: str) -> None:
        """Stop sending, but keep reading: closing with unread input would reset the connection and lose the reason."""
        self._refused = True
        self._port.refused(self, reason)
        try:
            self.tcp.write_eof()
        except OSError, RuntimeError:  # the connection is already broken
            self.drop()

    def _restart_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(HANDSHAKE_SECONDS, self._time_out)

    def _time_out(self) -> None:
        if self._queued:  # the delay is this node's
            self._restart_timer()
        else:
            self.drop()

    def _leave_port(self) -> None:
        self._port.handshakes.pop(self, None)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


class _NoTlsError(ConnectionError):
    """The dialed node answered a TLS handshake as a node without TLS does."""


class _OtherNameError(TlsError):
    """The dialed node's certificate is trusted, but is for another name."""


class _Dialed(TlsStream):
    """A connection to another node. A node has few, so their handshakes are not queued."""

    def __init__(self, context: ssl.SSLContext, host: str, protocol: asyncio.Protocol) -> None:
        super().__init__()
        self.begin(context, server_name(host))
        self.outcome: asyncio.Future[ConnectionError | None] = asyncio.get_running_loop().create_future()
        self._application = protocol
        self._answered = False

    def handshake_data_received(self, data: bytes) -> None:
        if self.outcome.done():
            return
        self._answered = True
        self.incoming.write(data)
        try:
            if not self.advance():
                return
        except ssl.SSLError as error:
            kind = _OtherNameError if getattr(error, "verify_code", 0) in NAME_MISMATCHES else TlsError
            self.outcome.set_result(kind(f"the TLS handshake failed: {explain(error)}"))
        else:
            self.outcome.set_result(None)
            self.open(self._application)

    def handshake_aborted(self) -> None:
        if not self.outcome.done():
            closed = "the other side closed the connection during the TLS handshake"
            advice = "if it has no TLS yet, give this node --tls-optional"
            self.outcome.set_result(ConnectionError(closed) if self._answered else _NoTlsError(f"{closed}; {advice}"))


async def dial_peer(tls: NodeTls | None, name: str, protocol: asyncio.Protocol, host: str, port: int) -> None:
    """Connect `protocol` to the peer port at the IP address `host`. For its certificate, see `NodeTls.names_for`.

    While TLS is optional, a node that closes the connection without an answer is dialed again without TLS. A failed
    verification never leads to that.

    Raises:
        OSError: the connection or the handshake failed.
    """
    if tls is not None:
        failures = {}
        for accepted in tls.names_for(name):
            if (failure := await _dial_with_tls(tls, accepted, protocol, host, port)) is None:
                return
            failures[accepted] = failure
            if not isinstance(failure, _OtherNameError):
                break
        if not (tls.optional and all(isinstance(one, _NoTlsError) for one in failures.values())):
            raise failures.get(name) or failures[accepted]
    await asyncio.get_running_loop().create_connection(lambda: protocol, host, port)


async def _dial_with_tls(
    tls: NodeTls, name: str, protocol: asyncio.Protocol, host: str, port: int
) -> ConnectionError | None:
    stream = _Dialed(tls.contexts.dialing, name, protocol)
    tcp, _ = await asyncio.get_running_loop().create_connection(lambda: stream, host, port)
    try:
        # Not earlier: if the call above is cancelled, uvloop ends the transport, but does not report it as closing.
        if not stream.outcome.done():
            stream.advance()
        failure = await stream.outcome
    except asyncio.CancelledError:
        tcp.abort()
        raise
    if failure is not None:
        tcp.abort()
    return failure
