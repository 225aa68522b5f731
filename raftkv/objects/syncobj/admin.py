"""Answers `syncobj_admin`, and whoever else uses PySyncObj's TcpUtility: at the peer port of the node, which is the address that they know.

A connection is a stranger of that port until its request is complete and proved, with the port's bounds and deadline (`server.peer_transport`). All
that is no request goes to the node's own protocol, which refuses it.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, cast

from pysyncobj import FAIL_REASON
from pysyncobj.encryptor import HAS_CRYPTO, getEncryptor

from raftkv.errors import ProtocolError
from raftkv.objects.syncobj.admin_protocol import FIRST_BYTES, Request, Words, is_request
from raftkv.server.peer_transport import Incoming

ANSWER_SECONDS: Final = 60.0
"""A change of the members may take half of that."""
CLOSE_SECONDS: Final = 3.0
"""How long who has his answer may take to close the connection. If this side did it, he would drop what he has not read."""
MOST_REQUESTS: Final = 16
"""Which are under way at a time."""

Answer = Callable[[object], None]
"""Is given what to tell who has asked, from any thread."""


class Admin:
    """The requests to one node.

    Args:
        perform: does what it is asked for, in a thread of its own.
        password: that of the cluster.
    """

    def __init__(self, perform: Callable[[Words, Answer], None], password: str | bytes | None) -> None:
        self._perform = perform
        self._password = password
        self._cipher: Any = None
        self._asked: set[_Visitor] = set()

    def prepare(self) -> None:
        """Before the node listens: to make a key of the password takes some hundredths of a second."""
        if self._password is not None and HAS_CRYPTO:
            self._cipher = getEncryptor(self._password)

    def greet(self, connection: Incoming) -> asyncio.Protocol:
        """See `PeerNetwork`."""
        return _Visitor(self, connection)

    def request(self) -> Request:
        """Of somebody who has just come.

        Raises:
            ProtocolError: it could not be read.
        """
        if self._password is not None and self._cipher is None:
            raise ProtocolError(
                "syncobj_admin asked, and the package cryptography is not installed here, which reads what it encrypts"
            )
        return Request(self._cipher)

    def ask(self, visitor: _Visitor, words: Words) -> None:
        """Have `visitor` told what `words` come to.

        Raises:
            ProtocolError: too many have asked.
        """
        if len(self._asked) >= MOST_REQUESTS:
            raise ProtocolError(f"{MOST_REQUESTS} requests of syncobj_admin are under way")
        threading.Thread(
            target=self._perform, args=(words, visitor.answer_soon), name="syncobj-admin", daemon=True
        ).start()
        self._asked.add(visitor)

    def over(self, visitor: _Visitor) -> None:
        """What `visitor` asked for is done and told, or takes too long."""
        self._asked.discard(visitor)

    def close(self) -> None:
        """Before the node ends: let nobody wait for it."""
        for visitor in tuple(self._asked):
            visitor.end_soon()


class _Visitor(asyncio.Protocol):
    """A connection to the peer port, which may be that of another node: then that is `connection`."""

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
            self._end()  # else what it has asked for is still under way

    def data_received(self, data: bytes) -> None:
        if self._timer is not None:
            self._transport.abort()  # it has asked, and says something more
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
                self._connection.connection_lost(None)  # it is no stranger any more
                self._end_in(ANSWER_SECONDS)
        except ProtocolError as error:
            self._connection.network.refused(self._connection, str(error))
            self._transport.abort()

    def answer_soon(self, value: object) -> None:
        """Tell `value`. Any thread may call it; what cannot be told raises there, and not in the node."""
        if self._request is not None:
            data = self._request.answer(value)
            with suppress(RuntimeError):  # the node has ended
                self._loop.call_soon_threadsafe(self._answer, data)

    def end_soon(self) -> None:
        """Tell nothing. Any thread may call it."""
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
        self._admin.over(self)


def perform(node: Any, words: Words, answer: Answer) -> None:
    """Have `node`, a `SyncObj`, do what `syncobj_admin` asks for, and say what PySyncObj would."""
    command, *arguments = words

    def done(result: object, reason: object) -> None:
        answer(
            " ".join(
                map(str, ("SUCCESS" if reason == FAIL_REASON.SUCCESS else "FAIL", str(command).upper(), *arguments))
            )
        )

    try:
        match words:
            case ["status"]:
                answer(node.getStatus())
            case ["add", str(address)]:
                node.addNodeToCluster(address, done)
            case ["remove", str(address)]:
                node.removeNodeFromCluster(address, done)
            case ["set_version", int(version)]:
                node.setCodeVersion(version, done)
            case ["transfer", str(address)]:
                node.transferLeadership(address or None, done)
            case _:
                answer(f"there is no command {command}")
    except Exception as error:  # whatever it is, it concerns who has asked
        answer(str(error) or type(error).__name__)
