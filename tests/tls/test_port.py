"""`TlsPort` paces handshakes, and `dial_peer` falls back to plain traffic only when it may."""

import asyncio
import socket
import ssl
from contextlib import ExitStack, suppress
from unittest.mock import Mock

import pytest

from raftkv.server.encryption.tls import NodeTls
from raftkv.server.network import tls_port
from raftkv.server.network.tls_port import TlsPort, dial_peer
from tests.tls.certificates import settings_for, write_certificates

HOST = "127.0.0.1"


def node_tls(directory, **options):
    return NodeTls(directory / "node.crt", directory / "node.key", directory / "ca.crt", hosts={}, **options)


class Closing(asyncio.Protocol):
    """Closes at the first bytes, as a node without TLS does."""

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.transport.abort()


@pytest.mark.long
def test_simultaneous_handshakes_are_spread_over_loop_iterations(tmp_path, monkeypatch):
    """With a slice of no length, 20 waiting handshakes take 20 iterations, although all are ready at once."""
    monkeypatch.setattr(tls_port, "SLICE_SECONDS", 0.0)
    tls, hello = node_tls(write_certificates(tmp_path)), ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        tls.contexts.dialing.wrap_bio(ssl.MemoryBIO(), hello, server_hostname=HOST).do_handshake()
    data = hello.read()

    def answered(connection):
        with suppress(BlockingIOError):
            return bool(connection.recv(1, socket.MSG_PEEK))
        return False

    async def run():
        port = TlsPort(tls, "client", Closing, mutual=False, refusal=b"")
        with ExitStack() as stack:
            clients = []
            for _ in range(20):
                near, far = socket.socketpair()
                stack.enter_context(near).setblocking(False)
                clients.append(near)
                await asyncio.get_running_loop().connect_accepted_socket(port.accept, far)
            for client in clients:
                client.sendall(data)
            counts = []
            for _ in range(30):
                await asyncio.sleep(0)
                counts.append(sum(map(answered, clients)))
            port.close()
            await asyncio.sleep(0)
        return counts

    assert set(asyncio.run(run())) >= set(range(1, 21))


@pytest.mark.parametrize(
    ("other", "optional", "host", "outcome"),
    [
        ("plain", True, HOST, "plain"),
        ("plain", False, HOST, "--tls-optional"),
        ("same", True, HOST, "encrypted"),
        ("same", True, "db.example", "not valid for 'db.example'"),
        ("foreign", True, HOST, "certificate verify failed"),
    ],
)
def test_only_a_node_without_tls_is_dialed_without_it(tmp_path, other, optional, host, outcome):
    """TLS is preferred, and a certificate that fails verification never leads to a plain connection."""
    own = node_tls(write_certificates(tmp_path / "same"), optional=optional)
    theirs = node_tls(write_certificates(tmp_path / other) if other == "foreign" else tmp_path / "same", optional=True)

    async def run():
        port = TlsPort(theirs, "peer", Closing, mutual=True, refusal=b"")
        server = await asyncio.get_running_loop().create_server(Closing if other == "plain" else port.accept, HOST, 0)
        protocol = Closing()
        try:
            await dial_peer(own, host, protocol, HOST, server.sockets[0].getsockname()[1])
            protocol.transport.abort()
        except OSError as error:
            return str(error)
        finally:
            server.close()
            port.close()
        return "encrypted" if hasattr(protocol.transport, "tcp") else "plain"

    assert outcome in asyncio.run(run())


@pytest.mark.parametrize(
    ("join", "outcome"), [("flags.example", "encrypted"), ("db.example", f"not valid for '{HOST}'")]
)
def test_a_peers_certificate_may_be_for_the_name_in_join(tmp_path, join, outcome):
    files = settings_for(write_certificates(tmp_path, hosts=["flags.example", "own.example"]))
    tls = NodeTls(files["tls_cert"], files["tls_key"], files["tls_ca"], hosts={"own.example": True}, service=[join])

    async def run():
        port, protocol = TlsPort(tls, "peer", Closing, mutual=True, refusal=b""), Closing()
        server = await asyncio.get_running_loop().create_server(port.accept, HOST, 0)
        try:
            await dial_peer(tls, HOST, protocol, HOST, server.sockets[0].getsockname()[1])
            protocol.transport.abort()
        except OSError as error:
            return str(error)
        finally:
            server.close()
            port.close()
        return "encrypted"

    assert outcome in asyncio.run(run())


def test_a_dial_that_is_cancelled_before_it_has_its_transport_begins_no_handshake(tmp_path):
    """uvloop then ends the transport silently. A protocol that was connected to it would stop the node at its next write."""
    own, tcp = node_tls(write_certificates(tmp_path)), Mock(**{"is_closing.return_value": False})

    async def cancelled(factory, host, port):
        factory().connection_made(tcp)
        raise asyncio.CancelledError

    async def run():
        asyncio.get_running_loop().create_connection = cancelled
        with pytest.raises(asyncio.CancelledError):
            await dial_peer(own, HOST, Closing(), HOST, 1)

    asyncio.run(run())
    tcp.write.assert_not_called()
