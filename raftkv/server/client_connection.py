"""One client's socket: what comes from it becomes requests, and replies leave through it, within the bounds of one client.

How much all clients together may have is known by the `ClientServer`, who also says when it is whose turn.
"""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING, cast

from raftkv.codec.resp import (
    BEFORE_AUTHENTICATION,
    RequestLimits,
    RequestParser,
    encode_replies,
    encode_reply,
    whole_requests,
)
from raftkv.codec.resp_chunked import NESTED, ChunkedEncoder
from raftkv.kv.replies import Reply
from raftkv.router.interfaces import SocketFacts
from raftkv.server.read_throttle import LARGE_READ_BYTES, SKIPPED_BYTES_DISCOUNT
from raftkv.server.sockets import as_text, has_hung_up

if TYPE_CHECKING:
    from raftkv.server.client_listener import ClientServer

FEWEST_AT_ONCE = 16
"""Requests taken at once of what arrives, whatever others have sent; long ones count here too, but one is always taken."""

_AMPLE = 4
"""Where so many more requests may be in flight, one more changes nothing for anybody."""

_LONG_SHIFT = 12
"""A request counts as another one for each so many bytes of it, as a power of two."""

INFLIGHT_BYTES = 1 << 20
"""Bytes of one client's unanswered requests at which the node stops reading from him."""

SUBSCRIBER_OUTPUT_BYTES = 32 << 20
"""Bytes that may wait for a client who is sent published messages: nothing else stops them from coming."""

OUTPUT_HARD_FACTOR = 64
"""A client is disconnected when its unsent replies exceed `max_output_bytes` this many times. Backpressure keeps ordinary use far below
that: by default it takes two full reply windows of values of the maximum size."""

OUTPUT_BYTES = 256 << 10
"""Bytes of unsent replies at which nothing more is executed for a client."""

TOGETHER_BYTES = 64 << 10
"""Replies that wait behind a long one are encoded together until they have so many bytes."""

KEPT_AT_ONCE_BYTES = 64 << 10
"""What a client has sent meanwhile is kept in pieces of this size, and one is parsed at a time. In one piece it would be moved again and
again as it grows, while all others wait, and leave holes in the memory that are as large as itself."""

STALLED_SECONDS = 60
"""A client that has not read a byte of the replies waiting for him for so long is disconnected, unless it has popped values."""
LINGER_SECONDS = 5
"""The same for a client that is being disconnected."""

AUTHENTICATION_SECONDS = 10
"""How long a client may take to authenticate where that is asked for."""


