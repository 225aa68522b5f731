"""A server that sends the same reply to every request."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import hiredis

from raftkv.net.loopback import HOST


@contextmanager
def answering(reply: bytes, held: int = 1) -> Iterator[int]:
    """Yield the port of a one-connection server that sends `reply` to each request, once `held` have arrived."""
    with socket.create_server((HOST, 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                reader = hiredis.Reader()
                count = answered = 0
                while data := connection.recv(1 << 16):
                    reader.feed(data)
                    while reader.gets() is not False:
                        count += 1
                    if count >= held:
                        connection.sendall(reply * (count - answered))
                        answered = count

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield server.getsockname()[1]
        finally:
            thread.join()
