"""Behaviour that goes beyond or differs from the paper and the thesis, with one test per claim.

This covers incarnations, degraded nodes (uncertain log tail, quarantine, stalled disk), the order of effects, and a
minimal regression test for each bug that `test_properties` found.
"""

import random
from copy import deepcopy

import pytest

from raftkv.errors import Busy
from raftkv.raft.changes import Change, begin, end
from raftkv.raft.eligibility import LAST_RESORT_TIMEOUTS
from raftkv.raft.membership import encode_configuration
from raftkv.raft.messages import Append, AppendRejected, AppendResponse, Heartbeat, PreVoteResponse, Vote
from raftkv.raft.node import Raft
from raftkv.raft.ready import Role
from raftkv.raft.types import Entry, EntryId, EntryKind, HardState, Member, SnapshotMeta, Stored
from tests.raft.network import TEST_CONFIG, MachineState, Network, alone, formed, hear, take_sent

ELECTION = TEST_CONFIG.election_ticks


# -- elections


def test_a_pre_vote_of_a_node_in_an_older_term_counts() -> None:
    """Otherwise a voter that missed elections and cannot campaign, such as a quarantined one, could never help to
    elect a leader (rule electable-node)."""
    node = alone(1, term=5)
    node.network.campaign("n1")
    hear(node, PreVoteResponse("n2", "n1", 2, 102, 6, True, 1))
    assert (node.raft.role, node.raft.term) == (Role.CANDIDATE, 6)


def test_a_refused_pre_vote_of_an_older_term_is_no_vote() -> None:
    """A refusal that comes in an older term counts as a refusal, and changes no term."""
    node = alone(1, term=5)
    node.network.campaign("n1")
    hear(node, PreVoteResponse("n2", "n1", 2, 102, 6, False, 1))
    assert (node.raft.role, node.raft.term) == (Role.PRE_CANDIDATE, 5)


def test_a_lost_state_may_lie_before_the_log() -> None:
    """A node starts when its state store is empty and its log begins later; it is quarantined and asks for a
    snapshot."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"a", b"b")
    network.stabilize()
    n3 = network["n3"]
    n3.compact(2)
    n3.crash()
    n3.flushed = MachineState()
    n3.start()
    assert n3.raft.quarantined == "the state store is lost"
    network.tick("n1", times=TEST_CONFIG.heartbeat_ticks)
    network.stabilize()
    assert n3.raft.quarantined is None
    assert n3.machine == network["n1"].machine


# -- nodes that doubt themselves


@pytest.mark.parametrize("role", [Role.PRE_CANDIDATE, Role.CANDIDATE])
def test_a_campaigning_node_that_is_quarantined_gives_up(role: Role) -> None:
    """A quarantined leader could not send snapshots to other nodes."""
    network = Network(formed("n1", "n2", "n3"))
    n1 = network["n1"]
    network.campaign("n1")
    while n1.raft.role is not role:
        network.deliver(network.flights[0])
    n1.raft.request_snapshot("state differs")
    n1.settle()
    network.stabilize()
    assert n1.raft.role is Role.FOLLOWER
    assert n1.raft.quarantined == "state differs"


def test_an_uncertain_node_may_lose_still_more() -> None:
    """If its log ends before what it acknowledged, the leader probes it again."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"a", b"b", b"c")
    network.stabilize()
    n1, n3 = network["n1"].raft, network["n3"]
    n1.step(AppendResponse("n3", "n1", n1.term, 103, 4, False))
    network["n1"].settle()
    assert (n1.progress()["n3"].match, n1.progress()["n3"].counts) == (4, False)
    n3.crash()
    n3.disk.uncertain_through = 4
    del n3.disk.entries[2:]
    n3.disk.commit = 2
    n3.start()
    for _ in range(3):
        network.tick("n1", times=TEST_CONFIG.heartbeat_ticks)
        network.stabilize()
    assert n3.disk.entries == network["n1"].disk.entries