class ClientConnection(asyncio.Protocol):
    """One connection.

    `in_flight` counts requests that were taken and not answered, `alone` says that there is one, and nothing else to do for the client;
    `ending` says that nothing more is read, because the client closed his side or broke the protocol, or was told goodbye. `full` says that
    the router was told so, and `kept` is what came meanwhile and has not been parsed. `throttled` says that he has sent much, and is not
    read from before it is his turn (`Intake`).
    """

    def __init__(self, server: ClientServer) -> None:
        self.id = 0
        self.in_flight = 0
        self.in_flight_bytes = 0
        self.in_line = False
        self.throttled = False
        self._granted_bytes = 0  # what he may still send in his turn
        self._passes_over = False  # whether what was read last is of a request that is refused
        self.output: list[bytes] = []
        self.output_bytes = 0
        self.encoding: deque[tuple[ChunkedEncoder, int]] = (
            deque()
        )  # replies that are not all in `output` yet, and how many requests they answer
        self.arriving_bytes = 0
        self.authenticated = not server.requires_authentication
        self.opened = 0.0
        self.heard_ms = 0
        self.transport: asyncio.Transport = cast(
            asyncio.Transport, None
        )  # set by connection_made, before any other call
        self._server = server
        self._parser = RequestParser(
            server.request_limits if self.authenticated else BEFORE_AUTHENTICATION, self._is_refused
        )
        self._most = server.max_in_flight if self.authenticated else 1  # requests in flight
        self._chunks: deque[list[int]] = deque()  # [requests not answered, bytes] of each submission
        self._reading = True
        self._output_full = False
        self._full = False
        self._kept: list[bytearray] = []
        self._kept_bytes = 0
        self._ending = False
        self.stopped = False
        self.alone = False
        self._closing = False
        self._written_bytes = 0
        self._replies_end = 0  # offset in the output stream at which the newest reply to a request ends
        self._taken = (-1, 0.0)  # bytes that the client has taken of those, and since when it has been so many

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.set_write_buffer_limits(high=OUTPUT_BYTES)
        self._server.client_connected(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._server.client_lost(self)

    def data_received(self, data: bytes) -> None:
        if self._ending:
            return
        if not (self.in_flight or self.arriving_bytes or self._full) and self._ask(data):
            return
        self.alone = False
        self._passes_over = bool(self._parser.skipping)
        if self._full or self._kept:
            self._keep(data)
            self._server.arriving(self, self.arriving_bytes + len(data))
            self._read(on=False)
            self._server.mark(self)  # others have their turn before more is read from him
        else:
            self._take(data)
        self._throttle(len(data))

    def _keep(self, data: bytes) -> None:
        kept, left = self._kept, memoryview(data)
        self._kept_bytes += len(data)
        while left:
            if not kept or len(kept[-1]) == KEPT_AT_ONCE_BYTES:
                kept.append(bytearray())
            room = KEPT_AT_ONCE_BYTES - len(kept[-1])
            kept[-1] += left[:room]
            left = left[room:]

    def _throttle(self, size: int) -> None:
        """`size` bytes have been read: if that is much, more are when it is his turn. A turn lasts to the end of the argument that he has
        begun, for halves of many values would fill the memory, and be of use to nobody."""
        self._granted_bytes -= size
        if self._granted_bytes >= 0 or size <= LARGE_READ_BYTES or self._ending:
            return
        self._granted_bytes = self._parser.missing_bytes
        cost = size // SKIPPED_BYTES_DISCOUNT if self._passes_over else size
        if not self._server.intake.admits(cost + self._granted_bytes, self._unthrottle):
            self.throttled = True
            self._read(on=False)

    def _unthrottle(self) -> None:
        self.throttled = False
        self._regulate()

    def _ask(self, data: bytes) -> bool:
        """Submit `data`, which comes from a client who waits for nothing, if it is one short request, as mostly, and no bound is near."""
        server = self._server
        if not self.authenticated or server.free_in_flight < _AMPLE or not (requests := whole_requests(data, 1)):
            return False
        self.alone = True
        self.in_flight = 1
        server.free_in_flight -= 1
        server.taken += 1
        server.inbox.append((self.id, requests[0]))
        if len(server.inbox) == 1:
            server.inbox_begins()
        self.heard_ms = server.inbox_ms
        return True

    def eof_received(self) -> bool:
        """The client sends nothing more; what he has sent is still answered."""
        self._ending = True
        self._server.client_ended(self)
        return True

    def pause_writing(self) -> None:
        self._output_full = True
        self._judge_output()
        self._regulate()

    def resume_writing(self) -> None:
        self._output_full = False
        self._server.mark(self)

    def allow(self, limits: RequestLimits) -> None:
        """The client has authenticated."""
        self.authenticated = True
        self._most = self._server.max_in_flight
        self._parser.limits = limits

    @property
    def _room(self) -> int:
        """How many more requests may be in flight: never so many that fewer were left to all others than to this client, but always one."""
        room = min(self._most - self.in_flight, (self._server.free_in_flight - self.in_flight) // 2)
        return room if self.in_flight else max(room, 1)

    def _take(self, data: bytes) -> None:
        """Parse and submit as much as may be in flight."""
        parser = self._parser
        server = self._server
        left = server.turn_left()
        most = server.share if left > server.share else max(left, FEWEST_AT_ONCE - (len(data) >> _LONG_SHIFT), 1)
        try:
            requests = parser.feed(data, min(self._room, most))
        except Exception as error:  # a bug in the parser ends this connection, not the node
            server.events.error("request_failed", client=server.address_of(self), reason=repr(error))
            server.arriving(self, 0)
            self.stop_reading()
            return
        arriving = parser.pending_bytes + self._kept_bytes
        if requests:
            size = max(self.arriving_bytes + len(data) - arriving, 0)
            server.taken += len(requests) + (size >> _LONG_SHIFT)
            if self.in_flight and not self._chunks:  # that of `_ask`
                self._chunks.append([self.in_flight, 0])
            self.in_flight += len(requests)
            server.free_in_flight -= len(requests)
            self.in_flight_bytes += size
            self._chunks.append([len(requests), size])
            self.heard_ms = server.now_ms()
            server.submit_inbox()  # there may be something of his that comes first
            server.sink.submit(self.id, requests, self.heard_ms)
            server.arrived()
        if arriving != self.arriving_bytes:
            server.arriving(self, arriving)
        if parser.problem is not None:
            if not self._ending:
                self._read(on=True)  # whatever comes now is ignored, but for his end
            self._ending = True
            server.protocol_errors += 1
            server.mark(self)
        elif (parser.backlog or self._kept) and self._room > 0:
            server.mark(self)
        self._regulate()

    def _is_refused(self, name: bytes, size: int) -> bool:
        refused = self._server.sink.sheds(self.id, name, size, self._server.now_ms())
        self._passes_over |= refused
        return refused

    def go_on(self) -> None:
        """It is this client's turn."""
        self.in_line = False
        if self._may_go_on and not self.transport.is_closing():
            self._take_kept()
        if self._ending:
            self._server.mark(self)

    @property
    def _waits(self) -> bool:
        """Whether something has come of which no request was made yet."""
        return self._parser.problem is None and (self._parser.backlog or bool(self._kept))

    @property
    def _may_go_on(self) -> bool:
        """Whether some of that may be taken when it is this client's turn."""
        return self._waits and not self._full and self.in_flight_bytes < INFLIGHT_BYTES and self._room > 0

    def _take_kept(self) -> None:
        """Take some more of what has come already."""
        data = b""
        if not self._parser.backlog:
            data = bytes(self._kept.pop(0))
            self._kept_bytes -= len(data)
            self._server.arriving(self, self.arriving_bytes - len(data))
        self._take(data)

    def _regulate(self) -> None:
        """Read from the client, or do not, as the bounds say."""
        if self._parser.problem is not None:
            return
        if self._full:
            read = self.authenticated and self._server.may_keep(self)
        else:
            waiting = self._parser.backlog or self._kept or self.in_flight_bytes >= INFLIGHT_BYTES
            read = not waiting and (not self.in_flight or self._room > 0)
        if (read and not (self._ending or self.throttled)) != self._reading:
            self._read(on=not self._reading)

    def _read(self, *, on: bool) -> None:
        if on != self._reading and not self.transport.is_closing():
            self._reading = on
            self.alone = False
            if on:
                self.transport.resume_reading()
            else:
                self.transport.pause_reading()

    def answer_alone(self, reply: Reply, protocol: int) -> bool:
        """Have the answer to the only request of a client, for whom there is nothing else to do, written at the end of the turn; False if
        that is not so, and nothing was done."""
        if self.output_bytes or type(reply) in NESTED:
            return False
        self.alone = False
        self.in_flight = 0
        server = self._server
        server.free_in_flight += 1
        data = encode_reply(reply, protocol)
        self._written_bytes += len(data)
        server.outbox.append((self, data))
        return True

    def answer(self, replies: list[Reply], protocol: int, unasked: int) -> None:
        """Some more requests have been answered; the replies leave at the end of the turn. `unasked` of them answer no request.

        Replies are kept until the client reads them, because one may be the only copy of a popped element. The router limits them by
        executing nothing more for the client. Published messages cannot be held back that way, so a subscriber that lags is disconnected.
        """
        self.alone = False
        unsent, limit = self.output_bytes + self.transport.get_write_buffer_size(), self._server.max_output_bytes
        unsent_pushes = min(unsent, self._written_bytes + self.output_bytes - self._replies_end) if unasked else 0
        if unsent_pushes > min(SUBSCRIBER_OUTPUT_BYTES, limit) or unsent > OUTPUT_HARD_FACTOR * limit:
            self._server.slow_clients += 1
            self.abort("client_too_slow")
            return
        if self.encoding or not NESTED.isdisjoint(map(type, replies)):
            self.encoding.append((ChunkedEncoder(replies, protocol), len(replies) - unasked))
            if len(self.encoding) == 1:
                self._encode()
            self._judge_output()
            return
        self._collect(encode_replies(replies, protocol), len(replies) - unasked)
        if self.output_bytes > OUTPUT_BYTES:
            self._judge_output()

    def _judge_output(self) -> None:
        """Tell the router when the client is to read first, and when he has."""
        full = self._output_full or bool(self.encoding) or self.output_bytes > OUTPUT_BYTES
        if full != self._full:
            self._full = full
            if full:
                self._server.sink.output_full(self.id)
            else:
                self._server.sink.output_drained(self.id)

    def _encode(self) -> None:
        """Encode the next piece of the replies that wait for it. Short ones go together, for in each turn there may be more of them."""
        size = 0
        while self.encoding and size < TOGETHER_BYTES:
            pieces, count = self.encoding[0]
            data = pieces.take()
            size += len(data)
            if not pieces.done:
                self._collect(data, 0)
                return
            self.encoding.popleft()
            self._collect(data, count)

    def _collect(self, data: bytes, answered: int) -> None:
        """`data` is to be written; with it, so many more requests are answered."""
        self.output.append(data)
        self.output_bytes += len(data)
        if answered:
            self._replies_end = self._written_bytes + self.output_bytes
        self.in_flight -= answered
        self._server.free_in_flight += answered
        while answered and self._chunks:
            first = self._chunks[0]
            if first[0] > answered:
                first[0] -= answered
                return
            answered -= first[0]
            self.in_flight_bytes -= first[1]
            self._chunks.popleft()

    def flush(self) -> None:
        """Write what was collected, then go on with what that makes possible."""
        transport = self.transport
        if transport.is_closing():
            self._drop_output()
            return
        if self.encoding:
            self._encode()
            self._server.mark(self)
        if self.output:
            data = b"".join(self.output)
            self.output.clear()
            self.output_bytes = 0
            self._written_bytes += len(data)
            transport.write(data)
        if self._reading and not (self.in_flight or self.arriving_bytes or self._full or self._ending):
            return  # he waits for nothing, and may ask
        if self._full:
            self._judge_output()
        if (self._parser.backlog or self._kept) and self._may_go_on:
            self._server.line_up(self)
        if self._ending and not (self.in_flight or self.encoding or self._waits):
            self._end()
        else:
            self._regulate()

    def _end(self) -> None:
        """Everything has been answered, and nothing more will be asked."""
        if self._parser.problem is not None:
            self.transport.write(encode_reply(self._parser.problem, 2))
        self.close()

    def stop_reading(self) -> None:
        """Discard the input that was not submitted yet, and close when the submitted requests have been answered."""
        self._ending = True
        self.alone = False
        self._parser = RequestParser(self._server.request_limits)
        self._kept.clear()
        self._kept_bytes = 0
        self._server.mark(self)

    def stop(self) -> None:
        """Read, submit and answer nothing more, and close when what was collected has been written."""
        self.stop_reading()
        self.stopped = True
        coming = sum(count for _, count in self.encoding)
        self._server.free_in_flight += self.in_flight - coming
        self.in_flight = coming

    def close(self) -> None:
        """Close when everything written has left."""
        self._closing = True
        self.transport.close()

    def abort(self, event: str) -> None:
        """Close at once and say why in the log."""
        unsent = self.output_bytes + self.transport.get_write_buffer_size()
        self._drop_output()
        self._server.events.info(event, client=self._server.address_of(self), unsent_bytes=unsent)
        self.transport.abort()

    def _drop_output(self) -> None:
        self.output.clear()
        self.encoding.clear()

    def facts(self) -> SocketFacts:
        """What CLIENT LIST tells."""
        transport = self.transport
        descriptor = transport.get_extra_info("socket")
        idle_ms = self._server.now_ms() - self.heard_ms
        return SocketFacts(
            local_address=as_text(transport.get_extra_info("sockname")),
            descriptor=-1 if descriptor is None else descriptor.fileno(),
            age_seconds=int(self._server.time() - self.opened),
            idle_seconds=idle_ms // 1000,
            arriving_bytes=self.arriving_bytes,
            unsent_bytes=self.output_bytes + transport.get_write_buffer_size(),
        )

    def sweep(self, now: float) -> None:
        """Some time has passed: end what has lasted too long."""
        if not self.authenticated and now - self.opened > AUTHENTICATION_SECONDS:
            self.abort("client_did_not_authenticate")
            return
        self._regulate()  # others may have made room
        if not (self._reading or self._ending) and has_hung_up(
            self.transport
        ):  # who waits for an element would wait for ever
            self._server.client_ended(self)
        unsent = self.transport.get_write_buffer_size()
        taken = self._written_bytes - unsent
        if not unsent or taken != self._taken[0]:
            self._taken = (taken, now)
        elif now - self._taken[1] > (
            LINGER_SECONDS if self._closing else STALLED_SECONDS
        ) and not self._server.sink.must_deliver(self.id):
            self._server.slow_clients += 1
            self.abort("client_stalled")
