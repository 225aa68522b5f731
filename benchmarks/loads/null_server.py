"""A server that replies OK to every request, used to measure the load generator itself.

`python -m raftkv_bench.loads.null_server PORT` serves until standard input closes.
"""

import selectors
import socket
import sys

import hiredis

from raftkv.net.loopback import HOST
from raftkv.server.runtime.rlimit import raise_limit

RECEIVE_BYTES = 1 << 18


def serve(port: int) -> None:
    """Reply +OK to each request on `port`."""
    raise_limit()
    with socket.create_server((HOST, port), backlog=1_024) as server, selectors.DefaultSelector() as selector:
        selector.register(server, selectors.EVENT_READ)
        selector.register(sys.stdin, selectors.EVENT_READ)
        while True:
            for key, _ in selector.select():
                if key.fileobj is sys.stdin:
                    return
                if key.fileobj is server:
                    connection, _ = server.accept()
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    selector.register(connection, selectors.EVENT_READ, hiredis.Reader())
                elif isinstance(key.fileobj, socket.socket) and not answer(key.fileobj, key.data):
                    selector.unregister(key.fileobj)
                    key.fileobj.close()


def answer(connection: socket.socket, reader: hiredis.Reader) -> bool:
    """Reply to the requests received so far. Return False if the client has disconnected."""
    try:
        data = connection.recv(RECEIVE_BYTES)
        reader.feed(data)
        count = 0
        while reader.gets() is not False:
            count += 1
        connection.sendall(b"+OK\r\n" * count)
    except OSError:
        return False
    return bool(data)


if __name__ == "__main__":
    serve(int(sys.argv[1]))