@pytest.mark.parametrize("compacted", [False, True])
def test_a_node_with_an_old_copy_of_its_data_catches_up(compacted: bool) -> None:
    """The leader resends entries that the node acknowledged before an old copy of its directory was restored."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"a", b"b")
    network.stabilize()
    n1, n3 = network["n1"], network["n3"]
    copy = deepcopy(n3.disk)
    network.propose("n1", b"c", b"d")
    network.stabilize()
    n3.crash()
    n3.disk = copy
    n3.start()
    n1.does(lambda raft: raft.peer_lost("n3"))
    if compacted:
        n1.compact(4)
    for _ in range(3):
        network.tick("n1", times=TEST_CONFIG.heartbeat_ticks)
        network.stabilize()
    assert n3.disk.last == n1.disk.last
    assert n3.machine == n1.machine


def test_a_copy_that_is_gone_does_not_count() -> None:
    """A node restored from an old copy rejects an entry that it acknowledged. The commit then needs a majority without it."""
    network = Network(formed("n1", "n2", "n3", "n4", "n5"))
    network.oracle.sees_all = False
    network.elect("n1")
    n1 = network["n1"]
    [entry] = network.propose("n1", b"x")
    hear(n1, AppendResponse("n3", "n1", 1, 103, entry.index))
    n1.does(lambda raft: raft.peer_lost("n3"))
    hear(n1, AppendRejected("n3", "n1", 1, 103, entry.index, 1, 1, 1))
    hear(n1, AppendResponse("n2", "n1", 1, 102, entry.index))
    assert n1.raft.committed == entry.index - 1
    hear(n1, AppendResponse("n4", "n1", 1, 104, entry.index))
    assert n1.raft.committed == entry.index


def test_a_late_refusal_is_no_reason_for_a_snapshot() -> None:
    """A duplicate of an old rejection arrives during a probe. The leader probes again, and resends nothing that the
    node has (rule stale-rejection)."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"a", b"b", b"c")
    network.stabilize()
    n1 = network["n1"]
    n1.compact(4)
    n1.does(lambda raft: raft.peer_lost("n3"))
    take_sent(network)
    [probe] = hear(n1, AppendRejected("n3", "n1", 1, 103, 4, 1, 1, 1))
    assert isinstance(probe, Append)
    assert (probe.prev_index, probe.entries) == (4, ())
    hear(n1, AppendResponse("n3", "n1", 1, 103, 4))
    assert n1.raft.progress()["n3"].match == 4


# -- lease reads: a promise is kept


def leased() -> Network:
    """n1 leads with a fresh lease that n2 gave it; n3 has not heard n1 for long and would like to lead."""
    network = Network(formed("n1", "n2", "n3", lease_reads=True))
    network.elect("n1")
    network.partition(["n1"], ["n3"])
    network.tick("n3", times=2 * ELECTION)
    network.tick("n1", times=TEST_CONFIG.heartbeat_ticks)
    network.stabilize()
    assert network["n3"].raft.role is not Role.FOLLOWER
    network.isolate("n1")
    return network


def test_a_restart_does_not_end_the_promise_of_a_lease() -> None:
    """With lease reads on, a restarted node grants no vote for an election timeout, because a leader may still hold
    a lease (rule stale-leader-read)."""
    network = leased()
    network["n2"].crash()
    network["n2"].start()
    network.campaign("n3")
    network.stabilize()
    assert not network["n3"].leads(2)
    network.tick("n2", times=ELECTION)
    network.campaign("n3")
    network.stabilize()
    assert network["n3"].leads(2)


def test_a_newer_term_does_not_end_the_promise_of_a_lease() -> None:
    """A message that only happens to be of a newer term makes a follower forget its leader, and not its promise to it."""
    network = leased()
    n2 = network["n2"]
    n2.raft.step(PreVoteResponse("n3", "n2", 5, 103, 5, False))
    n2.settle()
    assert n2.raft.term == 5
    n2.raft.step(Vote("n3", "n2", 6, 103, 9, 1))
    n2.settle()
    assert n2.disk.hard_state == HardState(5)


# -- counting


def test_an_own_late_acknowledgement_counts_for_nothing() -> None:
    """What a node acknowledged to itself in an earlier term says nothing about the entries of this one (rule stale-self-ack)."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network["n1"].does(Raft.step_down)
    network.elect("n1")
    n1 = network["n1"]
    n1.held.persist = True
    network.propose("n1", b"x")
    n1.raft.step(AppendResponse("n1", "n1", 1, 101, n1.raft.last_index))
    network.stabilize(["n1", "n2"])
    assert n1.raft.last_index == 3
    assert n1.raft.committed == 2


def test_match_never_goes_back() -> None:
    """An acknowledgement that was overtaken by a newer one takes nothing back (rule monotonic-match)."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"x")
    network.stabilize()
    network["n1"].does(lambda raft: raft.step(AppendResponse("n2", "n1", 1, 102, 1)))
    assert network["n1"].raft.progress()["n2"].match == 2


@pytest.mark.parametrize(("acknowledged", "committed"), [(("n2", "n3"), 0), (("n4", "n5"), 0), (("n2", "n4"), 1)])
def test_a_joint_decision_needs_both_majorities(acknowledged: tuple[str, ...], committed: int) -> None:
    """While a configuration is joint, a majority of the old voters and one of the new voters decide, not one of all (thesis 4.3)."""
    network = Network(formed("n1", "n2", "n3", learners=("n4", "n5")))
    network.oracle.sees_all = False
    network.elect("n1")
    n1 = network["n1"]
    before = n1.raft.committed
    n1.does(lambda raft: raft.propose_change(Change(voters=(Member("n4"), Member("n5")), removed=("n2", "n3"))))
    for name in acknowledged:
        n1.raft.step(AppendResponse(name, "n1", n1.raft.term, 100 + int(name[1]), before + 1))
        n1.settle()
    assert n1.raft.committed == before + committed


