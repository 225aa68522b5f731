"""Without a password, a node serves only its own machine."""

import json
from types import SimpleNamespace
from urllib.request import urlopen

import pytest

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import ReplyError
from raftkv.net.loopback import HOST, Ports
from raftkv.server.clients import client_listener
from raftkv.server.config.settings import Address
from raftkv.server.network.sockets import is_from_another_machine
from tests.objects.conftest import node_at

pytestmark = pytest.mark.usefixtures("own_logging")


@pytest.mark.parametrize(
    ("ours", "theirs", "is_remote"),
    [
        (("10.0.0.1", 1), ("10.0.0.2", 2), True),
        (("fd00::1", 1, 0, 0), ("fd00::2", 2, 0, 0), True),
        (("10.0.0.1", 1), None, True),
        (("10.0.0.1", 1), ("10.0.0.1", 2), False),
        (("10.0.0.1", 1), ("127.0.0.1", 2), False),
        (("127.0.0.1", 1), ("10.0.0.1", 2), False),
        ("/data/socket", "", False),
    ],
)
def test_the_addresses_show_where_a_connection_comes_from(ours, theirs, is_remote):
    transport = SimpleNamespace(get_extra_info={"sockname": ours, "peername": theirs}.get)
    assert is_from_another_machine(transport) == is_remote


@pytest.fixture
def remote(monkeypatch):
    """Every TCP client counts as one from another machine."""
    monkeypatch.setattr(
        client_listener, "is_from_another_machine", lambda transport: bool(transport.get_extra_info("peername"))
    )


def connect(address):
    return DirectConnection(str(address), timeout_s=30)


def assert_denied(address):
    with connect(address) as client, pytest.raises(ReplyError) as refusal:
        client.call("SET", "key", "x" * 1_000_000)  # the reply must survive unread input
    assert refusal.value.code == "DENIED"
    assert "the default user" in str(refusal.value)  # other users may have passwords


@pytest.mark.usefixtures("remote")
def test_other_machines_are_served_only_while_there_is_a_password():
    sentinel = f"{HOST}:{Ports.free(1).admin[0]}"
    with node_at(None, secret=bytes(16), sentinel=sentinel) as node:
        address = node._settings.client
        assert_denied(address)
        assert_denied(sentinel)
        assert node.client.get("key") is None
        node.client.execute("ACL", "SETUSER", "default", ">password")
        with connect(address) as client:
            client.call("AUTH", "password")
            client.call("SET", "key", "value")
            node.client.execute("ACL", "SETUSER", "default", "nopass")
            with pytest.raises(Unreachable):
                client.call("GET", "key")
        assert_denied(address)


@pytest.mark.usefixtures("remote")
def test_a_trusted_network_needs_no_password():
    with node_at(None, insecure=True) as node, connect(node._settings.client) as client:
        assert client.call("PING") == b"PONG"


@pytest.mark.long
@pytest.mark.parametrize("insecure", [False, True])
def test_a_reachable_admin_port_shows_names_only_on_a_trusted_network(monkeypatch, insecure):
    admin = Address(HOST, Ports.free(1).admin[0])
    monkeypatch.setattr(Address, "is_loopback", property(lambda address: address != admin))
    with (
        node_at(None, admin=str(admin), secret=bytes(16), insecure=insecure),
        urlopen(f"http://{admin}/overview") as page,
    ):
        assert json.load(page)["names_need_login"] != insecure
