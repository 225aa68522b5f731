"""A node's ports with TLS: who gets in, what the others are told, reloading, and switching a running cluster."""

import http.client
import shutil
import socket
import ssl
import time
from contextlib import ExitStack

import pytest

import raftkv
from raftkv.errors import InvalidSettings, Unavailable
from raftkv.net.loopback import HOST, Ports
from raftkv.testing import Cluster
from raftkv.tls.authority import issue, load_authority, write_new_files
from raftkv_cli.polling import wait_until
from tests.growth import growing
from tests.tls.certificates import settings_for, write_certificates
from tests.tls.nodes import node_on


@pytest.fixture(scope="module")
def certs(tmp_path_factory):
    directory = write_certificates(tmp_path_factory.mktemp("certs"))
    authority = load_authority(directory)
    write_new_files(directory, issue(authority, "expired", [HOST], -1).files("expired"))
    write_new_files(directory, issue(authority, "elsewhere", ["db.example"]).files("elsewhere"))
    write_new_files(directory, issue(authority, "renewed", [HOST], 90).files("renewed"))
    write_certificates(directory / "foreign")
    return directory


@pytest.fixture(scope="module")
def running(certs, tmp_path_factory):
    """A node that requires client certificates, its ports, and the directory with its own copy of the files."""
    own = shutil.copytree(certs, tmp_path_factory.mktemp("own") / "certs")
    ports = Ports.free(1)
    with node_on(ports, tls_auth_clients=True, **settings_for(own)) as node:
        yield node, ports, own


def connect(port, ca, name=None):
    context = ssl.create_default_context(cafile=ca)
    if name is not None:
        context.load_cert_chain(f"{name}.crt", f"{name}.key")
    return context.wrap_socket(socket.create_connection((HOST, port), 20), server_hostname=HOST)


@pytest.mark.long
def test_values_of_any_size_pass_in_order(running):
    """Large values span many records and fill the socket's buffers in both directions."""
    values = [bytes([size % 251]) * size for size in (0, 1, 16_384 - 20, 16_384, 65_537, 3 << 20)]
    with raftkv.connect(running[0].url, timeout=30) as client, client.pipeline() as pipeline:
        for value in values:
            pipeline.set("k", value)
            pipeline.get("k")
        assert pipeline.execute()[1::2] == values


def test_a_client_that_has_finished_sending_still_gets_its_replies(running, certs):
    """As without TLS, a half-closed connection stays open until its requests are answered."""
    with connect(running[1].client[0], certs / "ca.crt", certs / "client") as connection:
        connection.sendall(b"SET half 1\r\nGET half\r\n")
        socket.socket.shutdown(connection, socket.SHUT_WR)
        assert connection.makefile("rb").read() == b"+OK\r\n$1\r\n1\r\n"


@pytest.mark.parametrize("port", ["client", "peer"])
@pytest.mark.parametrize("name", [None, "expired", "foreign/client"])
def test_a_port_that_requires_certificates_refuses_others(running, certs, port, name):
    """No certificate, an expired one and one from another CA all end with an alert instead of a reply."""
    with connect(getattr(running[1], port)[0], certs / "ca.crt", name and certs / name) as connection:
        connection.sendall(b"PING\r\n")
        with pytest.raises(ssl.SSLError, match="ALERT"):
            connection.recv(100)


@pytest.mark.long
def test_a_missing_client_certificate_is_named(running, certs):
    """The refusal arrives only after the handshake, and still reaches the caller."""
    client = raftkv.connect(f"raftkvs://{HOST}:{running[1].client[0]}", tls_ca=certs / "ca.crt", timeout=0.6)
    with client, pytest.raises(Unavailable, match="requires a client certificate"):
        client.get("k")


@pytest.mark.parametrize(("port", "reply"), [("client", b"-ERR "), ("admin", b"HTTP/1.1 400"), ("peer", b"\xa1")])
def test_plain_traffic_is_refused_in_the_ports_own_protocol(running, port, reply):
    """The request is not executed, and the reply says that TLS is required."""
    with socket.create_connection((HOST, getattr(running[1], port)[0]), 20) as connection:
        connection.sendall(b"SET plain 1\r\n")
        answer = connection.makefile("rb").read()
    assert answer.startswith(reply)
    assert b"requires TLS" in answer
    assert running[0].client.get("plain") is None