def test_recently_lost_node_does_not_count_toward_a_quorum() -> None:
    """Two of five nodes die just before a third is removed. The change may not rely on them until they reply again."""
    network = Network(formed("n1", "n2", "n3", "n4", "n5"))
    network.elect("n1")
    network.propose("n1", b"x")
    network.stabilize()
    leader = network["n1"].raft
    for dead in ("n2", "n3"):
        leader.peer_lost(dead)
    with pytest.raises(Busy, match="no quorum would be left: n2, n3 cannot be reached"):
        leader.propose_change(Change(removed=("n4",)))
    leader.step(AppendResponse("n2", "n1", leader.term, 102, leader.last_index))
    leader.propose_change(Change(removed=("n4",)))


def test_survivors_of_a_broken_connection_do_not_collide() -> None:
    """When the leader dies and all connections say so at once, the first by rank is elected in one round (rule split-vote)."""
    network = Network(formed("n1", "n2", "n3", "n4", "n5"))
    network.elect("n3")
    network["n3"].crash()
    for node in network.running:
        node.does(lambda raft: raft.peer_lost("n3"))
    for _ in range(3):
        network.tick()
        for flight in list(network.flights):
            network.deliver(flight)
        for flight in list(network.flights):
            network.deliver(flight)
    network.stabilize()
    assert network["n1"].leads(2)


def test_a_heartbeat_commits_nothing_of_a_log_that_was_not_compared() -> None:
    """After a reconnection the peer may have another log, so heartbeats carry no commit index until it acknowledges
    an append."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"a")
    network.stabilize()
    network["n1"].raft.peer_lost("n3")
    network.tick("n1", times=TEST_CONFIG.heartbeat_ticks)
    committed = network["n1"].raft.committed
    assert {beat.to: beat.commit for beat in take_sent(network, Heartbeat) if isinstance(beat, Heartbeat)} == {
        "n2": committed,
        "n3": 0,
    }
    network.tick("n1", times=TEST_CONFIG.heartbeat_ticks)
    network.stabilize()
    assert network["n3"].raft.committed == committed


def test_a_learner_stands_for_election_when_nobody_else_can_win() -> None:
    """n4 needs n1's vote, under an uncommitted configuration. n1 considers itself a learner and has the newer log,
    so it refuses. n2 has the oldest log."""
    network = Network(formed("n2", "n3", "n4", learners=("n1",)))
    network.elect("n4")
    network.isolate("n4")
    network["n4"].raft.propose_change(Change(voters=(Member("n1"),)))
    network["n4"].settle()
    network.tick("n2", times=ELECTION)
    network.campaign("n3")
    while network["n3"].raft.role is not Role.LEADER:
        network.deliver(network.flights[0])
    network.cut |= {("n3", "n2")}
    network.stabilize()
    network["n3"].crash()
    network.heal()
    ends = {node.name: (node.raft.log.last_term, node.raft.last_index) for node in network.running}
    assert ends["n2"] < ends["n4"] < ends["n1"]
    for _ in range(3 * LAST_RESORT_TIMEOUTS * ELECTION):
        network.tick()
        network.stabilize()
    leader = network.leader()
    assert leader is not None
    assert leader.raft.node in leader.raft.configuration.voters
    assert leader.raft.committed > ends["n1"][1]


def test_removed_leader_without_state_leads_as_a_last_resort() -> None:
    """A leader that removed itself may be the only one with the entry that says so. When its state is lost too, it still has to lead for as
    long as it takes to bring another node up to date."""
    before = formed("n1", "n2")
    joint = begin(before, Change(removed=("n1",)))
    log = [
        Entry(index, 1, EntryKind.CONFIGURATION, encode_configuration(each))
        for index, each in enumerate((joint, end(joint)), 1)
    ]
    stored = Stored(
        node="n1",
        incarnation=next(member.incarnation for member in before.members if member.id == "n1"),
        hard_state=HardState(1, "n1"),
        snapshot=SnapshotMeta(0, 0, before),
        term_runs=(EntryId(1, 1),),
        tail=tuple(log),
        last=log[-1].id,
        configurations=((1, joint), (2, end(joint))),
        committed=1,
        quarantined="the state store is lost",
    )
    raft = Raft(TEST_CONFIG, stored, random.Random(1))
    assert not raft.may_campaign
    for _ in range(LAST_RESORT_TIMEOUTS * ELECTION):
        raft.tick()
    assert raft.may_campaign
