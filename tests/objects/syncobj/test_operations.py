"""What a cluster with files reports while its operator removes and wipes nodes."""

import logging
import queue
import shutil
import socket
from unittest.mock import DEFAULT, Mock

import pytest

from raftkv.objects.syncobj import FAIL_REASON, SyncObjException, engine
from raftkv.objects.syncobj import member as member_module
from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS, addresses
from tests.objects.syncobj.membership import all_vote, leader_of

pytestmark = pytest.mark.long


@pytest.fixture
def start(make, tmp_path):
    places = addresses(2)
    return lambda number: make(
        own=places[number], others=places, journalFile=str(tmp_path / str(number)), dynamicMembershipChange=True
    )


@pytest.fixture
def pair(start):
    pair = [start(0), start(1)]
    assert [one.add(sync=True, timeout=SECONDS) for one in pair] == [1, 2]
    return pair


def outcome_of(change, node):
    reasons = queue.Queue()
    change(node.selfNode, lambda _, reason: reasons.put(reason))
    return reasons.get(timeout=2 * SECONDS)


def test_an_idle_leader_tries_to_replace_no_member(pair, monkeypatch, caplog):
    caplog.set_level(logging.INFO)
    leader_of(pair)
    members = [one._SyncObj__engine.member for one in pair]
    for member in members:
        monkeypatch.setattr(member, "cluster", Mock(wraps=member.cluster))
    wait_until("the leader has looked twice", lambda: any(one.cluster.call_count > 1 for one in members), SECONDS)
    assert "admin_command" not in caplog.text


def test_a_removed_node_is_not_ready_and_its_advice_brings_it_back(pair, start):
    first, second = pair
    assert outcome_of(first.removeNodeFromCluster, second) == FAIL_REASON.SUCCESS
    wait_until("it is not ready", lambda: not second.isReady(), SECONDS)
    with pytest.raises(SyncObjException, match=r"removed.*restart"):
        second.add(sync=True, timeout=SECONDS)
    assert outcome_of(first.addNodeToCluster, second) == FAIL_REASON.SUCCESS
    assert not second.isReady()
    second.destroy_synchronous()
    assert start(1).add(sync=True, timeout=SECONDS) == 3
    wait_until("it votes", lambda: all_vote(first, 2), SECONDS)


def test_a_pair_refuses_to_remove_its_stopped_member_and_names_the_way_out(pair, start, caplog):
    first, second = pair
    second.destroy_synchronous()
    assert outcome_of(first.removeNodeFromCluster, second) == FAIL_REASON.REQUEST_DENIED
    assert any("change_refused" in line and "raftkv recover" in line for line in caplog.messages)
    assert start(1).add(sync=True, timeout=SECONDS) == 3
    assert outcome_of(first.removeNodeFromCluster, second) == FAIL_REASON.SUCCESS


def test_a_wiped_voter_gives_no_quorum(pair, start, tmp_path):
    first, second = pair
    wait_until("there is a quorum", lambda: first.hasQuorum, SECONDS)
    second.destroy_synchronous()
    wait_until("there is no leader", lambda: first._getLeader() is None, SECONDS)
    shutil.rmtree(tmp_path / "1.raftkv")
    wiped = start(1)
    wait_until("it is connected", lambda: first.isNodeConnected(wiped.selfNode), SECONDS)
    assert not first.getStatus()["has_quorum"]


def test_a_reader_ignores_bind_address_and_skips_partners_without_a_name_or_a_leader(make, monkeypatch):
    gone, leaderless, healthy = addresses(3)
    make(own=leaderless, others=[gone])
    make(own=healthy).add(sync=True, timeout=SECONDS)
    unresolved_once = Mock(wraps=member_module._free_address_towards, side_effect=[socket.gaierror(), DEFAULT])
    monkeypatch.setattr(member_module, "_free_address_towards", unresolved_once)
    reader = make(own=None, others=[gone, leaderless, healthy], bindAddress=healthy)
    assert reader.add(sync=True, timeout=SECONDS) == 2


def test_a_reader_that_has_not_joined_advises_no_recovery(make, pair):
    first, second = pair
    second.destroy_synchronous()
    wait_until("there is no leader", lambda: first._getLeader() is None, SECONDS)
    reader = make(own=None, others=[first.selfNode])
    wait_until("it is connected", lambda: reader.isNodeConnected(first.selfNode), SECONDS)
    assert reader._SyncObj__engine.member.cluster(now=True).waiting.startswith("waiting to join")


def test_a_reader_waits_and_warns_while_no_voters_name_resolves(make, monkeypatch, caplog):
    voter = make()
    resolve = Mock(wraps=member_module._free_address_towards, side_effect=socket.gaierror("unknown name"))
    monkeypatch.setattr(member_module, "_free_address_towards", resolve)
    abandoned, reader = (make(own=None, others=[voter.selfNode]) for _ in range(2))
    wait_until("it warns", lambda: f'address={voter.selfNode} reason="unknown name"' in caplog.text, SECONDS)
    assert not reader.isReady()
    abandoned.destroy_synchronous()
    resolve.side_effect = None
    assert reader.add(sync=True, timeout=SECONDS) == 1
    [listed] = wait_until("the voter lists it", lambda: voter.readonlyNodes, SECONDS)
    assert listed.port > 1


@pytest.mark.parametrize("own", [None, ""], ids=["reader", "voter"])
def test_a_wrong_password_is_reported_with_the_address_that_has_it(make, caplog, own):
    running, down = addresses(2)
    make(own=running, password="one").waitReady()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(engine, "_START_SECONDS", 0)
        make(own=own, others=[running, down], password="another", dynamicMembershipChange=True)
    line = wait_until("it warns", lambda: next((one for one in caplog.messages if "not_found" in one), None), SECONDS)
    assert f"address={running} " in line
    assert "password" in line
