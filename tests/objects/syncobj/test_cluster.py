"""Membership and leadership of a cluster of `SyncObj` instances."""

import shutil
import socket
from pathlib import Path
from threading import current_thread, main_thread
from typing import Any

import pytest
from msgspec.structs import replace

from raftkv.objects.syncobj import FAIL_REASON, ReplDict, SyncObjException
from raftkv.server.topology import Topology
from raftkv_cli.devcluster.processes import HOST
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS, MakeObject, addresses
from tests.objects.syncobj.membership import all_vote, leader_of


def outcome(call: Any, *arguments: object) -> object:
    """What the callback of `call` is told as the reason."""
    told: list[object] = []
    call(*arguments, callback=lambda result, reason: told.append(reason))
    wait_until("the callback is called", lambda: told, SECONDS)
    return told[0]


@pytest.mark.long
def test_the_status_has_the_names_that_programs_read(three: list[Any]) -> None:
    """Of the leader and of another; the keys are PySyncObj's."""
    leader = leader_of(three)
    assert three[0].add(sync=True) == 1
    others = [one for one in three if one is not leader]
    status = leader.getStatus()
    assert (status["self"], status["state"], status["leader"]) == (leader.selfNode, 2, leader.selfNode)
    assert status["has_quorum"]
    assert {status[f"partner_node_status_server_{one.selfNode}"] for one in others} == {2}
    assert {status["partner_nodes_count"], status["match_idx_count"], status["next_node_idx_count"]} == {2}
    assert status["commit_idx"] >= status["last_applied"] > 0
    assert others[0].getStatus()["state"] == 0
    assert leader.otherNodes == {one.selfNode for one in others}
    assert all(leader.isNodeConnected(node) for node in leader.otherNodes)


@pytest.mark.long
def test_the_leadership_is_handed_over(make: MakeObject) -> None:
    """Only the leader can transfer, to the named node. Callbacks run in the caller's own ticks."""
    places, changes = addresses(2), []
    # With the tests' usual timeouts, a pause of 0.2 s would also move the leadership.
    conf = {"raftMinTimeout": 2.0, "raftMaxTimeout": 3.0, "onStateChanged": lambda *roles: changes.append(roles)}
    objects = [make(own=place, others=places, **conf) for place in places]
    leader = leader_of(objects)
    [other] = [one for one in objects if one is not leader]
    wait_until("a tick has seen it lead", lambda: any(new == 2 for _, new in changes), SECONDS)
    assert outcome(other.transferLeadership) == FAIL_REASON.NOT_LEADER
    assert outcome(leader.transferLeadership, other.selfNode) == FAIL_REASON.SUCCESS
    wait_until("the other leads", other._isLeader, SECONDS)
    wait_until("it is told", lambda: (2, 0) in changes, SECONDS)


@pytest.mark.long
def test_all_may_be_restarted_without_files(make: MakeObject) -> None:
    """A rolling restart of nodes without files loses nothing, because a node counts again once it is ready."""
    places = addresses(3)
    objects = [make(own=place, others=places) for place in places]
    assert objects[0].add(sync=True) == 1
    for number, place in enumerate(places):
        objects[number].destroy_synchronous()
        objects[number] = make(own=place, others=places)
        wait_until("it is ready", objects[number].isReady, SECONDS)
    assert objects[0].add(sync=True, timeout=SECONDS) == 2


@pytest.mark.long
def test_a_node_that_lost_its_directory_rejoins(make: MakeObject, tmp_path: Path) -> None:
    """PySyncObj programs have no operator to approve that."""
    places = addresses(3)
    objects = [make(own=place, others=places, journalFile=str(tmp_path / place)) for place in places]
    assert objects[0].add(sync=True) == 1
    objects[0].destroy_synchronous()
    shutil.rmtree(tmp_path / f"{places[0]}.raftkv")
    before = leader_of(objects[1:])._SyncObj__engine.member.cluster(now=True).configuration
    make(own=places[0], others=places, journalFile=str(tmp_path / places[0]))

    def counts_again() -> bool:
        leader = leader_of(objects[1:])
        return leader._SyncObj__engine.member.cluster(now=True).configuration > before and all_vote(leader, 3)

    wait_until("the new one votes", counts_again, SECONDS)


@pytest.mark.long
@pytest.mark.parametrize("wiped", [0, 2], ids=["initial", "added"])
def test_a_wiped_node_of_a_grown_cluster_may_start_first(make: MakeObject, tmp_path: Path, wiped: int) -> None:
    """Its list of nodes is not the one with which the cluster was created."""
    places = addresses(3)

    def start(place, others=places):
        return make(own=place, others=others, journalFile=str(tmp_path / place), dynamicMembershipChange=True)

    objects = [start(place, places[:2]) for place in places[:2]]
    assert objects[0].add(sync=True) == 1
    objects.append(start(places[2]))
    wait_until("all vote", lambda: all(all_vote(one, 3) for one in objects), SECONDS)
    for one in objects:
        one.destroy_synchronous()
    shutil.rmtree(tmp_path / f"{places[wiped]}.raftkv")
    first = start(places[wiped])
    first.waitBinded()
    for place in set(places) - {places[wiped]}:
        start(place)
    assert first.add(sync=True, timeout=SECONDS) == 2


