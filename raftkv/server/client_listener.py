"""The client port: sockets that speak RESP, joined to the router. One of them is a `ClientConnection`; what they share is here.

Requests go to the router in the order in which they came, replies come back in the same order, one for each. What always holds:

- What one client can make the node hold is bounded: requests in flight by number and bytes, a request that is still arriving by the
  limits of the parser, and output by backpressure (`router/overload/reply_window.py`). Requests that still arrive are bounded for all clients
  together too. At a soft bound the node stops reading from the client; at a hard one it disconnects him.
- While a client leaves replies unread, nothing more is executed for him, and what he sends is only kept: many a client sends a whole
  pipeline before he reads, and would wait for the node for ever if it waited for him.
- In one turn of the node a bounded number of requests is taken, and few while the router has much to do. Who has sent more stands in line
  with the rest. So who asks for one thing does not wait for those who ask for thousands, however many these are. The bytes that are
  read meanwhile are bounded too (intake.py).
- Replies that are made during one turn of the node leave in one write per client. Long ones are encoded in pieces, one in each turn,
  so that nobody waits for them but who asked; what comes behind them waits too.
- A client that stops being RESP gets the replies to what he said before, then the error, and is disconnected. So is one that closes
  his sending side: first the replies, then the end.

Nothing here knows a command. Whether a client may do what he asks is the router's business.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol, cast

import structlog

from raftkv.codec.resp import RequestLimits, encode_reply
from raftkv.kv.replies import Failure, Reply
from raftkv.router.interfaces import SingleRequest, SocketFacts
from raftkv.server.client_connection import ClientConnection
from raftkv.server.process.rlimit import REFUSED_AT_ONCE, max_client_connections
from raftkv.server.read_throttle import ReadThrottle
from raftkv.server.settings import Address, Limits
from raftkv.server.sockets import accept_all, as_text, descriptors, keep_alive, own_addresses, ports_of

MAX_CLIENTS_REACHED = Failure("ERR", "max number of clients reached")
TOO_MUCH_ARRIVING = Failure(
    "OVERLOADED", "the node holds as many bytes of incomplete requests as it may; try again later"
)

REQUESTS_AT_ONCE = 1024
"""Requests taken from one client before others have their turn; where many stand in line, as few as `REQUESTS_IN_LINE`."""
REQUESTS_IN_LINE = 64

REQUESTS_PER_TURN = 2048
"""Requests taken from all clients in one turn of the node, about: some tens of milliseconds. A long one counts as several."""

KEEP_ALIVE_SECONDS = 300
"""Silence after which TCP asks whether a client's machine is still there."""

BACKLOG = 1024
"""Connections that the system holds until they are accepted."""

_SWEEP_SECONDS = 1.0


class RequestSink(Protocol):
    """Who answers requests: the router. It calls `ClientServer.reply` with one reply for each request, in order."""

    def busy(self) -> bool:
        """Whether so much is being done that more would only wait behind it."""

    def open(self, connection_id: int, address: str) -> None:
        """A client has connected."""

    def sheds(self, connection_id: int, name: bytes, size: int, now_ms: int) -> bool:
        """Whether the long request that a client has begun would be refused; then `SKIPPED` is submitted in its place."""

    def submit(self, connection_id: int, requests: list[list[bytes]], now_ms: int) -> None:
        """A client asks for `requests`."""

    def submit_each(self, asked: Sequence[SingleRequest], now_ms: int) -> None:
        """Each of several clients has `asked` for one thing."""

    def ended(self, connection_id: int) -> None:
        """A client sends nothing more. He may still be answered."""

    def output_full(self, connection_id: int) -> None:
        """So many replies wait for a client that nothing more is to be made for him."""

    def output_drained(self, connection_id: int) -> None:
        """They no longer do."""

    def must_deliver(self, connection_id: int) -> bool:
        """Whether unsent replies of this client may be the only copy of popped values."""

    def closed(self, connection_id: int) -> None:
        """A client is gone; replies to him go nowhere."""


