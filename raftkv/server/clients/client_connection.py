"""Client sockets: parse their input into requests for the router, and encode and write the router's replies.

`ClientConnection` is one socket with its parser and buffers. `ClientConnections` is what all sockets of a node share.
Neither knows any command or counts requests in flight: the router does, and says how many more it accepts.
The simulator runs both, so they reach the event loop only through `ClientConnections.time` and `call_soon`.

Invariants:

- Requests reach the router in arrival order. The replies of one loop iteration are written at its end. A long reply is
  encoded one chunk per iteration, so it delays only its own client.
- Buffered input is bounded per client by the parser's limits, and for all clients by the `InputBudget`. Output is
  bounded by backpressure and the `ReplyBudget`. At a soft limit the socket is no longer read; at a hard limit the
  client is disconnected.
- Output is charged when it is queued, for as long as it takes memory. Only a short reply or push to a client that has
  been sent everything bypasses the `OutputQueue`, and a transport that has refused some is given no more.
- While a client leaves replies unread, its input is buffered but not parsed. The socket must still be read, because
  many clients send a whole pipeline before they read, and would deadlock with a node that waited for them.
- After a protocol error or a half-close, the client gets the replies to its earlier requests, then the error if any,
  and is then disconnected. A request that is merely too large gets its error and is skipped.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import groupby
from typing import Final, Protocol, cast

from msgspec import Struct

from raftkv.codec.resp import (
    BEFORE_AUTHENTICATION,
    RequestLimits,
    RequestParser,
    encode_pieces,
    encode_replies,
    encode_reply,
    whole_requests,
)
from raftkv.codec.resp_chunked import NESTED, ChunkedEncoder, encode_collection, is_short
from raftkv.kv.limits.size_limits import MAX_VALUE_BYTES, MAX_WRITE_BYTES
from raftkv.kv.replies import Failure, Pushes, Reply
from raftkv.node.router.consistency import QUORUM, Safety
from raftkv.node.router.interfaces import SingleRequest, SocketFacts
from raftkv.node.router.overload.control import overtakes_backlog
from raftkv.node.router.overload.departures import ClientSocket
from raftkv.node.router.overload.input_budget import InputBudget, Router
from raftkv.node.router.overload.limits import SHORT_BYTES, SKIPPED_BYTES_DISCOUNT
from raftkv.node.router.overload.read_throttle import ReadThrottle, RequestThrottle
from raftkv.node.router.overload.reply_budget import ReplyBudget, estimate_bytes
from raftkv.server.clients.output_queue import SLICE_BYTES, OutputQueue, SharedPieces
from raftkv.server.config.settings import Limits
from raftkv.server.network.sockets import as_text, has_hung_up
from raftkv.support.events import EventLogger, event_logger

MAX_CLIENTS_REACHED: Final = Failure("ERR", "max number of clients reached")
"""Clients recognize this error by its exact text, so the limit is named in the log instead."""
INPUT_LIMIT_REACHED: Final = Failure(
    "OVERLOADED", "the rest of the request did not arrive, and other clients need its memory (max_bytes_in_flight)"
)

OUTPUT_BYTES: Final = 256 << 10
"""The unsent replies at which the router stops executing a client's requests."""

OUTPUT_HARD_FACTOR: Final = 64
"""A client is disconnected when its unsent replies exceed `max_output_bytes` this many times. Backpressure keeps
ordinary use far below that: by default it takes two full reply windows of values of the maximum size."""

SUBSCRIBER_OUTPUT_BYTES: Final = 32 << 20
"""The unsent pushes at which a subscriber is disconnected, not counting its longest message. Backpressure cannot slow
publishers down."""

ENCODE_BYTES: Final = 64 << 10
"""Short replies that are queued after a long one are encoded together, up to this size per loop iteration."""

INPUT_BLOCK_BYTES: Final = 64 << 10
"""Unparsed input is buffered in blocks of this size. One growing buffer would be copied repeatedly, which stalls the
loop and fragments the heap."""

STALLED_SECONDS: Final = 60
"""A client that reads none of its pending replies for this long is disconnected, unless they may hold popped values."""

IN_THE_WAY_SECONDS: Final = 10
"""The same limit while other clients wait for the memory of those replies."""

LINGER_SECONDS: Final = 5
"""The same limit for a connection that is being closed."""

AUTHENTICATION_SECONDS: Final = 10
"""The time that a client has to authenticate, where that is required."""


class ConnectionState(Protocol):
    """The part of the router's `Connection` that the server reads."""

    @property
    def in_flight(self) -> int:
        """The number of submitted requests whose replies the server has not received."""

    @property
    def output_full(self) -> bool:
        """Whether `RequestSink.output_full` is in force."""

    @property
    def has_overdraft(self) -> bool:
        """Whether other clients wait for this one's transaction, so that its requests must not wait for memory."""

    @property
    def safety(self) -> Safety:
        """The level that RAFTKV.ACK has set."""

    @property
    def next_arrival_ticket(self) -> int:
        """The number of the request that is submitted next."""

    def has_delivered(self, ticket: int) -> bool:
        """Return whether the server has received the reply to the request with that number."""

    def replies_sent(self) -> None:
        """Note that every request has been answered, and the replies have left the node."""


