"""A node that was told of no cluster joins none, opens no peer port, and runs although its client port is taken."""

import shutil
import socket

import pytest
from structlog.testing import capture_logs

import raftkv
from raftkv.embedded.node import _DefaultAddress
from raftkv.errors import InvalidSettings
from tests.embedded.sites import site_at


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def bare(site, **settings):
    """A node whose default peer and client addresses are those of n1 and n3. Its password keeps the client port."""
    defaults = {"peer": _DefaultAddress(site.peers["n1"]), "client": _DefaultAddress(site.peers["n3"])}
    return raftkv.Node(site.root / "bare", **{"password": "a password"} | defaults | settings)


def occupy(address):
    host, port = address.split(":")
    return socket.create_server((host, int(port)))


def test_a_single_node_cluster_neither_holds_nor_needs_the_peer_port(site):
    with capture_logs() as logs:
        with occupy(site.peers["n1"]), bare(site) as node:
            assert site.peers["n3"] in node.url
        with node, occupy(site.peers["n1"]):
            assert [one.name for one in node.status().report.listeners] == ["client"]
    assert "default_ports_taken" not in [event["event"] for event in logs]


@pytest.mark.long
@pytest.mark.parametrize("restores", [False, True])
def test_an_existing_single_node_cluster_needs_no_peer_port(site, restores):
    (backups := site.root / "backups").mkdir()
    settings = {"backup_to": backups, "restore_if_empty": True} if restores else {}
    with bare(site, **settings) as node:
        node.client.set("key", "value")
    if restores:
        shutil.rmtree(site.root / "bare")
    with occupy(site.peers["n1"]), bare(site, initial_cluster_state="existing", **settings) as node:
        assert node.client.get("key") == b"value"


def test_an_empty_node_that_waits_for_its_cluster_keeps_the_peer_port(site):
    with occupy(site.peers["n1"]), pytest.raises(InvalidSettings, match="in use"):
        bare(site, initial_cluster_state="existing").start()


@pytest.mark.long
def test_a_node_that_has_other_members_opens_the_default_peer_port(site):
    with bare(site, peer=site.peers["n1"], password=None, client=None) as node:
        member = raftkv.Node(None, name="n2", peer=site.peers["n2"], join=site.peers["n1"], standby=True).start()
        member._run.crash()
    member.close()
    with bare(site, password=None, client=None) as node:
        assert [one.name for one in node.status().report.listeners] == ["peer"]


@pytest.mark.long
@pytest.mark.parametrize("shared", [False, True])
def test_a_node_moves_while_the_default_client_port_is_in_use(site, shared):
    """Its URL and the description for other processes follow it, and it returns with its data."""
    with occupy(site.peers["n3"]), bare(site, shared=shared) as node:
        with raftkv.connect(node.url, password="a password") as client:
            client.set("key", "value")
        assert shared or node.portable() != bare(site).portable() == bare(site).portable()
    with node:
        assert (site.peers["n3"] in node.url, node.client.get("key")) == (True, b"value")


@pytest.mark.long
def test_a_node_does_not_join_a_cluster_that_dials_its_default_port(site):
    """That cluster's n1 is down. Nor does it stop the node at a later start."""
    site.node("n2", secret=None, grows=True).start()
    site.node(secret=None, join=site.peers["n2"], standby=True).start().close()
    for count in (1, 2):
        with bare(site) as node:
            assert (node.client.incr("starts"), len(node.status().nodes)) == (count, 1)


def test_an_address_that_the_program_has_given_is_kept(site):
    with occupy(site.peers["n1"]), pytest.raises(InvalidSettings, match="in use"):
        bare(site, peer=site.peers["n1"]).start()
