"""Serve `syncobj_admin` and other users of PySyncObj's TcpUtility on the peer port, the only address they know.

Until its request is complete and authenticated, a connection counts as an unauthenticated peer connection, with the
peer port's limits and deadline. Anything that is not an admin request is passed to the peer protocol.
"""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, cast

from pysyncobj.encryptor import HAS_CRYPTO, getEncryptor

from raftkv.errors import ProtocolError
from raftkv.objects.syncobj.admin_protocol import FIRST_BYTES, Request, Words, is_request
from raftkv.server.peers.peer_connection import Incoming

ANSWER_SECONDS: Final = 60.0
"""Time limit for a request. A membership change may take half of it."""
CLOSE_SECONDS: Final = 3.0
"""Time allowed for the client to close after the reply. If the server closed first, the client would drop unread data.
"""
MAX_REQUESTS: Final = 16
"""Maximum number of concurrent requests."""

Answer = Callable[[object], None]
"""Sends the reply to a request. May be called from any thread."""


class Admin:
    """The admin request handler of one node.

    Args:
        perform: Executes a request. It is called in a new thread.
        password: The cluster's password.
    """

    def __init__(self, perform: Callable[[Words, Answer], None], password: str | bytes | None) -> None:
        self._perform = perform
        self._password = password
        self._cipher: Any = None
        self._running: set[_AdminConnection] = set()

    def prepare(self) -> None:
        """Derive the encryption key, which takes tens of milliseconds. Call this before the node listens."""
        if self._password is not None and HAS_CRYPTO:
            self._cipher = getEncryptor(self._password)

    def greet(self, connection: Incoming) -> asyncio.Protocol:
        """Wrap a new peer-port connection in a protocol that detects admin requests."""
        return _AdminConnection(self, connection)

    def request(self) -> Request:
        """Return a parser for a new admin connection.

        Raises:
            ProtocolError: A password is set, but the cryptography package is missing.
        """
        if self._password is not None and self._cipher is None:
            raise ProtocolError("cannot decrypt a syncobj_admin request: the package cryptography is not installed")
        return Request(self._cipher)

    def ask(self, client: _AdminConnection, words: Words) -> None:
        """Start executing the request `words`. The reply goes to `client`.

        Raises:
            ProtocolError: Too many requests are running.
        """
        if len(self._running) >= MAX_REQUESTS:
            raise ProtocolError(f"{MAX_REQUESTS} syncobj_admin requests are already running")
        threading.Thread(
            target=self._perform, args=(words, client.answer_soon), name="syncobj-admin", daemon=True
        ).start()
        self._running.add(client)

    def finish(self, client: _AdminConnection) -> None:
        """Release the request of `client`, which has been answered or has timed out."""
        self._running.discard(client)

    def close(self) -> None:
        """Abort all connections with a running request. Call this before the node stops."""
        for client in tuple(self._running):
            client.end_soon()


class _AdminConnection(asyncio.Protocol):
    """A connection to the peer port. If it turns out to come from a peer, `connection` takes over."""

    def __init__(self, admin: Admin, connection: Incoming) -> None:
        self._admin = admin
        self._connection = connection
        self._first = b""
        self._request: Request | None = None
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._answered = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._connection.connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._timer is None:
            self._connection.connection_lost(exc)
        elif self._answered:
            self._end()  # an unanswered request keeps its slot until it finishes

    def data_received(self, data: bytes) -> None:
        if self._timer is not None:
            self._transport.abort()  # data after a complete request
            return
        if self._request is None:
            self._first = data = self._first + data
            if len(data) < FIRST_BYTES:
                return
            if not is_request(data):
                self._transport.set_protocol(self._connection)
                self._connection.data_received(data)
                return
        try:
            self._request = request = self._request or self._admin.request()
            self._transport.write(request.receive(data))
            if request.words is not None:
                self._admin.ask(self, request.words)
                self._connection.connection_lost(None)  # stop counting it as an unauthenticated peer
                self._end_in(ANSWER_SECONDS)
        except ProtocolError as error:
            self._connection.network.refused(self._connection, str(error))
            self._transport.abort()

    def answer_soon(self, value: object) -> None:
        """Send the reply `value`, from any thread. Pickling errors are raised in the caller, not in the node's loop."""
        if self._request is not None:
            data = self._request.answer(value)
            with suppress(RuntimeError):  # the node has stopped
                self._loop.call_soon_threadsafe(self._answer, data)

    def end_soon(self) -> None:
        """Abort the connection without a reply, from any thread."""
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(self._transport.abort)

    def _answer(self, data: bytes) -> None:
        self._answered = True
        if self._transport.is_closing():
            self._end()
        else:
            self._transport.write(data)
            self._end_in(CLOSE_SECONDS)

    def _end_in(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(seconds, self._end)

    def _end(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._transport.abort()
        self._admin.finish(self)
