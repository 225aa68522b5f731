"""A node that was told of no cluster joins none, and runs although its default ports are taken."""

import socket

import pytest

import raftkv
from raftkv.embedded.node import _DefaultAddress
from raftkv.errors import InvalidSettings
from tests.objects.sites import site_at


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def bare(site, **settings):
    """A node whose default peer and client addresses are those of n1 and n3. Its password keeps the client port."""
    defaults = {"peer": _DefaultAddress(site.peers["n1"]), "client": _DefaultAddress(site.peers["n3"])}
    return raftkv.Node(site.root / "bare", password="a password", **defaults | settings)


def occupy(address):
    host, port = address.split(":")
    return socket.create_server((host, int(port)))


@pytest.mark.long
@pytest.mark.parametrize(("taken", "shared"), [("n1", False), ("n3", True)])
def test_a_node_moves_while_a_default_port_is_in_use(site, taken, shared):
    """Its URL and the description for other processes follow it, and it returns with its data."""
    with occupy(site.peers[taken]), bare(site, shared=shared) as node:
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
