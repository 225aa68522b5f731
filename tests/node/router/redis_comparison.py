"""Runs the steps of several clients against the router and a real Redis, and compares the replies."""

import re
import shlex
import socket

from raftkv.codec.resp import encode_replies
from tests.kv.redis_server import RedisServer
from tests.node.router.blocking_node import Node

CLIENTS = (1, 2, 3)

Steps = list[tuple[int, str]]


def words(line: str) -> list[bytes]:
    """The arguments of a request."""
    return [part.encode() for part in shlex.split(line)]


class Clients:
    """Connections to the server, by number, and one more that watches."""

    def __init__(self, server: RedisServer) -> None:
        self._server = server
        self._sockets: dict[int, socket.socket] = {}
        for number in CLIENTS:
            self._sockets[number] = one = socket.socket(socket.AF_UNIX)
            one.settimeout(30)
            one.connect(str(server.path))
        self.ids = {number: self._id(number) for number in CLIENTS}

    def _id(self, number: int) -> int:
        self.send(number, "CLIENT ID")
        data = b""
        while not data.endswith(b"\r\n"):
            data += self._sockets[number].recv(100)
        return int(data[1:])

    def send(self, number: int, line: str) -> None:
        """A client says `line`."""
        parts = words(line)
        self._sockets[number].sendall(
            b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in parts)
        )

    def receive(self, number: int, size: int) -> bytes:
        """So many bytes of what a client is told."""
        data = b""
        while len(data) < size:
            piece = self._sockets[number].recv(size - len(data))
            assert piece, "the server closed the connection"
            data += piece
        return data

    def wait_for_blocked(self, count: int) -> None:
        """Return when the server has so many blocked clients."""
        while True:
            info = self._server.ask([b"info", b"clients"])
            assert isinstance(info, bytes)
            found = re.search(rb"blocked_clients:(\d+)", info)
            assert found is not None
            if int(found[1]) == count:
                return

    def close(self) -> None:
        """Disconnect."""
        for one in self._sockets.values():
            one.close()


def compare(clients: Clients, steps: Steps) -> None:
    """Do `steps` on both sides; after each, everybody has been told the same bytes, and in the end nobody has been told more."""
    node = Node()
    seen = dict.fromkeys(CLIENTS, 0)
    for number, line in [*steps, *((number, "ECHO end") for number in CLIENTS)]:
        clients.send(number, re.sub(r"#(\d)", lambda match: str(clients.ids[int(match[1])]), line))
        node.ask(words(line.replace("#", "")), connection=number)
        node.settle()
        node.confirm()
        node.settle()
        for each in CLIENTS:
            new = node.answers(each)[seen[each] :]
            seen[each] += len(new)
            expected = encode_replies(new, 2)
            assert clients.receive(each, len(expected)) == expected, (line, each)
        clients.wait_for_blocked(node.router.counts().blocked)
