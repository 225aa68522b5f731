"""Ephemeral nodes: when a cluster of them keeps its data and when it loses it."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import raftkv
from raftkv import Node, ReplicatedCounter, ReplicatedDict
from raftkv.admin.cluster import Admin
from raftkv_cli.devcluster.processes import HOST, Ports

Nodes = list[Node]


@pytest.fixture
def nodes(own_logging: None) -> Iterator[Nodes]:
    """Three that run, each with all three as its initial members."""
    ports = Ports.free(3)
    members = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(ports.peer, 1)}
    made = [
        Node(None, name=name, client=f"{HOST}:{client}", peer=peer, cluster=members, election_timeout_ms=500)
        for (name, peer), client in zip(members.items(), ports.client, strict=True)
    ]
    try:
        start(made)
        yield made
    finally:
        for node in made:
            node.close()


def start(nodes: Nodes) -> None:
    """Start `nodes` at the same time: a new cluster needs all of them."""
    with ThreadPoolExecutor(len(nodes)) as pool:
        assert [*pool.map(Node.start, nodes)] == nodes


@pytest.mark.simulated
def test_a_rolling_restart_works(nodes: Nodes) -> None:
    """Each comes back with nothing, is given all by the others, and votes again when it has started: so the next one may go, twice round,
    and nothing that was acknowledged is lost. No operator has anything to do."""
    expected = {}
    for turn, node in enumerate(nodes * 2):
        node.close()
        written = ReplicatedDict(nodes[turn % 3 - 1], "state").within(30)
        written[str(turn)] = expected[str(turn)] = turn
        node.start()
        assert ReplicatedDict(node, "state") == expected
        status = Admin(node.url.removeprefix("raftkv://").partition("?")[0]).status()
        assert [one.membership for one in status.nodes] == ["voter"] * 3


@pytest.mark.simulated
def test_a_lost_majority_takes_the_state_with_it(nodes: Nodes) -> None:
    """Two nodes that come back empty do not pass themselves off as the majority that they were, and begin no cluster of their own while the
    third is there. Its program still reads what it has. When all have ended, they form a new cluster, which takes that back."""
    survivor = ReplicatedDict(nodes[2], "state")
    ReplicatedDict(nodes[0], "state")["colour"] = "blue"
    assert survivor.get("colour", consistent=True) == "blue"
    for node in nodes[:2]:
        node.close()
    for node in nodes[:2]:
        node._timeout_s = 2.0
    with ThreadPoolExecutor(2) as pool:
        for starting in [pool.submit(node.start) for node in nodes[:2]]:
            with pytest.raises(raftkv.Unavailable, match="majority"):
                starting.result()
    kept = survivor.copy()
    assert kept == {"colour": "blue"}
    nodes[2].close()
    for node in nodes:
        node._timeout_s = 60.0
    start(nodes)
    assert len(survivor) == 0
    survivor.load(kept)
    assert ReplicatedDict(nodes[0], "state").copy(consistent=True) == kept


@pytest.mark.simulated
@pytest.mark.exhaustive
def test_the_first_nodes_of_a_cluster_that_has_grown_find_it_again(own_logging: None) -> None:
    """Two began it, three have joined, and the two come back with nothing at the same time: by their settings they could elect one of
    themselves. They find the others first, and begin no other cluster."""
    ports = Ports.free(5)
    peers = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(ports.peer, 1)}
    first = {name: peers[name] for name in ("n1", "n2")}
    begun = [Node(None, name=name, client=None, peer=peer, cluster=first) for name, peer in first.items()]
    joined = [Node(None, name=name, client=None, peer=peers[name], join=peers["n1"]) for name in ("n3", "n4", "n5")]
    try:
        start(begun)
        for node in joined:
            node.start()
        ReplicatedDict(joined[0], "state")["colour"] = "blue"
        for _ in range(2):
            for node in begun:
                node.close()
            start(begun)
            assert [ReplicatedDict(node, "state").copy(consistent=True) for node in begun] == [{"colour": "blue"}] * 2
    finally:
        for node in (*begun, *joined):
            node.close()


@pytest.mark.simulated
def test_a_node_removed_while_down_reports_it(nodes: Nodes) -> None:
    gone, others = nodes[2], nodes[:2]
    gone.close()
    address = others[0].url.removeprefix("raftkv://").partition("?")[0]
    admin = Admin(address)
    before = admin.leader_status()
    admin.at_members(before).change_members(before, [("remove", "n3")])
    with pytest.raises(raftkv.Unavailable, match=r"removed from its cluster.*autopilot") as raised:
        gone.start()
    member = re.search("`raftkv member add (.*?)`", str(raised.value))[1]
    before = admin.leader_status()
    admin.at_members(before).change_members(before, [("add", member)])
    assert gone.start().client.set("key", "value")


def test_a_node_of_its_own_begins_with_nothing(own_logging: None) -> None:
    """A cluster of one that is ephemeral is a new one each time."""
    ports = Ports.free(1)
    node = Node(None, client=f"{HOST}:{ports.client[0]}", peer=f"{HOST}:{ports.peer[0]}", election_timeout_ms=200)
    for _ in range(2):
        with node:
            assert ReplicatedCounter(node, "starts").add() == 1


@pytest.mark.long
def test_nodes_that_joined_leave_no_vote_behind(own_logging: None) -> None:
    first, *others = (f"{HOST}:{port}" for port in Ports.free(3).peer)
    with Node(None, name="n1", client=None, peer=first) as first_node:
        for name, peer in zip(("voter", "standby"), others, strict=True):
            with Node(None, name=name, client=None, peer=peer, join=first, standby=name == "standby") as node:
                ReplicatedCounter(node, "visits").add()
        assert ReplicatedCounter(first_node, "visits").add() == 3
        assert {one.name: one.membership for one in first_node.status().nodes} == {"n1": "voter", "voter": "learner"}
