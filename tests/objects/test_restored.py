"""Embedded nodes that start from copies of their data directories."""

import re
import shutil
from contextlib import ExitStack

import pytest

from raftkv import Node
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


@pytest.mark.long
@pytest.mark.parametrize("later_names", [("n2", "n3"), ("n4", "n5")], ids=["the same names", "new names"])
def test_a_copy_from_when_the_ephemeral_voters_were_closed_catches_up(make_node, tmp_path, later_names):
    peers = dict(zip(("n1", "n2", "n3", "n4", "n5"), (f"{HOST}:{port}" for port in Ports.free(5).peer), strict=True))

    def with_disk(directory):
        return make_node(directory, name="n1", client=None, peer=peers["n1"])

    def ephemeral(name):
        return Node(None, name=name, client=None, peer=peers[name], join=peers["n1"])

    with with_disk("data"), ephemeral("n2"), ephemeral("n3"):
        pass
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    with ExitStack() as running:
        with with_disk("data") as original:
            programs = [running.enter_context(ephemeral(name)) for name in later_names]
            original.client.set("key", "new")
        with with_disk("copy") as copy:
            assert [node.client.get("key") for node in (copy, *programs)] == [b"new"] * 3
