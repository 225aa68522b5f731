"""Membership changes as in chapter 4 of Ongaro's thesis, with one test per claim.

The core uses only joint consensus (4.3), so the claims about single-server changes (4.1) are tested on that.
"""

import pytest

from raftkv.errors import Busy, InvalidRequest, NotLeader
from raftkv.raft.changes import Change
from raftkv.raft.messages import TimeoutNow
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, EntryId, HardState, Member
from tests.raft.network import TEST_CONFIG, Network, formed

ELECTION = TEST_CONFIG.election_ticks
HEARTBEAT = TEST_CONFIG.heartbeat_ticks


def three() -> Network:
    """Three nodes; n1 leads term 1 and everything is settled."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    passes(network, HEARTBEAT)
    return network


def four(*, joined: bool = True) -> Network:
    """Three voters led by n1, and n4: a standby that has caught up, or a node that nobody knows yet."""
    network = three()
    network.add("n4", 104, EntryId(0, 0), fraction=0.9)
    if joined:
        change(network, Change(standbys=(Member("n4", 104, "n4:1"),)))
        passes(network, HEARTBEAT)
        assert network["n4"].machine == network["n1"].machine
    return network


def change(network: Network, wanted: Change, name: str = "n1") -> None:
    """Propose a change, without delivering anything."""
    network[name].does(lambda raft: raft.propose_change(wanted))


def passes(network: Network, ticks: int, *names: str) -> None:
    """Time passes at `names` (everybody, if not given), and what is sent between them arrives."""
    for _ in range(ticks):
        network.tick(*names)
        network.stabilize(names or None)


def configurations(network: Network) -> set[Configuration]:
    """What is in force at the nodes that run."""
    return {node.raft.configuration for node in network.running}


def test_4_1_a_configuration_is_in_force_when_it_is_in_the_log() -> None:
    """4.1: each node uses the newest configuration in its log, committed or not, and falls back when its entry is cut off."""
    network = four()
    network.isolate("n1")
    change(network, Change(voters=(Member("n4"),)))
    n1 = network["n1"].raft
    assert (n1.configuration.outgoing, n1.committed < n1.last_index) == (("n1", "n2", "n3"), True)
    network.elect("n2")
    network.heal()
    passes(network, HEARTBEAT)
    assert (n1.configuration.voters, n1.configuration.outgoing) == (("n1", "n2", "n3"), ())


def test_4_1_one_change_after_the_other() -> None:
    """4.1: a change is refused until the one before it is committed (rule one-change-at-a-time)."""
    network = four(joined=False)
    change(network, Change(joining=(Member("n4", 104, "n4:1"),)))
    with pytest.raises(Busy, match="another membership change is not committed yet"):
        change(network, Change(removed=("n3",)))
    network.stabilize()
    change(network, Change(removed=("n3",)))
    with pytest.raises(Busy, match="another membership change"):
        change(network, Change(removed=("n2",)))


def test_4_1_a_new_leader_commits_before_it_changes() -> None:
    """4.1, and the bug found in it later: a leader changes nothing before it has committed an entry of its own term (rule change-after-first-commit)."""
    network = three()
    network["n1"].crash()
    network.tick("n3", times=ELECTION)
    network.campaign("n2")
    while network["n2"].raft.role is not Role.LEADER:
        network.deliver(network.flights[0])
    with pytest.raises(Busy, match="not committed an entry in its term"):
        change(network, Change(removed=("n1",)), "n2")
    network.stabilize()
    change(network, Change(removed=("n1",)), "n2")


def test_4_1_only_the_leader_changes() -> None:
    """4.1: configuration changes go through the leader, like other entries."""
    with pytest.raises(NotLeader):
        change(three(), Change(removed=("n3",)), "n2")


def test_4_2_1_a_new_server_learns_before_it_votes() -> None:
    """4.2.1: a new node joins as a learner, and becomes a voter once it has caught up."""
    network = four(joined=False)
    with pytest.raises(Busy, match="n4 has not caught up; add it as a learner"):
        change(network, Change(voters=(Member("n4", 104, "n4:1"),)))
    change(network, Change(joining=(Member("n4", 0, "n4:1"),)))
    network["n4"].crash()
    passes(network, 3 * ELECTION)
    assert network["n1"].raft.configuration.learners == ("n4",)
    network["n4"].start()
    passes(network, 3 * ELECTION)
    (configuration,) = configurations(network)
    assert (configuration.voters, configuration.learners, configuration.outgoing) == (("n1", "n2", "n3", "n4"), (), ())
    assert configuration.members[3] == Member("n4", 104, "n4:1")


def test_4_2_1_a_learner_that_is_always_a_little_behind_is_promoted() -> None:
    """4.2.1: it must only keep up within an election timeout. On a busy cluster, a distant node never has the last entry."""
    network = four(joined=False)
    change(network, Change(joining=(Member("n4", 104, "n4:1"),)))
    for _ in range(5 * ELECTION):
        network.propose("n1", b"write")
        network.stabilize(["n1", "n2", "n3"])
        network.tick()
        network.stabilize()
    assert network["n1"].raft.configuration.voters == ("n1", "n2", "n3", "n4")


def test_4_2_1_a_standby_stays_without_a_vote() -> None:
    """4.2.1: a learner that is to stay one is not promoted, however well it keeps up."""
    network = four()
    passes(network, 5 * ELECTION)
    assert {one.learners for one in configurations(network)} == {("n4",)}


def test_4_2_2_a_removed_leader_manages_without_itself_and_steps_down() -> None:
    """4.2.2: a removed leader does not count itself for the final entry, and transfers leadership once that is committed."""
    network = three()
    change(network, Change(removed=("n1",)))
    n1 = network["n1"].raft
    while n1.configuration.outgoing:
        network.deliver(network.flights[0])
    final = n1.last_index
    network.stabilize(["n1", "n2"])
    assert (n1.role, n1.committed) == (Role.LEADER, final - 1), "n1 and n2 are no majority of n2 and n3"
    network.stabilize()
    assert (n1.role, n1.committed >= final) == (Role.FOLLOWER, True)
    leader = network.leader()
    assert leader is not None
    assert (leader.name, leader.raft.term) == ("n2", 2)


def test_4_2_2_a_removed_leader_leaves_also_when_nobody_takes_over() -> None:
    """4.2.2: if the one that is asked to take over does not, the removed leader steps down after an election timeout."""
    network = three()
    change(network, Change(removed=("n1",)))
    while not [flight for flight in network.flights if isinstance(flight.message, TimeoutNow)]:
        network.deliver(network.flights[0])
    network.isolate("n1")
    network.tick("n1", times=ELECTION)
    assert network["n1"].raft.role is Role.FOLLOWER
    passes(network, 5 * ELECTION)
    assert network["n1"].raft.role is Role.FOLLOWER, "who has no vote does not campaign"
    assert network.leader() in (network["n2"], network["n3"])


def test_4_2_2_a_removed_node_is_needed_until_that_is_committed() -> None:
    """4.2.2: a removed node still campaigns, because it may have the only copy of the entry that removes it."""
    network = three()
    change(network, Change(removed=("n1", "n2")))
    n1 = network["n1"].raft
    while n1.configuration.outgoing:
        network.deliver(network.flights[0])
    network.flights.clear()
    for name in ("n1", "n2", "n3"):
        network[name].crash()
    for name in ("n1", "n3"):  # n3 votes alone then, but needs n1 for all that it knows, and n1 knows more
        network[name].start()
    passes(network, 10 * ELECTION)
    assert network.leader() is network["n3"]
    assert network["n3"].raft.configuration == Configuration((Member("n3", 103, "n3:1"),), ("n3",))


def test_4_2_3_a_removed_node_disturbs_nobody() -> None:
    """4.2.3: nodes that hear a leader ignore the PreVotes of a removed node."""
    network = three()
    network["n3"].crash()
    change(network, Change(removed=("n3",)))
    passes(network, HEARTBEAT)
    network["n3"].start()
    passes(network, 10 * ELECTION)
    assert {network[name].raft.term for name in ("n1", "n2")} == {1}
    assert network.leader() is network["n1"]


def test_4_2_1_a_learner_votes_for_who_knows_more() -> None:
    """4.2.1: a learner grants votes, because it may have been promoted without knowing it yet (rule learner-votes)."""
    network = four()
    network.partition(["n4"], ["n1", "n2", "n3"])
    change(network, Change(voters=(Member("n4"),)))
    passes(network, HEARTBEAT)
    assert network["n2"].raft.configuration.voters == ("n1", "n2", "n3", "n4")
    assert network["n4"].raft.configuration.learners == ("n4",)
    network["n1"].crash()
    network.heal()
    network.elect("n2")
    assert network["n4"].disk.hard_state == HardState(2, "n2")


def test_4_3_both_majorities_decide_while_the_change_lasts() -> None:
    """4.3: in the joint phase an entry is committed, and a leader elected, by a majority of the old voters and one of the new ones."""
    network = four()
    network.partition(["n1", "n4"], ["n2", "n3"])
    change(network, Change(voters=(Member("n4"),), removed=("n2", "n3")))
    passes(network, HEARTBEAT, "n1", "n4")
    n1 = network["n1"].raft
    assert (n1.configuration.voters, n1.configuration.outgoing) == (("n1", "n4"), ("n1", "n2", "n3"))
    assert n1.committed < n1.last_index
    network.elect("n2")
    network.heal()
    passes(network, HEARTBEAT)
    assert {one.voters for one in configurations(network)} == {("n1", "n2", "n3")}


def test_4_3_votes_are_counted_by_the_newest_configuration() -> None:
    """4.3: a candidate whose log has a joint configuration needs both majorities, even before it is applied (rule
    campaign-configuration)."""
    network = four()
    change(network, Change(voters=(Member("n4"),), removed=("n2", "n3")))
    while not network["n2"].raft.configuration.outgoing:
        network.deliver(network.flights[0])
    network["n1"].crash()
    network["n4"].crash()
    network.flights.clear()
    passes(network, 5 * ELECTION)
    assert {node.raft.term for node in network.running} == {1}, (
        "n2 and n3 are a majority of the old voters, and none of n1 and n4"
    )


def test_4_3_a_new_leader_ends_what_an_old_one_began() -> None:
    """4.3: a node that leads in a joint phase leaves it."""
    network = four()
    change(network, Change(voters=(Member("n4"),), removed=("n1",)))
    while network["n2"].raft.configuration.voters != ("n2", "n3", "n4"):
        network.deliver(network.flights[0])
    network["n1"].crash()
    network.flights.clear()
    assert network["n2"].raft.configuration.outgoing
    network.elect("n2")
    passes(network, HEARTBEAT)
    assert {(one.voters, one.outgoing) for one in configurations(network)} == {(("n2", "n3", "n4"), ())}


def test_4_4_a_change_that_would_stop_the_cluster_is_refused() -> None:
    """4.4: a leader does not begin what leaves no quorum alive, and says how many voters can be missed."""
    network = three()
    network["n3"].crash()
    passes(network, 2 * ELECTION)
    with pytest.raises(Busy, match="n3 cannot be reached, and the 2 voters n1, n3 need a majority of 2"):
        change(network, Change(removed=("n2",)))
    change(network, Change(removed=("n3",)))
    passes(network, HEARTBEAT)
    assert {one.voters for one in configurations(network)} == {("n1", "n2")}


def test_a_wiped_node_is_replaced_by_itself() -> None:
    """A node that has lost its disk learns under its old name, and votes when it has caught up and the change is over (rule wiped-node)."""
    network = three()
    network["n3"].crash()
    network.add("n3", 999, EntryId(0, 0), fraction=0.9)
    passes(network, HEARTBEAT)
    assert not network["n1"].raft.progress()["n3"].counts
    with pytest.raises(InvalidRequest, match="n1 is the leader and cannot replace itself"):
        change(network, Change(voters=(Member("n1", 998),)))
    change(network, Change(joining=(Member("n3", 999),)))
    passes(network, 3 * ELECTION)
    assert {(one.voters, one.learners) for one in configurations(network)} == {(("n1", "n2", "n3"), ())}
    assert network["n1"].raft.progress()["n3"].counts
    network["n2"].crash()
    network.propose("n1", b"x")
    network.stabilize()
    assert network["n1"].raft.committed == network["n1"].raft.last_index


def test_replacement_gets_no_vote_until_its_log_names_it() -> None:
    """A node that took the name of another gets no vote before its own log says who it is: it would refuse the votes that it owes."""
    network = three()
    network["n3"].crash()
    network.add("n3", 999, EntryId(0, 0), fraction=0.9)
    passes(network, 2 * ELECTION)
    with pytest.raises(Busy, match="n3 has not caught up; add it as a learner"):
        change(network, Change(voters=(Member("n3", 999),)))
    network["n3"].held.persist = True
    change(network, Change(joining=(Member("n3", 999),)))
    passes(network, 3 * ELECTION)
    assert network["n1"].raft.configuration.learners == ("n3",)
    network["n3"].held.persist = False
    network["n3"].settle()
    passes(network, 3 * ELECTION)
    assert network["n1"].raft.configuration.voters == ("n1", "n2", "n3")
