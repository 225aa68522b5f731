"""Tests for the data that is loaded before a measurement."""

import socket
import threading
import zlib

from raftkv.net.loopback import HOST
from raftkv_bench.resp import fill


def test_no_database_can_compress_what_is_written() -> None:
    """raftkv's store compresses, so repetitive values would understate disk use and snapshot size."""
    sent = bytearray()
    with socket.create_server((HOST, 0)) as server:

        def serve() -> None:
            connection, _ = server.accept()
            with connection:
                connection.sendall(b"+OK\r\n" * 100)
                while data := connection.recv(1 << 16):
                    sent.extend(data)

        thread = threading.Thread(target=serve)
        thread.start()
        fill(server.getsockname()[1], range(100), 1_000)
        thread.join()
    assert len(zlib.compress(sent)) > 100 * 1_000
