"""The connection of a program that embeds the node. It needs no login, and also takes requests through a `Handoff`.

A request that is handed off is input like any other. Only a short reply returns that way. For every other output, the
caller is sent to the socket, so backpressure and the reply budget apply as they do to any client.

A write is still wrapped in RAFTKV.ONCE. After a write with an unknown outcome, the client uses only the socket until a
later write has been applied, because a handoff could overtake what lies unread in a socket.
"""

import asyncio
from collections.abc import Callable
from contextvars import copy_context
from functools import partial

from raftkv.kv.replies import Reply
from raftkv.net.handoff import Handoff
from raftkv.server.clients.client_connection import ClientConnection, ClientConnections


class InProcessConnection(ClientConnection):
    """The node's end of an in-process socket, and of its `handoff`."""

    def __init__(self, server: ClientConnections, handoff: Handoff) -> None:
        super().__init__(server)
        self._handoff = handoff
        self._is_awaited = False  # the caller waits at the handoff

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # Without a context of its own, the node's callbacks would inherit each caller's context variables.
        call_soon: Callable[..., object] = asyncio.get_running_loop().call_soon_threadsafe
        self._handoff.send = partial(call_soon, self._take, context=copy_context())
        self._handoff.is_open = True
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._handoff.close()
        super().connection_lost(exc)

    def _take(self, request: bytes) -> None:
        """Take a request, unless the socket is not being read.

        If the caller has given up, it may already have sent later writes, which this one must not follow.
        """
        if self._handoff.is_open and self._reading and not self.transport.is_closing():
            self._is_awaited = True
            self.data_received(request)
        else:
            self._handoff.answers.put(None)

    def try_fast_reply(self, reply: Reply, protocol: int) -> bool:
        """Return the reply through the handoff if the caller waits there."""
        if not super().try_fast_reply(reply, protocol):
            return False
        if self._is_awaited:
            self._is_awaited = False
            self._handoff.answers.put(self._server.outbox.pop()[1])
        return True

    def _add_long_reply(self, data: bytes) -> None:
        if self._is_awaited:
            self._is_awaited = False
            self.written_bytes += len(data)
            self._handoff.answers.put(data)
        else:
            super()._add_long_reply(data)

    def flush(self) -> None:
        """Send a waiting caller to the socket."""
        self._send_caller_to_socket()
        super().flush()

    def _send_caller_to_socket(self) -> None:
        if self._is_awaited:
            self._is_awaited = False
            self._handoff.answers.put(b"")

    def _end_handoff(self) -> None:
        """Unlike `Handoff.close`, leave the answer to a request that is still on its way to `_take`."""
        self._handoff.is_open = False
        self._send_caller_to_socket()

    def try_fast_push(self, pushes: list[Reply], protocol: int) -> bool:
        """End the handoff, where a later reply would overtake the push."""
        self._end_handoff()
        return super().try_fast_push(pushes, protocol)

    def add_replies(self, replies: list[Reply], protocol: int, pushes: int) -> None:
        """End the handoff if there are pushes."""
        if pushes:
            self._end_handoff()
        super().add_replies(replies, protocol, pushes)

    def stop_reading(self) -> None:
        """Also end the handoff."""
        self._end_handoff()
        super().stop_reading()