@pytest.mark.long
def test_a_new_cluster_may_reuse_an_address_that_another_still_dials(
    make: MakeObject, monkeypatch: pytest.MonkeyPatch
) -> None:
    places = addresses(4)
    old = [make(own=place, others=places[:3], dynamicMembershipChange=True) for place in places[:3]]
    assert old[0].add(sync=True, timeout=SECONDS) == 1
    old[2].destroy_synchronous()
    callers, answer = [], Topology.dialed_by_other_cluster

    def record(topology, hello):
        callers.append(hello.node)
        return answer(topology, hello)

    monkeypatch.setattr(Topology, "dialed_by_other_cluster", record)
    first = make(own=places[2], others=places[2:], dynamicMembershipChange=True)
    wait_until("the old cluster dials", lambda: callers, SECONDS)
    make(own=places[3], others=places[2:], dynamicMembershipChange=True)
    assert first.add(sync=True, timeout=SECONDS) == 1


@pytest.mark.long
def test_nodes_come_and_go(make: MakeObject, tmp_path: Path) -> None:
    """A node that names the others joins them if they run already, one that only follows has no vote, and one that is removed is gone."""
    places = addresses(3)
    dynamic = {"dynamicMembershipChange": True}
    names = [ReplDict() for _ in range(4)]
    first = make(own=places[0], consumers=[names[0]], **dynamic)
    names[0].set("colour", "blue", sync=True)
    second = make(own=places[1], others=places[:1], consumers=[names[1]], **dynamic)
    assert outcome(first.addNodeToCluster, places[1]) == FAIL_REASON.SUCCESS
    names[1].set("size", 3, sync=True)
    assert first.otherNodes == {second.selfNode}
    wait_until("both vote", lambda: all_vote(first, 2), SECONDS)

    reader = make(own=None, others=places[:2], consumers=[names[2]], journalFile=str(tmp_path / "reader"))
    names[2].set("weight", 4, sync=True)
    assert names[2].rawData() == {"colour": "blue", "size": 3, "weight": 4}
    assert reader.selfNode is None
    assert not any(tmp_path.iterdir()), "a follower-only host stores nothing"
    wait_until("it only follows", lambda: len(first.readonlyNodes) == 1, SECONDS)
    assert first.getStatus()["partner_nodes_count"] == 1
    reader.destroy()
    wait_until("nobody follows any more", lambda: not first.readonlyNodes, SECONDS)

    assert outcome(second.removeNodeFromCluster, places[1]) == FAIL_REASON.REQUEST_DENIED
    assert outcome(first.removeNodeFromCluster, places[1]) == FAIL_REASON.SUCCESS
    assert not first.otherNodes
    with pytest.raises(SyncObjException):
        names[1].set("size", 5, sync=True)
    names[0].set("size", 4, sync=True)
    with pytest.raises(SyncObjException, match="dynamicMembershipChange"):
        reader.addNodeToCluster(places[2])


def test_a_change_that_is_under_way_is_waited_for(make: MakeObject, monkeypatch: pytest.MonkeyPatch) -> None:
    """A node that was added by itself a moment ago may not vote yet. It was added: to ask for it again would be refused."""
    node = make()
    assert node.add(sync=True) == 1
    member = node._SyncObj__engine.member
    look, looks = member.cluster, []

    def under_way() -> Any:
        looks.append(look(now=True))
        return replace(looks[-1], changing=len(looks) < 3)

    with monkeypatch.context() as patch:
        patch.setattr(
            member, "cluster", lambda **options: under_way() if current_thread() is main_thread() else look(**options)
        )
        member.change("add", str(node.selfNode))
    assert len(looks) == 3


def has_ipv6() -> bool:
    """Whether this machine can talk to itself so."""
    try:
        with socket.create_server(("::1", 0), family=socket.AF_INET6):
            return True
    except OSError:
        return False


@pytest.mark.long
@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
def test_nodes_have_the_addresses_that_they_were_given(make: MakeObject) -> None:
    """This includes IPv6 addresses, written without brackets. A ready node knows the leader."""
    places = [place.replace(HOST, "::1") for place in addresses(2)]
    objects = [make(own=place, others=places) for place in places]
    for one in objects:
        wait_until("it is ready", one.isReady, SECONDS)
        assert one._getLeader().address in places
    assert {str(one.selfNode) for one in objects} == set(places)
    [other] = objects[0].otherNodes
    assert (other, other.host) == (objects[1].selfNode, "::1")
    assert objects[0].getStatus()[f"partner_node_status_server_{places[1]}"] == 2