class _NotOpened(Struct, frozen=True):
    """The state of a socket that the router does not know."""

    in_flight: int = 0
    output_full: bool = False
    has_overdraft: bool = False
    safety: Safety = QUORUM
    next_arrival_ticket: int = 0

    def has_delivered(self, ticket: int) -> bool:
        return False

    def replies_sent(self) -> None:
        pass


class RequestSink(Router, Protocol):
    """The router, as the sockets see it. It calls `ClientConnections.reply` with one reply per request, in order."""

    reply_budget: ReplyBudget

    def open(self, connection_id: int, address: str, socket: ClientSocket) -> ConnectionState:
        """Register a new connection, and return a live view of its state."""

    def opened_at_sentinel(self, connection_id: int) -> None:
        """Note that the connection just registered came to the Sentinel address."""

    def request_allowance(self, connection_id: int) -> int:
        """Return how many more requests may be submitted for the connection."""

    def busy(self) -> bool:
        """Return whether the write path is saturated, so that more requests would only queue."""

    def held_back(self, connection_id: int, now_ms: int) -> None:
        """Note that the client's input is waiting for the node."""

    def sheds(self, connection_id: int, name: bytes, size: int, now_ms: int, *, must_wait: bool) -> bool:
        """Return whether a long request that has begun to arrive is rejected. `SKIPPED` is then submitted for it."""

    def submit(self, connection_id: int, requests: list[list[bytes]], now_ms: int) -> None:
        """Take the next requests of a connection."""

    def submit_each(self, requests: Sequence[SingleRequest], now_ms: int) -> None:
        """Take one request from each of several connections."""

    def ended(self, connection_id: int) -> None:
        """Note that the client has closed its sending side. It can still receive replies."""

    def output_full(self, connection_id: int) -> None:
        """Stop producing replies for a client that has too many unread ones."""

    def output_drained(self, connection_id: int) -> None:
        """Resume after `output_full`."""

    def must_deliver(self, connection_id: int) -> bool:
        """Return whether the client's unsent replies may be the only copy of popped values."""

    def closed(self, connection_id: int) -> None:
        """Forget a connection that has been closed."""


