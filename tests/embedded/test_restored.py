"""Embedded nodes that start from copies of their data directories."""

import re
import shutil
from contextlib import ExitStack

import pytest

from raftkv import Node
from raftkv.errors import Unavailable
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.waiting import wait_until


def test_a_single_node_starts_from_a_copy(make_node, tmp_path):
    """There is no other voter to wait for."""
    with make_node() as node:
        node.client.set("key", "kept")
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    with make_node("copy") as node:
        assert node.client.get("key") == b"kept"


@pytest.mark.simulated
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


@pytest.mark.simulated
@pytest.mark.parametrize("later_names", [("n2", "n3"), ("n4", "n5")], ids=["the same names", "new names"])
def test_a_copy_from_when_the_ephemeral_voters_were_closed_catches_up(make_node, tmp_path, later_names):
    peers = dict(zip(("n1", "n2", "n3", "n4", "n5"), (f"{HOST}:{port}" for port in Ports.free(5).peer), strict=True))

    def with_disk(directory):
        return make_node(directory, name="n1", client=None, peer=peers["n1"], grows=True)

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


@pytest.fixture
def peers():
    return dict(zip(("n1", "n2"), (f"{HOST}:{port}" for port in Ports.free(2).peer), strict=True))


@pytest.fixture
def member(make_node, tmp_path, peers):
    """Make nodes, after copying n1's directory to `copy` while it is the only member. It once had a standby."""

    def make(name, directory, **settings):
        return make_node(directory, name=name, client=None, peer=peers[name], **settings)

    with make("n1", "data") as node:
        with Node(None, name="standby", client=None, peer=peers["n2"], join=peers["n1"], standby=True):
            node.client.set("key", "old")
        wait_until("the standby to leave", lambda: len(node.status().nodes) == 1)
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    return make


@pytest.mark.simulated
def test_a_copy_polls_a_later_voter_that_it_does_not_know(member, peers):
    """That voter has no majority, and does not campaign while the copy listens, so only a poll reveals it."""
    with member("n1", "data", grows=True) as original:
        later = member("n2", "later", join=peers["n1"], election_timeout_ms=4_000).start()
        wait_until("the second vote", lambda: all(one.membership == "voter" for one in original.status().nodes))
        later.client.set("key", "new")
    assert member("n1", "copy").start().client.get("key") == b"new"


@pytest.mark.long
def test_a_copy_of_a_sole_voter_that_may_have_grown_waits_until_it_is_trusted(member):
    with pytest.raises(Unavailable, match="added since the copy") as raised:
        member("n1", "copy", initial_cluster_state="existing", timeout=1).start()
    [code] = re.findall(r'trust_copy="(.+)"', str(raised.value))
    assert member("n1", "copy", initial_cluster_state="existing", trust_copy=code).start().client.get("key") == b"old"


@pytest.mark.simulated
def test_restored_raises_a_new_alarm_that_an_earlier_code_does_not_end(member):
    """A snapshot from the wait brings back the earlier alarm with its code."""
    codes = [None]
    for _ in range(2):
        with pytest.raises(Unavailable) as raised:
            member("n1", "data", grows=True, restored=True, trust_copy=codes[-1], timeout=1).start()
        codes += re.findall(r'trust_copy="(.+)"', str(raised.value))
    assert len(set(codes)) == 3