def test_the_admin_port_needs_no_client_certificate(running, certs):
    """Health probes cannot present one. Silent connections do not lock them out either."""
    context, port = ssl.create_default_context(cafile=certs / "ca.crt"), running[1].admin[0]
    with ExitStack() as stack:
        for _ in range(70):
            stack.enter_context(socket.create_connection((HOST, port), 20))
        connection = http.client.HTTPSConnection(HOST, port, context=context, timeout=20)
        stack.callback(connection.close)
        connection.request("GET", "/livez")
        assert connection.getresponse().read() == b"ok\n"


@pytest.mark.long
def test_a_reload_takes_good_files_and_keeps_the_old_ones_otherwise(running, certs):
    """New connections see a renewed certificate, open ones continue, and no kind of bad file gets in."""
    node, ports, own = running

    def served():
        with connect(ports.admin[0], certs / "ca.crt") as connection:
            return connection.getpeercert()["subject"][0][0][1]

    def install(name):
        for suffix in (".crt", ".key"):
            shutil.copy(f"{certs / name}{suffix}", own / f"node{suffix}")

    with connect(ports.client[0], certs / "ca.crt", certs / "client") as earlier:
        bad = {"expired": "expired", "foreign/node": "issuer", "elsewhere": "not valid for", "client": "serverAuth"}
        for name, reason in bad.items():
            install(name)
            with pytest.raises(InvalidSettings, match=reason):
                node.reload_tls()
            assert served() == "node"
        install("renewed")
        (own / "ca.crt").write_text((certs / "foreign/ca.crt").read_text() + (certs / "ca.crt").read_text())
        node.reload_tls()
        assert served() == "renewed"
        assert node._settings.tls.expires_at == pytest.approx(time.time() + 90 * 86_400, abs=3_600)
        with connect(ports.client[0], certs / "ca.crt", certs / "foreign/client") as later:
            for connection in (earlier, later):
                connection.sendall(b"PING\r\n")
                assert connection.recv(100) == b"+PONG\r\n"


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"tls_ca": None}, "needs tls_ca"),
        ({"tls_auth_clients": True, "tls_optional": True}, "defeats"),
        ({"join": "127.0.0.1:1", "peer": "127.0.0.2:7101"}, "not valid for 127.0.0.2"),
    ],
)
def test_settings_that_cannot_work_are_refused(certs, changes, reason):
    """The node does not start with TLS that is incomplete, ineffective, or that its peers would refuse."""
    with pytest.raises(InvalidSettings, match=reason):
        raftkv.Node(None, **settings_for(certs) | changes)


@pytest.mark.long
def test_a_test_cluster_with_tls_survives_a_partition_and_a_kill():
    """The fault proxies still know which node dialed."""
    with Cluster(tls=True) as cluster:
        assert cluster.url.startswith("raftkvs://")
        assert cluster.client.within(30).incr("n") == 1
        first = cluster.leader
        cluster.partition(first)
        assert cluster.leader is not first
        cluster.heal()
        cluster.kill(cluster.leader)
        assert cluster.client.within(30).incr("n") == 2
        assert cluster._links.errors == []


@pytest.mark.long
def test_a_cluster_switches_to_tls_one_node_at_a_time(certs, tmp_path):
    """Each node serves writes after every restart. A new node then joins by snapshot."""
    ports, files = Ports.free(4), settings_for(certs)
    members = {f"n{number}": f"{HOST}:{ports.peer[number]}" for number in range(3)}
    with ExitStack() as stack:

        def start(number, **settings):
            settings |= growing(tmp_path / str(number)) if "cluster" in settings else {}
            node = node_on(ports, number, tmp_path / str(number), compact_entries=5, **settings)
            stack.callback(node.close)
            return node.start(serving=False)

        nodes, count = [start(number, cluster=members) for number in range(3)], 0
        for optional in (True, False):
            for number in range(3):
                nodes[number].close()
                nodes[number] = start(number, cluster=members, tls_optional=optional, **files)
                for node, port in zip(nodes, ports.client, strict=False):
                    count += 1
                    url = f"raftkv://{HOST}:{port}?discover=no" if optional else node.url
                    with raftkv.connect(url, timeout=30) as client:
                        assert client.incr("n") == count
        joiner = start(3, join=members["n0"], **files)
        joiner.wait(30)
        assert wait_until("the value", lambda: joiner.client.get("n"), 30) == b"%d" % count