class ClientConnection(asyncio.Protocol):
    """One client socket, with its parser and its input and output buffers."""

    def __init__(self, server: ClientConnections) -> None:
        self._server = server
        self.id = 0
        self.state: ConnectionState = _NotOpened()
        self.transport = cast(asyncio.Transport, None)  # set by `connection_made`, before any other call
        self.authenticated = not server.requires_authentication
        self.opened = 0.0
        self.last_request_ms = 0
        self.stopped = False  # no further replies are accepted
        self._closing = False
        self.cut_off = False  # input was refused for its size, so the client is probably still sending
        self._draining: tuple[float, float] | None = None  # when `_drain` began, and when input last arrived
        self._eof = False

        limits = server.request_limits if self.authenticated else BEFORE_AUTHENTICATION
        self._parser = RequestParser(limits, self._is_shed)
        self._unparsed: list[bytearray] = []  # input that arrived while the output was full
        self._unparsed_bytes = 0
        self.input_bytes = 0  # all buffered input, in the parser and in `_unparsed`
        self.burst_bytes = 0  # the input since the last read that found the connection idle
        self.preceding_bytes = 0  # `burst_bytes` before the latest read
        self._reading = True
        self._input_closed = False  # after EOF, a protocol error or `stop_reading`
        self.throttled = False  # waiting in the `ReadThrottle`
        self._granted_bytes = 0  # what may be read before the `ReadThrottle` is asked again
        self._skipping = False  # the last socket read was part of a shed request
        self._estimated_bytes = 0  # the parser's latest estimate of a long request's full size

        self.output = OutputQueue(server.pushes)
        self.encoding: deque[ChunkedEncoder | list[bytes]] = deque()  # long replies, and the pushes that follow them
        self._writing_paused = False
        self.written_bytes = 0
        self._replies_end = 0  # the offset in the output stream at which the newest reply to a request ends
        self._pushes_end = 0  # the same for the newest queued push
        self._longest_push = 0  # since the subscriber last had nothing unsent
        self._lost_pushes = False  # it has lagged too far, and gets no further push
        self._progress = (-1, 0.0)  # the bytes that the client has read, and the time when that last changed
        self._is_hung = False  # it has stalled with popped values, and that has been logged

    # asyncio.Protocol.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(high=0)
        self.output.splits_pieces = transport.get_extra_info("ssl_object") is not None
        self._server.client_connected(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._drop_input()  # this object is in reference cycles, and a garbage collection may be far off
        self._drop_output()
        self._server.client_lost(self)

    def data_received(self, data: bytes) -> None:
        self._server.received_bytes += len(data)
        if self._input_closed:
            if self._draining is not None:
                self._draining = (self._draining[0], self._server.time())
            return
        state = self.state
        self.preceding_bytes = self.burst_bytes
        if state.in_flight or self.input_bytes or state.output_full:
            self.burst_bytes += len(data)
        else:
            self.burst_bytes = len(data)
            if self._try_fast_path(data):
                return
        self._skipping = bool(self._parser.skipping)
        if state.output_full or self._unparsed:
            self._buffer(data)
            self._server.input_budget.charge(self, self.input_bytes + len(data))
            self._set_reading(on=False)
            self._server.mark_dirty(self)  # reading resumes after the other clients have been served
        else:
            self._parse(data)
        self._throttle(len(data))

    def eof_received(self) -> bool:
        """Keep the socket open until the requests received so far have been answered."""
        self._input_closed = self._eof = True
        self._server.input_budget.completed(self)
        self._server.client_ended(self)
        return True

    def pause_writing(self) -> None:
        self._writing_paused = True
        self._report_output_level()
        self.update_reading()

    def resume_writing(self) -> None:
        self._writing_paused = False
        self.output.sent()
        self._server.lagging.pop(self, None)
        if self._closing:  # a node that is stopping flushes no more
            self._server.call_soon(self.flush)
        else:
            self._server.mark_dirty(self)

    # Input.

    def _try_fast_path(self, data: bytes) -> bool:
        """Put `data` into the inbox if it is exactly one short request. The caller has checked the client is idle."""
        server = self._server
        inbox = server.inbox
        if not self.authenticated or self.id in inbox or not (requests := whole_requests(data, 1)):
            return False
        server.request_throttle.spent += 1
        inbox[self.id] = requests[0]
        if len(inbox) == 1:
            server.inbox_started()
        self.last_request_ms = server.inbox_ms
        return True

    def _buffer(self, data: bytes) -> None:
        blocks, left = self._unparsed, memoryview(data)
        self._unparsed_bytes += len(data)
        while left:
            if not blocks or len(blocks[-1]) == INPUT_BLOCK_BYTES:
                blocks.append(bytearray())
            free = INPUT_BLOCK_BYTES - len(blocks[-1])
            blocks[-1] += left[:free]
            left = left[free:]

    def _throttle(self, size: int) -> None:
        """Charge a large socket read of `size` bytes to the `ReadThrottle`, and pause reading if it says so.

        A grant extends to the end of the current argument. Otherwise memory would fill with halves of many values.
        """
        self._granted_bytes -= size
        if self._granted_bytes >= 0 or size <= self._server.read_throttle.large_bytes or self._input_closed:
            return
        if self._server.input_budget.schedules(self, self._parser.missing_bytes):
            return
        self._granted_bytes = self._parser.missing_bytes
        cost = size // SKIPPED_BYTES_DISCOUNT if self._skipping else size
        if not self._server.read_throttle.admits(cost + self._granted_bytes, self._unthrottle):
            self.throttled = True
            self._server.input_budget.held_back(self)
            self._set_reading(on=False)

    def _unthrottle(self) -> None:
        self.throttled = False
        self.update_reading()

    def allow(self, limits: RequestLimits) -> None:
        """Apply the limits of an authenticated client."""
        self.authenticated = True
        self._parser.limits = limits

    def _allowance(self) -> int:
        """Return how many more requests may be submitted. Before authentication, only one may be in flight."""
        return self._server.sink.request_allowance(self.id) if self.authenticated else int(not self.state.in_flight)

    def _parse(self, data: bytes) -> None:
        """Feed `data` to the parser, and submit as many requests as the router and the `RequestThrottle` allow."""
        parser, server = self._parser, self._server
        if self.id in server.inbox:  # that request comes first, and counts against the allowance
            server.submit_inbox()
        limit = min(self._allowance(), server.request_throttle.allowance(len(data)))
        try:
            requests = parser.feed(data, limit)
        except Exception as error:  # a bug in the parser ends this connection, not the node
            server.events.error("request_failed", client=self.address, reason=repr(error))
            self.stop_reading()
            return
        buffered = parser.pending_bytes + self._unparsed_bytes
        if requests:
            server.input_budget.completed(self)
            server.request_throttle.spend(len(requests), max(self.input_bytes + len(data) - buffered, 0))
            self.last_request_ms = server.now_ms()
            server.submit_inbox()  # keeps the arrival order between clients
            server.sink.submit(self.id, requests, self.last_request_ms)
            server.arrived()
        if buffered != self.input_bytes:
            server.input_budget.charge(self, buffered)
        is_long = buffered > server.input_budget.short_bytes and not (self._has_unparsed_input or self._input_closed)
        if is_long:
            overtakes = overtakes_backlog(parser.name, buffered, self.state.safety)
            size = max(self._estimated_bytes, buffered + parser.missing_bytes)
            if server.input_budget.grew(self, size, overtakes=overtakes):
                server.mark_dirty(self)  # the flush decides which paused client is read next
        if parser.problem is not None:
            server.input_budget.completed(self)
            if not self._input_closed:
                self._set_reading(on=True)  # further input is ignored, but EOF must be noticed
            self._input_closed = True
            server.protocol_errors += 1
            server.mark_dirty(self)
        elif (parser.backlog or self._unparsed) and self._allowance():
            server.mark_dirty(self)
        self.update_reading()

    def _is_shed(self, name: bytes, size: int) -> bool:
        server = self._server
        self._estimated_bytes = size
        must_wait = size > server.input_budget.short_bytes and server.input_budget.must_wait(self, overtakes=True)
        shed = server.sink.sheds(self.id, name, size, server.now_ms(), must_wait=must_wait)
        self._skipping |= shed
        return shed

    @property
    def _has_unparsed_input(self) -> bool:
        return self._parser.problem is None and (self._parser.backlog or bool(self._unparsed))

    @property
    def _may_resume_parsing(self) -> bool:
        return self._has_unparsed_input and not self.state.output_full and self._allowance() > 0

    def _resume_parsing(self) -> None:
        """Parse some of the buffered input. The `RequestThrottle` calls this."""
        if self._may_resume_parsing and not self.transport.is_closing():
            data = b""
            if not self._parser.backlog:
                data = bytes(self._unparsed.pop(0))
                self._unparsed_bytes -= len(data)
                self._server.input_budget.charge(self, self.input_bytes - len(data))
            self._parse(data)
        if self._input_closed:
            self._server.mark_dirty(self)

    def update_reading(self) -> None:
        """Pause or resume reading the socket, as the limits require."""
        if self._parser.problem is not None or self._draining is not None:
            return
        if self.state.output_full:
            read = self.authenticated and self._server.input_budget.may_buffer(self)
        elif self in self._server.input_budget.paused and not self.state.has_overdraft:
            read = False
        else:
            read = not (self._parser.backlog or self._unparsed) and (not self.state.in_flight or self._allowance() > 0)
        if (read and not (self._input_closed or self.throttled)) != self._reading:
            self._set_reading(on=not self._reading)

    @property
    def is_read(self) -> bool:
        """Whether the node is waiting for this client's input."""
        return self._reading and not self.state.output_full

    @property
    def is_backed_up(self) -> bool:
        """Whether the client's own requests or replies keep the node from parsing more of its input."""
        return self.state.output_full or not self._allowance()

    def watch_next_request(self) -> Callable[[], bool]:
        """Return a function that says whether the request which is submitted next is still to be answered."""
        ticket = self.state.next_arrival_ticket
        return lambda: not (self.state.has_delivered(ticket) or self.transport.is_closing())

    def has_hung_up(self) -> bool:
        """Return whether the client has closed its sending side, even if the socket is not being read."""
        return self._eof or self.transport.is_closing() or self._poll_hang_up()

    def _poll_hang_up(self) -> bool:
        return has_hung_up(self.transport)

    def _set_reading(self, *, on: bool) -> None:
        if on != self._reading and not self.transport.is_closing():
            self._reading = on
            if on:
                self.transport.resume_reading()
            else:
                self.transport.pause_reading()

    # Output.

    def try_fast_reply(self, reply: Reply, protocol: int) -> bool:
        """Take `reply` if it is quick to encode, and writing it is all there is to do for this client."""
        state = self.state
        if state.in_flight or state.output_full:
            return False
        if self.output.waiting_bytes or self.input_bytes or self._input_closed or not self._reading:
            return False
        if type(reply) not in NESTED or is_short(reply):
            data = encode_reply(reply, protocol)
        elif not (data := encode_collection(reply, protocol)):
            return False
        if (size := len(data)) > SLICE_BYTES:
            self._add_long_reply(data)
        else:
            self._replies_end = self.written_bytes = self.written_bytes + size
            self._server.outbox.append((self, data))
        return True

    def _add_long_reply(self, data: bytes) -> None:
        self._append_output([data])
        self._report_output_level()
        self._server.mark_dirty(self)

    def try_fast_push(self, pushes: list[Reply], protocol: int) -> bool:
        """Put `pushes` into the outbox if they are short, and the client has been sent all its earlier output."""
        if self.encoding or self._input_closed or self.transport.is_closing() or self._unsent_bytes:
            return False
        pieces = self._server.encode_pushes(pushes, protocol)
        if len(pieces) > 1 or (size := len(pieces[0])) > SHORT_BYTES:
            return False
        self._longest_push = size
        self.written_bytes += size
        self._server.outbox.append((self, pieces[0]))
        return True

    def add_replies(self, replies: list[Reply], protocol: int, pushes: int) -> None:
        """Queue `replies` until the end of the loop iteration. `pushes` of them answer no request.

        Replies are kept until the client reads them, because one may be the only copy of a popped element. The router
        limits them by executing nothing more for the client.
        """
        if self._unsent_bytes > OUTPUT_HARD_FACTOR * self._server.max_output_bytes:
            self._server.slow_clients += 1
            self.abort("client_too_slow")
        elif not pushes:
            self._add_answers(replies, protocol)
        elif len(replies) == pushes:
            self._add_pushes(replies, protocol)
        else:  # a `Pushes` may also confirm a SUBSCRIBE
            for are_pushes, run in groupby(replies, lambda reply: type(reply) is Pushes):
                if self.transport.is_closing():
                    return
                if are_pushes:
                    self._add_pushes(list(run), protocol)
                else:
                    self._add_answers(list(run), protocol)

    def _add_answers(self, replies: list[Reply], protocol: int) -> None:
        if self.encoding or not NESTED.isdisjoint(map(type, replies)):
            self.encoding.append(ChunkedEncoder(replies, protocol))
            if len(self.encoding) == 1:
                self._encode()
            self._report_output_level(estimate_bytes(replies) if self.encoding else 0)
            return
        self._append_output([encode_replies(replies, protocol)])
        if self.output.held_bytes > OUTPUT_BYTES:
            self._report_output_level()

    def _add_pushes(self, pushes: list[Reply], protocol: int) -> None:
        """Queue `pushes` without a copy of their own. Nothing can hold them back, so a subscriber that lags is dropped."""
        server = self._server
        unsent = min(self._unsent_bytes, self.written_bytes + self.output.waiting_bytes - self._replies_end)
        if not unsent:
            self._longest_push = 0
        elif unsent > min(SUBSCRIBER_OUTPUT_BYTES, server.max_output_bytes) + self._longest_push:
            self.drop_subscriber()
        if self._lost_pushes:
            return
        pieces = server.encode_pushes(pushes, protocol)
        server.pushes.add(pieces)
        self._longest_push = max(self._longest_push, min(sum(map(len, pieces)), MAX_WRITE_BYTES))
        if self.encoding:
            self.encoding.append(pieces)
        else:
            self._append_output(pieces, are_pushes=True)
        if self.output.held_bytes > SHORT_BYTES:  # only what the socket refuses shall count against the client
            server.write_outbox()
            self._write()
            self._report_output_level()
        server.limit_pushes()

    def drop_subscriber(self) -> None:
        """Disconnect a client whose pushes take too much memory. If it may have popped values, it still gets its replies."""
        server = self._server
        server.lagging.pop(self, None)
        if self._lost_pushes:
            return
        self._lost_pushes = True
        server.slow_clients += 1
        if server.sink.must_deliver(self.id) and (self.owes_replies or not self._has_only_pushes):
            server.events.info("client_too_slow", client=self.address, unsent_bytes=self._unsent_bytes)
            self.stop_reading()
            server.call_soon(lambda: server.client_ended(self))  # which ends a blocking command
        else:
            self.abort("client_too_slow")

    @property
    def _unsent_bytes(self) -> int:
        return self.output.waiting_bytes + self.transport.get_write_buffer_size()

    @property
    def _has_only_pushes(self) -> bool:
        """Whether none of the unsent output answers a request."""
        sent = self.written_bytes - self.transport.get_write_buffer_size()
        return sent >= self._replies_end and ChunkedEncoder not in map(type, self.encoding)

    def _report_output_level(self, unencoded_bytes: int = 0) -> None:
        """Notify the router when the output becomes full, and when it has drained.

        Encoding a long reply takes many loop iterations, so it is first charged by the estimate `unencoded_bytes`.
        """
        full = self._writing_paused or bool(self.encoding) or self.output.waiting_bytes > OUTPUT_BYTES
        budget = self._server.sink.reply_budget
        if not full or self._has_only_pushes:
            budget.release(self.id)
        elif not self.transport.is_closing():  # every client may hold what backpressure and a short reply leave
            size = max(self.output.held_bytes, self._unsent_bytes, unencoded_bytes)
            budget.hold(self.id, size - OUTPUT_BYTES - SHORT_BYTES)
        if self._writing_paused and self._pushes_end > self.written_bytes - self.transport.get_write_buffer_size():
            self._server.lagging.setdefault(self)
        if full != self.state.output_full:
            if full:
                self._server.sink.output_full(self.id)
            else:
                self._server.sink.output_drained(self.id)

    def _encode(self) -> None:
        """Encode one chunk of a long reply, or several short replies: new ones may be queued in every iteration."""
        size = 0
        while self.encoding and size < ENCODE_BYTES:
            encoder = self.encoding[0]
            pieces, done = (encoder, True) if isinstance(encoder, list) else ([encoder.take()], encoder.done)
            size += sum(map(len, pieces))
            self._append_output(pieces, are_pushes=isinstance(encoder, list))
            if not done:
                return
            self.encoding.popleft()

    def _append_output(self, pieces: list[bytes], *, are_pushes: bool = False) -> None:
        for piece in pieces:
            self.output.append(piece)
        if are_pushes:
            self._pushes_end = self.written_bytes + self.output.waiting_bytes
        else:
            self._replies_end = self.written_bytes + self.output.waiting_bytes

    def _write(self) -> None:
        """Give the transport the output for as long as the socket takes them."""
        output, transport = self.output, self.transport
        while output.waiting_bytes and not (self._writing_paused or transport.is_closing()):
            data = output.take()
            self.written_bytes += len(data)
            transport.write(data)
            if not self._writing_paused:
                output.sent()

    @property
    def owes_replies(self) -> bool:
        """Whether a request has been accepted whose reply is not yet in the output."""
        return bool(self.encoding) or (not self.stopped and (self.state.in_flight > 0 or self.id in self._server.inbox))

    def flush(self) -> None:
        """Write the buffered output, then resume parsing or reading, or close the connection."""
        transport = self.transport
        if transport.is_closing():
            self._drop_output()
            return
        if self.encoding:
            self._encode()
            self._server.mark_dirty(self)
        self._write()
        state = self.state
        if self._reading and not (state.in_flight or self.input_bytes or state.output_full or self._input_closed):
            return
        if state.output_full:
            self._report_output_level()
        if self._may_resume_parsing:
            self._server.request_throttle.wait(self._resume_parsing)
        if self._closing:
            self.close()
        elif self._input_closed and not (self.owes_replies or self._has_unparsed_input):
            if self._parser.problem is not None and self._draining is None:
                self.output.append(encode_reply(self._parser.problem, 2))
                self._write()
            if (self.cut_off or self._parser.exceeded_limit) and self.authenticated and not self._eof:
                self._drain()
            else:
                self.close()
        else:
            self.update_reading()

    # Closing.

    def stop_reading(self) -> None:
        """Discard the input that was not submitted yet, and close when the submitted requests have been answered."""
        self._input_closed = True
        self._drop_input()
        self._server.input_budget.forget(self)
        self._server.mark_dirty(self)

    def _drop_input(self) -> None:
        self._parser = RequestParser(self._server.request_limits)
        self._unparsed.clear()
        self._unparsed_bytes = 0

    def evict(self) -> None:
        """Disconnect a client whose incomplete request holds memory that others need."""
        self.cut_off = True
        if not self.owes_replies:  # otherwise the error would pass for the reply to a request that may yet happen
            self.output.append(encode_reply(INPUT_LIMIT_REACHED, 2))
        if self._server.sink.must_deliver(self.id):
            self.stop_reading()
        else:
            self.stop()
        self._server.events.warning("too_much_arriving", client=self.address)

    @property
    def has_unanswered_input(self) -> bool:
        """Whether a request has begun to arrive that has not been submitted, nor refused by the parser."""
        return self.input_bytes > 0 and self._parser.problem is None

    @property
    def is_draining(self) -> bool:
        """Whether the socket stays open only so that a client that is still sending can read its error."""
        return self._draining is not None

    def refuse_input(self, failure: Failure) -> None:
        """Answer the incomplete request with `failure`, and close. All earlier requests must have been answered."""
        self.cut_off = True
        self.output.append(encode_reply(failure, 2))
        self.stop()

    def stop(self) -> None:
        """Accept no more input or replies, and close when the buffered output has been written."""
        self.stop_reading()
        self.stopped = True

    def close(self) -> None:
        """Close the socket once all queued output has been sent."""
        self._closing = self._input_closed = self.stopped = True
        if not self.output.waiting_bytes:
            self.transport.close()

    def _drain(self) -> None:
        """Discard input until the client closes or stops sending. Closing now would reset the connection, and a client
        that is still sending would never read its error."""
        if self._draining is None:
            self._draining = (self._server.time(), self._server.time())
            self.stopped = True
            self._set_reading(on=True)
        if not self.output.waiting_bytes:
            with suppress(NotImplementedError, OSError):  # TLS cannot half-close, and the client may be gone
                self.transport.write_eof()

    def abort(self, event: str) -> None:
        """Close the socket at once, and log `event` as the reason."""
        unsent = self._unsent_bytes
        self._drop_output()
        self._server.events.info(event, client=self.address, unsent_bytes=unsent)
        self.transport.abort()

    def _drop_output(self) -> None:
        self.output.clear()
        for pieces in self.encoding:
            if isinstance(pieces, list):
                self._server.pushes.remove(pieces)
        self.encoding.clear()
        self._server.lagging.pop(self, None)

    def sweep(self, now: float) -> None:
        """Enforce the timeouts, and notice a hang-up while the socket is not being read. Called every second."""
        if not self.authenticated and now - self.opened > AUTHENTICATION_SECONDS:
            self.abort("client_did_not_authenticate")
            return
        if self._draining is not None and (now - self._draining[0] > STALLED_SECONDS or now - self._draining[1] > 1):
            self.close()
        self.update_reading()  # other clients may have freed some of the budget
        if not (self._reading or self.state.in_flight or self.state.output_full):
            self._server.sink.held_back(self.id, self._server.now_ms())
        if not (self._reading or self._input_closed) and self._poll_hang_up():
            self._server.client_ended(self)  # otherwise its blocking command would wait forever
        unsent = self.transport.get_write_buffer_size()
        sent = self.written_bytes - unsent
        if not (self._unsent_bytes or self.owes_replies):
            self.state.replies_sent()
        if not unsent or sent != self._progress[0]:
            self._progress, self._is_hung = (sent, now), False
        elif now - self._progress[1] > self._stall_limit_s:
            self._stalled(self._unsent_bytes)

    def _stalled(self, unsent: int) -> None:
        """Disconnect a client that reads nothing. If that might lose popped values, let the others go on without it."""
        server = self._server
        if not server.sink.must_deliver(self.id):
            server.slow_clients += 1
            self.abort("client_stalled")
            return
        server.sink.reply_budget.set_aside(self.id, max(unsent, self.output.held_bytes))
        if not self._is_hung:
            self._is_hung = True
            server.events.warning("popped_values_unread", client=self.address, unsent_bytes=unsent)

    @property
    def _stall_limit_s(self) -> int:
        budget = self._server.sink.reply_budget
        if self._closing:
            return LINGER_SECONDS
        return IN_THE_WAY_SECONDS if budget.is_in_the_way(self.id) else STALLED_SECONDS

    # Introspection.

    @property
    def address(self) -> str:
        """The client's address, as text."""
        return self._address_of("peername")

    def _address_of(self, end: str) -> str:
        """As in Redis, both ends of a Unix socket are its path with the port 0."""
        if isinstance(address := self.transport.get_extra_info(end), tuple):
            return as_text(address)
        is_listening = self._server.socket_name and self.transport.get_extra_info("sockname")
        return f"{self._server.socket_name if is_listening else 'in-process'}:0"

    def facts(self) -> SocketFacts:
        """Return what CLIENT LIST shows about the socket."""
        transport = self.transport
        descriptor = transport.get_extra_info("socket")
        return SocketFacts(
            local_address=self._address_of("sockname"),
            descriptor=-1 if descriptor is None else descriptor.fileno(),
            age_seconds=int(self._server.time() - self.opened),
            idle_seconds=(self._server.now_ms() - self.last_request_ms) // 1000,
            input_bytes=self.input_bytes,
            unsent_bytes=self._unsent_bytes,
        )


class ClientConnections:
    """The client sockets of a node and the state that they share. `ClientServer` adds listening and shutdown.

    All methods are for the event loop's thread. Set `sink` before the first client connects: it is not an argument
    because the router needs `reply` first.

    Args:
        limits: the node's limits.
        now_ms: the router's monotonic clock.
        arrived: called when there are new requests. The caller must soon call `submit_inbox`, then flush the router.
        requires_authentication: give each client small limits and one request at a time, until `authenticated`.
        flush_soon: asks the caller to call `flush` soon. By default `flush` runs in the next loop iteration.
        logger: receives the log events.
    """

    # CPython accesses the attributes and methods of an object more slowly once its `__dict__` has 30 entries.
    __slots__ = (
        "_all", "_clients", "_closed_sent_bytes", "_dirty", "_encoded", "_flush_scheduled", "_flush_soon",
        "_made_progress", "_next_id", "arrived", "connections_received", "connections_rejected",
        "events", "inbox", "inbox_ms", "input_budget", "lagging", "max_connections", "max_output_bytes", "now_ms",
        "outbox", "protocol_errors", "pushes", "read_throttle", "received_bytes", "request_limits", "request_throttle",
        "requires_authentication", "sink", "slow_clients", "socket_name",
    )  # fmt: skip

    def __init__(
        self,
        limits: Limits,
        now_ms: Callable[[], int],
        arrived: Callable[[], None],
        *,
        requires_authentication: bool = False,
        flush_soon: Callable[[], None] | None = None,
        logger: EventLogger | None = None,
    ) -> None:
        self.sink = cast(RequestSink, None)
        self.now_ms = now_ms
        self.arrived = arrived
        self.requires_authentication = requires_authentication
        self.events: EventLogger = logger or event_logger()

        self.request_limits = RequestLimits(
            max_arguments=limits.max_request_arguments,
            max_bulk_bytes=min(limits.max_request_bytes, MAX_VALUE_BYTES),
            max_request_bytes=limits.largest_request_bytes,
            skip_oversized=True,
        )
        self.max_connections = limits.max_connections
        self.max_output_bytes = limits.max_output_bytes
        self.input_budget = InputBudget(limits.max_bytes_in_flight, lambda: self.sink, now_ms)
        self.read_throttle = ReadThrottle(self.call_soon)
        self.request_throttle = RequestThrottle(lambda: self.sink.busy())

        self.received_bytes = 0
        self._closed_sent_bytes = 0
        self.connections_received = 0
        self.connections_rejected = 0
        self.protocol_errors = 0
        self.slow_clients = 0
        self.socket_name = ""
        """The path of the node's Unix socket, percent-encoded so that clients can parse the lines that show it."""

        self._clients: dict[int, ClientConnection] = {}
        self._all: set[ClientConnection] = set()  # includes rejected sockets that are still closing
        self._next_id = 1
        self.inbox: dict[int, list[bytes]] = {}
        """The fast path's requests of this loop iteration, by connection id."""
        self.inbox_ms = 0
        """When the first of them arrived."""
        self.outbox: list[tuple[ClientConnection, bytes]] = []
        """The fast path's encoded replies of this loop iteration."""
        self._dirty: dict[ClientConnection, None] = {}
        self._made_progress = False  # a reply has arrived since the last `flush`
        self._flush_soon = flush_soon or self._flush_next_iteration
        self._flush_scheduled = False
        self._encoded: dict[int, tuple[list[Reply], list[bytes]]] = {}  # the latest pushes, by RESP version
        self.pushes = SharedPieces()
        self.lagging: dict[ClientConnection, None] = {}
        """The subscribers whose sockets are full. The one whose socket has taken nothing for the longest is first."""

    # For the node and the router.

    @property
    def connected(self) -> int:
        """The number of connected clients."""
        return len(self._clients)

    def submit_inbox(self) -> None:
        """Submit the fast path's requests. One call for a whole loop iteration is much cheaper than one for each."""
        if self.inbox:
            requests = list(self.inbox.items())
            self.inbox.clear()
            self.sink.submit_each(requests, self.now_ms())

    def reply(self, connection_id: int, replies: list[Reply], protocol: int, close: bool, pushes: int = 0) -> None:
        """Take a client's next replies, `pushes` of which answer no request. With `close`, disconnect it afterwards."""
        client = self._clients.get(connection_id)
        if client is None or client.stopped:
            return
        self._made_progress = True
        if not self._flush_scheduled:
            self._schedule_flush()
        try:
            if len(replies) == 1 and not (close or pushes) and client.try_fast_reply(replies[0], protocol):
                return
            if pushes and len(replies) == pushes and not close and client.try_fast_push(replies, protocol):
                return
            if replies and not client.transport.is_closing():
                client.add_replies(replies, protocol, pushes)
        except Exception as error:
            self._reply_failed(client, error)
            raise
        if close:
            client.stop()
        else:
            self.mark_dirty(client)

    def flush(self) -> None:
        """Write the replies of this loop iteration, and resume the clients that have unparsed input."""
        self._flush_scheduled = False
        if self._encoded:
            self._encoded.clear()
        self.write_outbox()
        dirty, self._dirty = self._dirty, {}
        for client in dirty:
            try:
                client.flush()
            except Exception as error:  # a failure affects only its own connection
                self._reply_failed(client, error)
        if self.input_budget.paused and self.input_budget.resume():
            self._schedule_flush()
        if self.request_throttle.begin_iteration(made_progress=self._made_progress):
            self._schedule_flush()
        self._made_progress = False

    def sweep(self) -> None:
        """Enforce the timeouts of all sockets and of the input budget. Call this every `SWEEP_MS`."""
        now = self.time()
        for client in tuple(self._all):
            client.sweep(now)
        self.input_budget.sweep()
        # No reply causes a flush if all clients with requests in flight have left.
        if self.request_throttle.queue or self.input_budget.paused:
            self._schedule_flush()

    def authenticated(self, connection_id: int) -> None:
        """Lift the limits that apply before authentication."""
        client = self._clients.get(connection_id)
        if client is not None:
            client.allow(self.request_limits)

    @property
    def sent_bytes(self) -> int:
        """The bytes of replies and pushes sent to all clients so far."""
        return self._closed_sent_bytes + sum(client.written_bytes for client in self._all)

    def facts_of(self, connection_id: int) -> SocketFacts:
        """Return what CLIENT LIST shows about a connection's socket."""
        client = self._clients.get(connection_id)
        return SocketFacts() if client is None else client.facts()

    # For the connections.

    def time(self) -> float:
        """Return the event loop's time, in seconds."""
        return asyncio.get_running_loop().time()

    def call_soon(self, action: Callable[[], None]) -> None:
        """Run `action` in the next loop iteration."""
        asyncio.get_running_loop().call_soon(action)

    def encode_pushes(self, pushes: list[Reply], protocol: int) -> list[bytes]:
        """Encode `pushes`, once for all the clients that get the same ones one after another.

        A copy is split into slices, because an aborted transport keeps its piece until the next loop iteration.
        """
        encoded = self._encoded.get(protocol)
        if encoded is None or encoded[0] != pushes:
            encoded = self._encoded[protocol] = pushes, encode_pieces(pushes, protocol, SLICE_BYTES)
        return encoded[1]

    def limit_pushes(self) -> None:
        """While unsent pushes take more memory than they may, drop the subscriber that has stalled for the longest."""
        while self.lagging and self.pushes.size_bytes > self.sink.reply_budget.max_push_bytes:
            next(iter(self.lagging)).drop_subscriber()

    def has_room_for(self, client: ClientConnection) -> bool:
        """Return whether the new `client` can be served."""
        return len(self._clients) < self.max_connections

    def client_connected(self, client: ClientConnection) -> None:
        """Register a new socket with the router, or reject it at `max_connections`."""
        self._all.add(client)
        client.opened = self.time()
        client.last_request_ms = self.now_ms()
        if not self.has_room_for(client):
            self.connections_rejected += 1
            if self.connections_rejected.bit_count() == 1:  # ever more rarely
                self.events.warning("clients_rejected", limit=self.max_connections, count=self.connections_rejected)
            client.transport.write(encode_reply(MAX_CLIENTS_REACHED, 2))
            client.stop()
            client.close()
            return
        self.connections_received += 1
        client.id = self._next_id
        self._next_id += 1
        self._clients[client.id] = client
        client.state = self.sink.open(client.id, client.address, client)

    def inbox_started(self) -> None:
        """Note that the inbox has received its first request."""
        self.inbox_ms = self.now_ms()
        self.arrived()

    def client_ended(self, client: ClientConnection) -> None:
        """Report a half-close to the router, after the client's last request."""
        self.submit_inbox()
        self.mark_dirty(client)
        if client.id in self._clients:
            self.sink.ended(client.id)
            self.arrived()

    def client_lost(self, client: ClientConnection) -> None:
        """Forget a closed socket."""
        self._all.discard(client)
        self._closed_sent_bytes += client.written_bytes
        self.input_budget.forget(client)
        if self._clients.pop(client.id, None) is not None:
            self.sink.reply_budget.release(client.id)
            self.sink.closed(client.id)
            self.arrived()

    def mark_dirty(self, client: ClientConnection) -> None:
        """Include `client` in the next `flush`."""
        if not self._flush_scheduled:
            self._schedule_flush()
        self._dirty[client] = None

    def _schedule_flush(self) -> None:
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._flush_soon()

    def _flush_next_iteration(self) -> None:
        self.call_soon(self.flush)

    def write_outbox(self) -> None:
        """Write the output of the fast paths, which precedes what is in the clients' queues."""
        outbox, self.outbox = self.outbox, []
        for client, data in outbox:
            try:
                if not client.transport.is_closing():
                    client.transport.write(data)
            except Exception as error:
                self._reply_failed(client, error)

    def _reply_failed(self, client: ClientConnection, error: Exception) -> None:
        self.events.error("reply_failed", client=client.address, reason=repr(error))
        client.transport.abort()
