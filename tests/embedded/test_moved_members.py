"""Embedded nodes whose addresses in `cluster` are edited."""

import re

import pytest

from raftkv.errors import Unavailable
from raftkv.net.loopback import HOST, Ports
from tests.waiting import DEADLINE_SECONDS, wait_until

NAMES = ("n1", "n2", "n3")


def advised_join(node):
    with pytest.raises(Unavailable) as raised:
        node.wait(0.1)
    return "".join(re.findall(r'cluster has other addresses.*join="(.+)"', str(raised.value)))


@pytest.mark.simulated
def test_the_error_after_editing_all_addresses_names_a_cure_that_works(make_node):
    addresses = [f"{HOST}:{port}" for port in Ports.free(6).peer]
    old, new = dict(zip(NAMES, addresses[:3], strict=True)), dict(zip(NAMES, addresses[3:], strict=True))

    def start(name, cluster, join=None):
        node = make_node(name, name=name, client=None, peer=cluster[name], cluster=cluster, join=join)
        return node.start(serving=False)

    def count_and_close(nodes):
        for node in nodes:
            node.wait(DEADLINE_SECONDS)
        wait_until("stored addresses", lambda: all(has_current_addresses(node, nodes) for node in nodes))
        count = nodes[0].client.within(DEADLINE_SECONDS).incr("runs")
        for node in nodes:
            node.close()
        return count

    def advice_for(name, cluster):
        node = start(name, cluster)
        wait_until("missing peers", node._run._server.obstacle)
        join = advised_join(node)
        node.close()
        return join

    assert count_and_close([start(name, old) for name in NAMES]) == 1
    assert advice_for("n1", old) == ""
    joins = {name: advice_for(name, new) for name in NAMES}
    assert joins == {"n1": new["n2"], "n2": new["n1"], "n3": new["n1"]}
    assert count_and_close([start(name, new, joins[name]) for name in NAMES]) == 2
    assert count_and_close([start(name, new) for name in NAMES]) == 3


def has_current_addresses(node, nodes):
    stored = node._run._server._node.replica.raft.view.configuration.members
    return {member.peer_address for member in stored} == {str(one._settings.peer) for one in nodes}
