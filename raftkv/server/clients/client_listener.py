"""The client and Sentinel ports: accepts connections, also from this process, checks their timeouts, and closes them.

client_connection.py handles the traffic on the connections.
"""

import asyncio
import contextlib
import secrets
import socket
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from raftkv.kv.replies import Failure
from raftkv.net.handoff import Handoff, handoffs
from raftkv.node.router.frontend.stopping import STOPPING
from raftkv.node.router.overload.limits import SWEEP_MS
from raftkv.server.clients.client_connection import ClientConnection, ClientConnections
from raftkv.server.clients.in_process import InProcessConnection
from raftkv.server.config.settings import Address, Limits
from raftkv.server.encryption.tls import NodeTls
from raftkv.server.network.sockets import (
    accept_all,
    descriptors,
    is_from_another_machine,
    keep_alive,
    own_addresses,
    ports_of,
)
from raftkv.server.network.tls_port import TlsPort
from raftkv.server.runtime.rlimit import REFUSED_AT_ONCE, is_reserved, max_client_connections
from raftkv.support.events import EventLogger

BACKLOG: Final = 1024
"""The length of the kernel's accept queue."""

KEEP_ALIVE_SECONDS: Final = 300
"""The idle time after which TCP sends keep-alive probes."""

_SWEEP_SECONDS: Final = SWEEP_MS / 1_000
_QUIET_SECONDS: Final = 0.05
_FINISH_ROUNDS: Final = 20
"""A stopping node reads incomplete requests until nothing moves for `_QUIET_SECONDS`, at most this many times."""
_PROTECTED: Final = Failure(
    "DENIED",
    "the default user has no password here, so this node serves only its own machine. Give the nodes one "
    "(--password-file, password= or a SyncObj's clientPassword=), or --insecure (insecure=True) if the network is trusted",
)
_TLS_REQUIRED: Final = b"-ERR this port requires TLS; use raftkvs://, rediss:// or --tls-ca\r\n"


class _SentinelConnection(ClientConnection):
    """A connection to the Sentinel address."""


class _Listener(NamedTuple):
    """One address. `ports` duplicates the sockets of `server`, and `protocol` serves a socket accepted there."""

    server: asyncio.Server
    ports: list[socket.socket]
    protocol: Callable[[], asyncio.Protocol]


