"""A node that joins: when it opens its client port, and what it says if it cannot join."""

import socket

import pytest

from raftkv import Unavailable
from raftkv.errors import CannotListen
from raftkv.net.addresses import Address
from raftkv.net.loopback import HOST, Ports
from raftkv.net.resolver import RESOLVER
from raftkv.node.membership.join import JoinProtocol
from raftkv.server.config.settings import Contacts, NodeSettings
from raftkv.server.startup import newcomer
from tests.embedded.sites import eventually, site_at


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


@pytest.fixture
def ports():
    free = Ports.free(2)
    return {"client": f"{HOST}:{free.client[0]}", "sentinel": f"{HOST}:{free.client[1]}"}


def listening(ports):
    def accepts(address):
        with socket.socket() as probe:
            return probe.connect_ex((HOST, Address.of(address).port)) == 0

    return [accepts(address) for address in ports.values()]


@pytest.mark.long
def test_the_ports_open_with_the_data_and_at_once_after_a_restart(site, ports, monkeypatch):
    first = site.node(grows=True).start()
    node = site.node("n2", join=site.peers["n1"], **ports)
    with monkeypatch.context() as patch:
        patch.setattr(JoinProtocol, "tick", lambda self, now_ms: None)  # so it is not admitted
        node.start(serving=False)
        assert listening(ports) == [False, False]
        assert node.status().report.name == "n2"
        node.close()
        node.start(serving=False)
        assert listening(ports) == [False, False]
    node.wait(30)
    assert listening(ports) == [True, True]
    node.close()
    first.close()
    node.start(serving=False)
    assert listening(ports) == [True, True]


@pytest.mark.long
def test_the_ports_open_to_explain_an_outage(site, ports, monkeypatch):
    monkeypatch.setattr(newcomer, "OUTAGE_SECONDS", 0.1)
    first, second = site.node(grows=True).start(), site.node("n2", join=site.peers["n1"]).start()
    eventually(lambda: first.status().voters == ["n1", "n2"])
    second.close()
    eventually(lambda: first.leader is None)
    site.node("n3", join=site.peers["n1"], **ports).start(serving=False)
    eventually(lambda: all(listening(ports)))


@pytest.mark.long
def test_a_port_that_is_taken_is_reported_at_the_start(site, ports, monkeypatch):
    site.node(grows=True).start()
    monkeypatch.setattr(JoinProtocol, "tick", lambda self, now_ms: None)
    node = site.node("n2", join=site.peers["n1"], **ports).start(serving=False)
    node.close()
    with socket.create_server((HOST, Address.of(ports["client"]).port)), pytest.raises(CannotListen):
        node.start(serving=False)


@pytest.mark.long
def test_a_start_that_times_out_names_the_loopback_address(site, monkeypatch):
    first = site.node(grows=True).start()
    monkeypatch.setattr(newcomer, "_loopback_flags", lambda address: {False})
    node = site.node("n2", join=site.peers["n1"])
    monkeypatch.setattr(JoinProtocol, "tick", lambda self, now_ms: None)
    node.start(serving=False)
    first.close()
    with pytest.raises(Unavailable, match="advertises the loopback address"):
        node.wait(0.3)


@pytest.mark.parametrize(
    ("peer", "contact", "is_unreachable"),
    [
        ("127.0.1.1", "10.0.0.1", True),
        ("debian", "service", True),
        ("10.0.0.2", "service", False),
        ("127.0.0.1", "127.0.0.2", False),
        ("127.0.0.1", "debian", False),
        ("127.0.0.1", "unknown", False),
    ],
)
def test_loopback_is_blamed_only_beside_a_contact_on_the_network(monkeypatch, peer, contact, is_unreachable):
    known = {"debian": ["127.0.1.1"], "service": ["10.0.0.1", "fd00::1"]}
    monkeypatch.setattr(RESOLVER, "last_known", lambda host: known.get(host, []))
    join, client = Contacts([Address(contact, 7101)]), Address(HOST, 7001)
    settings = NodeSettings(name="n2", data_dir=None, client=client, peer=Address(peer, 7102), join=join, insecure=True)
    assert bool(newcomer.loopback_advice(settings, join)) == is_unreachable