class ClientServer:
    """Listens for clients. All methods are for the event loop's thread.

    Args:
        limits: the node's bounds.
        now_ms: the monotonic clock that the router is given.
        arrived: called when there are requests: whoever drives this is to call `submit_inbox` soon, and the router's `flush` after it.
        flush_soon: asks whoever drives this to call `flush` soon; by default it is called in the next iteration of the event loop.
        requires_authentication: start each client with small limits and one request at a time, until `authenticated` is called.

    `sink` is set before `listen`; the router needs `reply`, so one of the two has to come first.
    """

    def __init__(
        self,
        limits: Limits,
        now_ms: Callable[[], int],
        arrived: Callable[[], None],
        *,
        requires_authentication: bool = False,
        flush_soon: Callable[[], None] | None = None,
        logger: structlog.typing.FilteringBoundLogger | None = None,
    ) -> None:
        self.sink: RequestSink = cast(RequestSink, None)
        self.now_ms = now_ms
        self.arrived = arrived
        self.requires_authentication = requires_authentication
        self.request_limits = RequestLimits(
            max_arguments=limits.max_request_arguments,
            max_bulk_bytes=min(limits.max_request_bytes, 512 << 20),
            max_request_bytes=limits.max_request_bytes,
        )
        self.max_in_flight = limits.max_commands_per_connection
        self.free_in_flight = limits.max_commands_in_flight
        self.intake = ReadThrottle()
        self.taken = 0
        """Requests taken in this turn, where a long one counts as several."""
        self.share = REQUESTS_AT_ONCE
        """How many of them one client may have."""
        self.max_output_bytes = limits.max_output_bytes
        self.events: structlog.typing.FilteringBoundLogger = logger or structlog.get_logger("raftkv")
        self.connections_received = 0
        self.connections_rejected = 0
        self.protocol_errors = 0
        self.slow_clients = 0
        self.max_connections = max_client_connections(limits.max_connections)
        self._max_arriving_bytes = max(limits.max_bytes_in_flight, limits.max_request_bytes)
        self._clients: dict[int, ClientConnection] = {}
        self._all: set[ClientConnection] = set()
        self._next_id = 1
        self._arriving_bytes = 0
        self._dirty: dict[ClientConnection, None] = {}
        """Who has something to write, or may go on."""
        self._line: deque[ClientConnection] = deque()
        """Who has sent more than was taken."""
        self._most_in_turn: int | None = None
        """How many requests may be taken in this turn in all; None until that matters."""
        self.inbox: list[SingleRequest] = []
        """What clients who wait for nothing have asked for in this iteration of the loop: who, and the one request."""
        self.inbox_ms = 0
        """When the first of that came."""
        self.outbox: list[tuple[ClientConnection, bytes]] = []
        """The answers to clients for whom there is nothing else to do."""
        self._progress = False  # whether anybody was answered since the last `flush`
        self._flush_soon = flush_soon or self._flush_next
        self._flush_due = False
        self._server: asyncio.Server | None = None
        self._ports: list[socket.socket] = []
        self._open = False
        self._accepting: set[asyncio.Future[None]] = set()
        """Connections of this process that are not clients yet."""
        self._sweeper: asyncio.TimerHandle | None = None
        self._gone: asyncio.Event | None = None

    # For the node.

    async def listen(self, address: Address) -> Address:
        """Accept clients at `address`; a port of 0 means any. The address that it became.

        Raises:
            OSError: the address cannot be used.
        """
        if self.sink is None:
            raise RuntimeError("ClientServer.sink must be set before listen()")
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(
            lambda: ClientConnection(self), await own_addresses(address.host), address.port, backlog=BACKLOG
        )
        self._ports = ports_of(self._server)
        self.open()
        bound = self._server.sockets[0].getsockname()
        return Address(bound[0], bound[1])

    def open(self) -> None:
        """Accept clients in this process, who `connect`."""
        self._loop = asyncio.get_running_loop()
        self._open = True
        self._sweeper = self._loop.call_later(_SWEEP_SECONDS, self._sweep)

    def connect(self) -> socket.socket:
        """A connection of a client in this process, which needs no port. For any thread.

        Raises:
            OSError: nobody is accepted.
        """
        if not self._open:
            raise ConnectionRefusedError("the node takes no clients now")
        here, there = socket.socketpair()
        try:
            self._loop.call_soon_threadsafe(self._take, there)
        except RuntimeError as error:  # the loop is closed
            here.close()
            there.close()
            raise ConnectionRefusedError("the node has stopped") from error
        return here

    def _take(self, connection: socket.socket) -> None:
        """Accept the client who holds the other end of `connection`."""
        if not self._open:
            connection.close()
            return

        async def accept() -> None:
            with contextlib.suppress(OSError):  # the client has gone again
                await asyncio.get_running_loop().connect_accepted_socket(lambda: ClientConnection(self), connection)

        connection.setblocking(False)
        accepting = asyncio.ensure_future(accept())
        self._accepting.add(accepting)
        accepting.add_done_callback(self._accepting.discard)

    def reply(self, connection_id: int, replies: list[Reply], protocol: int, close: bool, unasked: int = 0) -> None:
        """The answers to the oldest unanswered requests of a client, and among them `unasked` pushes that answer none; with `close`, he
        is disconnected after them."""
        client = self._clients.get(connection_id)
        if client is None or client.stopped:
            return
        self._progress = True
        if not self._flush_due:
            self._flush_later()
        try:
            if client.alone and not (close or unasked) and client.answer_alone(replies[0], protocol):
                return
            if replies and not client.transport.is_closing():
                client.answer(replies, protocol, unasked)
        except Exception as error:
            self._reply_failed(client, error)
            raise
        if close:
            client.stop()
        else:
            self.mark(client)

    def authenticated(self, connection_id: int) -> None:
        """A client has proved who he is: the full limits hold for him from now on."""
        client = self._clients.get(connection_id)
        if client is not None:
            client.allow(self.request_limits)

    def stop_listening(self) -> None:
        """Accept nobody from now on; those who are there stay."""
        self._open = False
        for port in self._ports:
            port.close()
        self._ports.clear()
        if self._server is not None:
            self._server.close()

    async def close(self, timeout_seconds: float = 1.0) -> None:
        """Disconnect everybody, after what was written has left or `timeout_seconds` have passed."""
        self.stop_listening()
        self._empty_outbox()
        for client in tuple(self._all):
            try:
                client.flush()
                while client.encoding:
                    await asyncio.sleep(0)
                    client.flush()
            except Exception as error:
                self._reply_failed(client, error)
            client.close()
        if self._all:
            self._gone = asyncio.Event()
            try:
                await asyncio.wait_for(self._gone.wait(), timeout_seconds)
            except TimeoutError:
                for client in tuple(self._all):
                    client.transport.abort()
        if self._sweeper is not None:
            self._sweeper.cancel()
            self._sweeper = None

    def descriptors(self) -> list[int]:
        """The file descriptors of the port and of all connections."""
        found = descriptors(self._server, [client.transport for client in tuple(self._all)])
        return found + [port.fileno() for port in self._ports]

    @property
    def connected(self) -> int:
        """How many clients there are."""
        return len(self._clients)

    # For the connections.

    def time(self) -> float:
        """The event loop's clock, in seconds."""
        return asyncio.get_running_loop().time()

    def client_connected(self, client: ClientConnection) -> None:
        if not self._accepting:
            for connection in accept_all(self._ports, max(self.max_connections - len(self._all), REFUSED_AT_ONCE)):
                self._take(connection)
        self._all.add(client)
        client.opened = self.time()
        client.heard_ms = self.now_ms()
        if len(self._clients) >= self.max_connections:
            self.connections_rejected += 1
            client.transport.write(encode_reply(MAX_CLIENTS_REACHED, 2))
            client.stop()
            client.close()
            return
        self.connections_received += 1
        client.id = self._next_id
        self._next_id += 1
        self._clients[client.id] = client
        keep_alive(client.transport, KEEP_ALIVE_SECONDS)
        self.sink.open(client.id, self.address_of(client))

    def inbox_begins(self) -> None:
        """Something has come into the empty inbox."""
        self.inbox_ms = self.now_ms()
        self.arrived()

    def submit_inbox(self) -> None:
        """Submit what is in the inbox. It is done once for all that came in an iteration of the loop, because to do the same for many is
        quicker than to do everything for each."""
        if self.inbox:
            asked, self.inbox = self.inbox, []
            self.sink.submit_each(asked, self.now_ms())

    def client_ended(self, client: ClientConnection) -> None:
        self.submit_inbox()
        self.mark(client)
        if client.id in self._clients:
            self.sink.ended(client.id)
            self.arrived()

    def client_lost(self, client: ClientConnection) -> None:
        self._all.discard(client)
        self._arriving_bytes -= client.arriving_bytes
        client.arriving_bytes = 0
        self.free_in_flight += client.in_flight
        client.in_flight = 0
        if self._clients.pop(client.id, None) is not None:
            self.sink.closed(client.id)
            self.arrived()
        if self._gone is not None and not self._all:
            self._gone.set()

    def arriving(self, client: ClientConnection, pending: int) -> None:
        """`pending` bytes of `client` have arrived and are no whole request yet."""
        self._arriving_bytes += pending - client.arriving_bytes
        client.arriving_bytes = pending
        if self._arriving_bytes > self._max_arriving_bytes:
            largest = self._most_dispensable()
            self._arriving_bytes -= largest.arriving_bytes
            largest.arriving_bytes = 0
            if not largest.in_flight:  # else it would be taken for the reply to a request that may well happen
                largest.output.append(encode_reply(TOO_MUCH_ARRIVING, 2))
            if self.sink.must_deliver(largest.id):
                largest.stop_reading()
            else:
                largest.stop()
            self.events.warning("too_much_arriving", client=self.address_of(largest))

    def _most_dispensable(self) -> ClientConnection:
        """Who has to go when too much arrives: he of whom most has. But where those who wait for their turns have half of the room it is
        one of them, or else nobody would come to the end of his request."""
        waiting = [client for client in self._all if client.throttled]
        crowded = 2 * sum([client.arriving_bytes for client in waiting]) > self._max_arriving_bytes
        return max(waiting if crowded else self._all, key=lambda client: client.arriving_bytes)

    def may_keep(self, client: ClientConnection) -> bool:
        """Whether more may be kept of what `client` sends before he reads: never more than there is room left for others."""
        return client.arriving_bytes < self._max_arriving_bytes - self._arriving_bytes

    def mark(self, client: ClientConnection) -> None:
        """`client` has something to write, or may go on: `flush` will see to it."""
        if not self._flush_due:
            self._flush_later()
        self._dirty[client] = None

    def address_of(self, client: ClientConnection) -> str:
        """Where `client` comes from, as text."""
        return as_text(client.transport.get_extra_info("peername"))

    def facts_of(self, connection_id: int) -> SocketFacts:
        """What CLIENT LIST tells of a connection."""
        client = self._clients.get(connection_id)
        return SocketFacts() if client is None else client.facts()

    def _flush_later(self) -> None:
        if not self._flush_due:
            self._flush_due = True
            self._flush_soon()

    def _flush_next(self) -> None:
        asyncio.get_running_loop().call_soon(self.flush)

    def flush(self) -> None:
        """Write what was collected for each client, and go on with what that makes possible."""
        self._flush_due = False
        self._empty_outbox()
        dirty, self._dirty = self._dirty, {}
        for client in dirty:
            try:
                client.flush()
            except Exception as error:  # whatever one client has to be told, it concerns him only
                self._reply_failed(client, error)
        self.taken = 0
        self._most_in_turn = None
        if self._line or self.share < REQUESTS_AT_ONCE:  # which is less as long as others stand in line
            self._serve_line()
        self._progress = False

    def _empty_outbox(self) -> None:
        outbox, self.outbox = self.outbox, []
        for client, data in outbox:
            try:
                if not client.transport.is_closing():
                    client.transport.write(data)
            except Exception as error:
                self._reply_failed(client, error)

    def _reply_failed(self, client: ClientConnection, error: Exception) -> None:
        self.events.error("reply_failed", client=self.address_of(client), reason=repr(error))
        client.transport.abort()

    def turn_left(self) -> int:
        """How many requests may yet be taken in this turn."""
        if self._most_in_turn is None:
            self._most_in_turn = 0 if self.sink.busy() else REQUESTS_PER_TURN
        return self._most_in_turn - self.taken

    def _serve_line(self) -> None:
        """Whoever stands in line may go on, as far as there is room in this turn."""
        self.share = min(max(REQUESTS_PER_TURN // (len(self._line) + 1), REQUESTS_IN_LINE), REQUESTS_AT_ONCE)
        while self._line and self.turn_left() > 0:
            self._line.popleft().go_on()
        busy = self._most_in_turn == 0
        if busy and self._line and self._progress:  # others may keep the router busy for ever
            self._line.popleft().go_on()
        if self._line and not busy:  # else there is a turn when something has been done, and is answered
            self._flush_later()

    def line_up(self, client: ClientConnection) -> None:
        """`client` has sent more than was taken: he may go on when those who came before him have."""
        if not client.in_line:
            client.in_line = True
            self._line.append(client)

    def _sweep(self) -> None:
        now = self.time()
        for client in tuple(self._all):
            client.sweep(now)
        if self._line:  # nobody is answered when all who were have gone
            self._flush_later()
        self._sweeper = asyncio.get_running_loop().call_later(_SWEEP_SECONDS, self._sweep)