class ClientServer(ClientConnections):
    """Listens for clients. Only `connect` is thread-safe.

    It takes the arguments of `ClientConnections`, and in `log_files` the number of descriptors to leave for the log.
    """

    def __init__(
        self,
        limits: Limits,
        now_ms: Callable[[], int],
        arrived: Callable[[], None],
        *,
        log_files: int = 0,
        requires_authentication: bool = False,
        flush_soon: Callable[[], None] | None = None,
        logger: EventLogger | None = None,
    ) -> None:
        super().__init__(
            limits,
            now_ms,
            arrived,
            requires_authentication=requires_authentication,
            flush_soon=flush_soon,
            logger=logger,
        )
        self.max_connections = max_client_connections(limits.max_connections, log_files)
        self._listeners: list[_Listener] = []
        self._tls_ports: list[TlsPort] = []
        self._open = False
        self.on_in_process: Callable[[int], None] = lambda connection_id: None
        """Called with the id of each new in-process connection."""
        self.is_protected = False
        """Whether new clients from other machines are refused, as in Redis's protected mode."""
        self._accepting: set[asyncio.Future[None]] = set()  # accepted sockets that have no transport yet
        self._sweeper: asyncio.TimerHandle | None = None
        self._all_closed: asyncio.Event | None = None

    async def listen(self, address: Address, tls: NodeTls | None = None, *, sentinel: bool = False) -> Address:
        """Accept clients at `address`, and return the bound address. Port 0 means any free port.

        With `sentinel`, it is the Sentinel address. Both addresses share the limit on connections.

        Raises:
            OSError: the address cannot be used.
        """
        if self.sink is None:
            raise RuntimeError("ClientServer.sink must be set before listen()")
        protocol: Callable[[], asyncio.Protocol] = partial(_SentinelConnection if sentinel else ClientConnection, self)
        if tls is not None:
            tls_port = TlsPort(
                tls,
                "sentinel" if sentinel else "client",
                protocol,
                mutual=tls.auth_clients,
                refusal=_TLS_REQUIRED,
                room=lambda: max(self.max_connections - len(self._all), 0) + REFUSED_AT_ONCE,
                logger=self.events,
            )
            self._tls_ports.append(tls_port)
            protocol = tls_port.accept
        server = await asyncio.get_running_loop().create_server(
            protocol, await own_addresses(address.host), address.port, backlog=BACKLOG
        )
        self._add_listener(server, protocol)
        bound = server.sockets[0].getsockname()
        return Address(bound[0], bound[1])

    async def listen_on(self, bound: socket.socket) -> None:
        """Accept clients at a Unix socket, as at the client port. The caller still closes `bound`."""
        protocol, loop = partial(ClientConnection, self), asyncio.get_running_loop()
        # The name that the socket was bound to is out of date, so asyncio must neither examine nor remove it.
        server = await loop.create_unix_server(protocol, sock=bound.dup(), backlog=BACKLOG, cleanup_socket=False)
        self._add_listener(server, protocol)

    def _add_listener(self, server: asyncio.Server, protocol: Callable[[], asyncio.Protocol]) -> None:
        self._listeners.append(_Listener(server, ports_of(server), protocol))
        if not self._open:
            self.open()

    def randomize_ids(self) -> None:
        """Number the connections from a random start, so that another node's client ID names none of them.

        Behind a load balancer, CLIENT TRACKING REDIRECT would otherwise send invalidations to an unrelated client.
        """
        self._next_id = (1 + secrets.randbelow(1 << 20)) << 32  # exact as a JavaScript number

    def open(self) -> None:
        """Accept in-process clients (see `connect`), which needs no port."""
        self._loop = asyncio.get_running_loop()
        self._open = True
        self._sweeper = self._loop.call_later(_SWEEP_SECONDS, self._sweep)

    def connect(self) -> socket.socket:
        """Return the client's end of a new in-process connection. Any thread may call this.

        Raises:
            OSError: the node is not accepting clients.
        """
        client_end, server_end = socket.socketpair()
        handoff = Handoff()
        if type(client_end).__module__ == "socket":  # with gevent's sockets, a wait must let other greenlets run
            handoffs[client_end] = handoff
        try:
            self.adopt(server_end, handoff)
        except OSError:
            client_end.close()
            raise
        return client_end

    def adopt(self, connection: socket.socket, handoff: Handoff | None = None) -> None:
        """Serve `connection` like an in-process one, or close it and raise as `connect` does. Thread-safe."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            if self._open:
                protocol = partial(InProcessConnection, self, handoff or Handoff())
                self._loop.call_soon_threadsafe(self._adopt, connection, protocol)
                return
        connection.close()
        raise ConnectionRefusedError("the node is not accepting clients")

    def _adopt(self, connection: socket.socket, protocol: Callable[[], asyncio.Protocol]) -> None:
        """Serve a socket that is already connected."""
        if not self._open:
            connection.close()
            return

        async def accept() -> None:
            with contextlib.suppress(OSError):  # the client has already disconnected
                await asyncio.get_running_loop().connect_accepted_socket(protocol, connection)

        connection.setblocking(False)
        accepting = asyncio.ensure_future(accept())
        self._accepting.add(accepting)
        accepting.add_done_callback(self._accepting.discard)

    def client_connected(self, client: ClientConnection) -> None:
        """Also empty the accept queue. The event loop accepts one socket per iteration, which is slow under load."""
        if not self._accepting:
            used = len(self._all) + sum(len(port.handshakes) for port in self._tls_ports)
            for listener in self._listeners:
                for connection in accept_all(listener.ports, max(self.max_connections - used, REFUSED_AT_ONCE)):
                    self._adopt(connection, listener.protocol)
        keep_alive(client.transport, KEEP_ALIVE_SECONDS)
        super().client_connected(client)
        if type(client) is InProcessConnection:
            self.on_in_process(client.id)
        elif self.is_protected and client.id and is_from_another_machine(client.transport):
            client.refuse_input(_PROTECTED)
        elif type(client) is _SentinelConnection and client.id:  # a rejected connection has no id
            self.sink.opened_at_sentinel(client.id)

    def shields(self, address: Address) -> bool:
        """Return whether other machines are kept from `address`. At a loopback one, they come through a local proxy."""
        return self.is_protected and not address.is_loopback

    def remote_clients(self) -> list[int]:
        """Return the ids of the connections from other machines."""
        return [client.id for client in self._clients.values() if is_from_another_machine(client.transport)]

    def has_room_for(self, client: ClientConnection) -> bool:
        """Also refuse a TCP connection if the process is short of descriptors, for whatever reason."""
        return super().has_room_for(client) and (
            type(client) is InProcessConnection or not is_reserved(client.transport)
        )

    def client_lost(self, client: ClientConnection) -> None:
        """Also wake `close` when the last socket is gone."""
        super().client_lost(client)
        if self._all_closed is not None and not self._all:
            self._all_closed.set()

    def _sweep(self) -> None:
        self.sweep()
        self._sweeper = asyncio.get_running_loop().call_later(_SWEEP_SECONDS, self._sweep)

    def descriptors(self) -> list[int]:
        """Return the file descriptors of the listening sockets and of all connections."""
        found = descriptors(None, [client.transport for client in tuple(self._all)])
        for tls_port in self._tls_ports:
            found += tls_port.descriptors()
        for listener in tuple(self._listeners):
            found += descriptors(listener.server) + [port.fileno() for port in listener.ports]
        return found

    def stop_listening(self) -> None:
        """Accept no new clients. Existing connections stay open."""
        self._open = False
        listeners, self._listeners = self._listeners, []
        for listener in listeners:
            for port in listener.ports:
                port.close()
            listener.server.close()
        for tls_port in self._tls_ports:
            tls_port.close()

    def begin_drain(self) -> None:
        """Accept no new clients, and read the paused requests, so that the stopping router refuses them."""
        self.stop_listening()
        self.input_budget.stopping = True
        self._schedule_flush()

    async def finish_input(self) -> None:
        """After the router's drain, have it refuse the requests that are still arriving. Refuse the slowest here."""
        for _ in range(_FINISH_ROUNDS):
            if not any(client.input_bytes or client.owes_replies for client in self._all):
                return
            traffic = self.received_bytes, self.sent_bytes
            await asyncio.tasks.sleep(_QUIET_SECONDS)
            if traffic == (self.received_bytes, self.sent_bytes):
                break
        for client in tuple(self._all):
            if client.has_unanswered_input and not client.owes_replies:
                client.refuse_input(STOPPING)

    async def close(self, timeout_seconds: float = 1.0) -> None:
        """Close all connections once their output has been sent, or after `timeout_seconds`."""
        self.stop_listening()
        self.write_outbox()
        for client in tuple(self._all):
            try:
                client.flush()
                while client.encoding:
                    await asyncio.tasks.sleep(0)
                    client.flush()
            except Exception as error:
                self._reply_failed(client, error)
            if not client.is_draining:
                client.close()
        if self._all:
            self._all_closed = asyncio.Event()
            try:
                await asyncio.wait_for(self._all_closed.wait(), timeout_seconds)
            except TimeoutError:
                for client in tuple(self._all):
                    client.transport.abort()
        if self._sweeper is not None:
            self._sweeper.cancel()
            self._sweeper = None
