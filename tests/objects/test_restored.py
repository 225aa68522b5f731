"""Embedded nodes that start from copies of their data directories."""

import re
import shutil

import pytest

from raftkv.errors import Unavailable
from raftkv_cli.devcluster.processes import HOST, Ports


def test_a_single_node_starts_from_a_copy(make_node, tmp_path):
    """There is no other voter to wait for."""
    with make_node() as node:
        node.client.set("key", "kept")
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    with make_node("copy") as node:
        assert node.client.get("key") == b"kept"


@pytest.mark.long
def test_a_restored_node_waits_for_a_lost_voter_until_the_alarm_is_overridden(make_node):
    """The error names the missing voter and the code."""
    cluster = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(Ports.free(3).peer, 1)}

    def member(name, **settings):
        return make_node(name, name=name, client=None, peer=cluster[name], cluster=cluster, **settings)

    n1, n2, n3 = (member(name).start(serving=False) for name in cluster)
    n1.wait(30)
    n1.client.set("key", "kept")
    n2.wait(30)
    n3.close()
    n2.close()
    with pytest.raises(Unavailable, match=r"old copy.*n3") as raised:
        member("n2", restored=True, timeout=1).start()
    [code] = re.findall(r'trust_copy="(.+)"', str(raised.value))
    assert member("n2", trust_copy=code).start().client.get("key") == b"kept"
