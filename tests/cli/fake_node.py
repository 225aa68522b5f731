"""A fake node: a RESP server whose replies come from the test."""

import contextlib
import socket
import threading
from collections.abc import Callable
from types import TracebackType

import hiredis

Handler = Callable[[list[bytes]], bytes | None]
"""Maps a request to its encoded reply. None closes the connection."""


class FakeNode:
    """A context manager that listens on a free loopback port and serves each connection in a thread."""

    def __init__(self, handler: Handler) -> None:
        self._handler = handler
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._connections: list[socket.socket] = []
        self._threads = [threading.Thread(target=self._accept)]
        self.requests: list[list[bytes]] = []

    @property
    def address(self) -> str:
        """``host:port``."""
        host, port = self._listener.getsockname()
        return f"{host}:{port}"

    def __enter__(self) -> FakeNode:
        self._threads[0].start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._threads[0].join(10)
        for connection in self._connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
        for thread in self._threads[1:]:
            thread.join(10)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                self._connections.append(connection)
                thread = threading.Thread(target=self._serve, args=(connection,))
                self._threads.append(thread)
                thread.start()

    def _serve(self, connection: socket.socket) -> None:
        reader = hiredis.Reader()
        with connection, contextlib.suppress(OSError):
            while data := connection.recv(65536):
                reader.feed(data)
                while (request := reader.gets()) is not False:
                    self.requests.append(request)
                    reply = self._handler(request)
                    if reply is None:
                        return
                    connection.sendall(reply)


def bulk(data: bytes) -> bytes:
    """Encode a bulk string reply."""
    return b"$%d\r\n%b\r\n" % (len(data), data)
