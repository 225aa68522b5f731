"""Pipelined RESP connections, over a socket or an asyncio stream."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Any

import hiredis

from raftkv_bench.polling import BenchmarkFailed

if TYPE_CHECKING:
    import asyncio


class Connection:
    """A socket, the bytes that it has yet to send, and a parser for its replies.

    Args:
        connected: A connected socket, blocking or not.
        receive_bytes: The most that one call of `replies` reads.
    """

    def __init__(self, connected: socket.socket, receive_bytes: int = 1 << 16) -> None:
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket = connected
        self.unsent = bytearray()
        self._reader = hiredis.Reader()
        self._receive_bytes = receive_bytes

    def send(self) -> None:
        """Send as much of `unsent` as the socket accepts."""
        try:
            del self.unsent[: self.socket.send(self.unsent)]
        except BlockingIOError:
            return

    def replies(self) -> list[Any]:
        """Read from the socket once, and return the replies that are now complete.

        Raises:
            OSError: The connection has ended, or the server does not speak RESP.
        """
        try:
            data = self.socket.recv(self._receive_bytes)
        except BlockingIOError:  # TLS has received only part of a record
            return []
        if not data:
            raise ConnectionError("the server closed the connection")
        self._reader.feed(data)
        found = []
        try:
            while (reply := self._reader.gets()) is not False:
                found.append(reply)
        except hiredis.ProtocolError as error:
            raise ConnectionError("the server does not speak the Redis protocol") from error
        return found


class StreamReplies:
    """Parses the replies that arrive on `stream`."""

    def __init__(self, stream: asyncio.StreamReader) -> None:
        self._stream = stream
        self._reader = hiredis.Reader()

    async def last_of(self, count: int, command: object) -> Any:
        """Read `count` replies to `command`, and return the last.

        Raises:
            BenchmarkFailed: A reply is an error, or the connection closed.
        """
        reply = None
        for _ in range(count):
            while (reply := self._reader.gets()) is False:
                if not (data := await self._stream.read(1 << 16)):
                    raise BenchmarkFailed("the server closed the connection")
                self._reader.feed(data)
            if isinstance(reply, hiredis.ReplyError):
                raise BenchmarkFailed(f"{command!r} failed: {reply}")
        return reply
