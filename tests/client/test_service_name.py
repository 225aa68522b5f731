"""A host name that lists several nodes, of which the first accepts connections but cannot serve."""

import asyncio
import socket
import socketserver
import sys
import threading
from contextlib import ExitStack

import msgspec
import pytest

import raftkv
from raftkv.admin.cluster import Admin
from raftkv.codec.resp import RequestLimits, RequestParser
from raftkv.codec.status import ClusterStatus, NodeStatus

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has several loopback addresses")

NAME = "service.test"
REFUSAL = b"-CLUSTERDOWN this node is rebuilding its state; ask another node\r\n"


def bulk(data):
    return b"$%d\r\n%s\r\n" % (len(data), data)


def hello(unique_id):
    return b"%2\r\n" + b"".join(map(bulk, (b"cluster", b"c", b"founding", unique_id)))


def status(leader):
    return bulk(msgspec.json.encode(ClusterStatus("c", leader, 1, [NodeStatus("n1", "leader")])))


MEMBER = {
    b"HELLO": hello(b"f"),
    b"GET": bulk(b"on"),
    b"SUBSCRIBE": b">3\r\n" + bulk(b"subscribe") + bulk(b"news") + b":1\r\n",
    b"RAFTKV.STATUS": status("n1"),
}
UNABLE = {
    "refuses the login": {},
    "has no data, and lets requests wait": {
        b"HELLO": hello(b""),
        b"GET": b"",
        b"SUBSCRIBE": b"",
        b"RAFTKV.STATUS": status(None),
    },
    "refuses requests": {b"HELLO": hello(b"f")},
}


class Handler(socketserver.BaseRequestHandler):
    def handle(self):
        parser = RequestParser(RequestLimits())
        while data := self.request.recv(1 << 16):
            self.request.sendall(b"".join(self.server.replies.get(words[0], REFUSAL) for words in parser.feed(data)))


@pytest.fixture(params=UNABLE)
def servers(request, monkeypatch):
    """The name and port of two nodes that cannot serve, followed by a member."""
    nodes = {"127.0.0.1": UNABLE[request.param], "127.0.0.2": UNABLE[request.param], "127.0.0.3": MEMBER}
    look_up, port = socket.getaddrinfo, 0

    def getaddrinfo(host, *args, **options):
        return [found for one in (nodes if host == NAME else [host]) for found in look_up(one, *args, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    with ExitStack() as stack:
        for host, replies in nodes.items():
            server = stack.enter_context(socketserver.ThreadingTCPServer((host, port), Handler))
            server.replies, server.daemon_threads, port = replies, True, server.server_address[1]
            threading.Thread(target=server.serve_forever, args=(0.005,), daemon=True).start()
            stack.callback(server.shutdown)
        yield f"{NAME}:{port}"


def test_the_blocking_client_reaches_the_member(servers):
    with raftkv.connect(f"raftkv://{servers}") as client:
        assert client.get("flag") == b"on"


def test_the_asyncio_client_reaches_the_member(servers):
    async def read():
        async with raftkv.connect_async(f"raftkv://{servers}") as client:
            return await client.get("flag")

    assert asyncio.run(read()) == b"on"


def test_a_subscription_reaches_the_member(servers):
    with raftkv.connect(f"raftkv://{servers}") as client, client.subscribe("news") as subscription:
        assert subscription.get(timeout=0) is None


def test_a_command_gets_the_status_of_the_member(servers):
    assert Admin(servers).status().leader == "n1"
