"""The pipelined RESP connection of the load generators."""

from __future__ import annotations

import socket
from typing import Any

import hiredis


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
