"""A quarantined node: when it campaigns as a last resort, and how it behaves as leader."""

import pytest

from raftkv.errors import Busy
from raftkv.raft.eligibility import LAST_RESORT_TIMEOUTS
from raftkv.raft.messages import (
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    PreVoteResponse,
    SnapshotRequest,
    TimeoutNow,
    VoteResponse,
)
from raftkv.raft.node import Raft
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, SnapshotMeta
from tests.raft.bare import (
    ELECTION,
    HEARTBEAT,
    INCARNATIONS,
    THREE,
    bare,
    campaigns,
    hears,
    leading,
    role_of,
    settle,
    ticks,
)
from tests.raft.network import MachineState, Network, formed

PATIENCE = LAST_RESORT_TIMEOUTS * ELECTION
FIVE = formed("n1", "n2", "n3", "n4", "n5")


def leading_without_state(configuration: Configuration = THREE) -> Raft:
    """n1 leads term 2 as the last resort, and its peers have said nothing since they voted. Its log is 6 and 7."""
    raft = bare(
        1, begin=SnapshotMeta(5, 1, configuration), configuration=configuration, quarantined="the state store is lost"
    )
    ticks(raft, PATIENCE)
    campaigns(raft)
    for voter in configuration.voters[1:]:
        hears(raft, PreVoteResponse(voter, "n1", 1, INCARNATIONS[voter], 2, True, raft.pre_vote_round))
    for voter in configuration.voters[1:]:
        hears(raft, VoteResponse(voter, "n1", 2, INCARNATIONS[voter], True))
    assert role_of(raft) is Role.LEADER
    return raft


def orders(messages: list[Message]) -> list[str]:
    """Who is told to campaign."""
    return [message.to for message in messages if isinstance(message, TimeoutNow)]


def catches_up(raft: Raft, *names: str) -> None:
    """These peers acknowledge the whole log."""
    hears(raft, *(AppendResponse(name, "n1", raft.term, INCARNATIONS[name], raft.last_index) for name in names))


def run(network: Network, ticks: int) -> None:
    """Time passes, and every message arrives."""
    for _ in range(ticks):
        network.tick()
        network.stabilize()


# -- when it campaigns


def test_a_quarantined_node_campaigns_last() -> None:
    """It campaigns only after several election timeouts without a leader (rule electable-node)."""
    raft = bare(1, quarantined="the state store is lost", begin=SnapshotMeta(5, 1, THREE))
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    assert ticks(raft, PATIENCE - 1) == []
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 2))
    assert ticks(raft, PATIENCE - 1) == []
    campaigns(raft)


def test_a_quarantined_former_leader_campaigns_last() -> None:
    """Its wait starts when it steps down, because the cluster had a leader until then."""
    raft = leading(1)
    settle(raft)
    for round_ in range(3 * LAST_RESORT_TIMEOUTS * ELECTION // HEARTBEAT):
        ticks(raft, HEARTBEAT)
        hears(raft, HeartbeatResponse("n2", "n1", 2, 102, round_))
    raft.request_snapshot("state differs")
    assert ticks(raft, PATIENCE - 1) == []
    campaigns(raft)


def test_a_quarantined_node_is_no_successor() -> None:
    """A quarantined node ignores TimeoutNow."""
    raft = bare(1, quarantined="the state store is lost", begin=SnapshotMeta(5, 1, THREE))
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1), TimeoutNow("n2", "n1", 1, 102))
    assert role_of(raft) is Role.FOLLOWER


@pytest.mark.parametrize(("suspect", "incarnation"), [(9, 101), (None, 999)])
def test_doubts_about_the_log_are_never_set_aside(suspect: int | None, incarnation: int) -> None:
    """A quarantined node that may have forgotten what it acknowledged, or whom it voted for, never campaigns (rules
    wiped-node, uncertain-tail)."""
    raft = bare(
        1,
        quarantined="the state store is lost",
        begin=SnapshotMeta(5, 1, THREE),
        suspect=suspect,
        incarnation=incarnation,
    )
    assert ticks(raft, 5 * PATIENCE) == []


def test_quarantined_sole_voter_does_not_campaign() -> None:
    """The only voter of a cluster has nothing to gain from leading without a state."""
    alone = formed("n1", learners=("n2",))
    raft = bare(1, quarantined="the state store is lost", begin=SnapshotMeta(5, 1, alone), configuration=alone)
    assert ticks(raft, 5 * PATIENCE) == []


# -- as a leader


def test_a_quarantined_leader_accepts_no_proposals() -> None:
    raft = leading_without_state()
    with pytest.raises(Busy, match="quarantined"):
        raft.propose(b"a")
    assert raft.last_index == 7


def test_a_quarantined_leader_sends_no_snapshot() -> None:
    """A lost or diverged state is never sent, neither on request nor to a lagging follower (rule quarantine-minority)."""
    raft = leading_without_state()
    sent = settle(raft)
    sent += hears(raft, SnapshotRequest("n2", "n1", 2, 102, "lost"))
    sent += hears(raft, HeartbeatResponse("n3", "n1", 2, 103, 1))
    raft.step(AppendResponse("n3", "n1", 2, 103, 3))
    for round_ in range(2, 5):
        sent += ticks(raft, HEARTBEAT)
        sent += hears(raft, HeartbeatResponse("n3", "n1", 2, 103, round_))
    assert sum(isinstance(message, Heartbeat) and message.to == "n3" for message in sent) == 3
    assert not any(isinstance(message, InstallSnapshot) for message in sent)


def test_a_quarantined_leader_transfers_to_a_caught_up_voter() -> None:
    raft = leading_without_state()
    settle(raft)
    assert orders(ticks(raft, 1)) == []
    catches_up(raft, "n3")
    assert orders(ticks(raft, 1)) == ["n3"]
    assert orders(ticks(raft, HEARTBEAT)) == []


def test_a_successor_that_does_not_take_over_is_passed_over() -> None:
    """After an election timeout the leader tries the next transfer target, and after the last the first again."""
    raft = leading_without_state(FIVE)
    settle(raft)
    catches_up(raft, "n2", "n4", "n5")
    asked = []
    for _ in range(4 * ELECTION + 1):
        asked += orders(ticks(raft, 1))
        hears(raft, *(HeartbeatResponse(name, "n1", 2, INCARNATIONS[name], 1) for name in ("n2", "n3", "n4")))
    assert asked == ["n2", "n4", "n5", "n2", "n4"]


def test_a_successor_has_a_state_and_a_vote() -> None:
    """Leadership is not transferred to a learner, or to a node that requests a snapshot or does not count."""
    raft = leading_without_state(formed("n1", "n2", "n3", learners=("n4",)))
    settle(raft)
    hears(raft, SnapshotRequest("n2", "n1", 2, 102, "lost"), HeartbeatResponse("n3", "n1", 2, 103, 1, False))
    catches_up(raft, "n2", "n4")
    hears(raft, AppendResponse("n3", "n1", 2, 103, raft.last_index, False))
    assert orders(ticks(raft, HEARTBEAT)) == []
    hears(raft, HeartbeatResponse("n3", "n1", 2, 103, 2))
    assert orders(ticks(raft, 1)) == ["n3"]


# -- whole clusters


@pytest.mark.parametrize("reason", ["lost", "wrong"])
def test_the_only_electable_node_is_quarantined(reason: str) -> None:
    """The quarantined survivor replicates its log to the lagging one, which then leads and sends it a snapshot
    (rule electable-node)."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.partition(["n1", "n2"], ["n3"])
    network.propose("n1", b"a", b"b")
    network.stabilize()
    network["n1"].crash()
    network.heal()
    n2, n3 = network["n2"], network["n3"]
    if reason == "lost":
        n2.crash()
        n2.state_lost = True
        n2.flushed = MachineState()
        n2.start()
    else:
        n2.does(lambda raft: raft.request_snapshot("state differs"))
    run(network, PATIENCE + 3 * ELECTION)
    assert n3.raft.role is Role.LEADER
    assert n2.raft.quarantined is None
    assert n2.machine == n3.machine
    network.propose("n3", b"c")
    network.stabilize()
    assert n3.raft.committed == n3.raft.last_index


def test_without_any_state_the_cluster_waits_for_one() -> None:
    """Both survivors are quarantined: one leads and serves nothing, and the old leader is made leader again when it
    returns."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"a", b"b")
    network.stabilize()
    network["n1"].flush()
    network["n1"].crash()
    for name in ("n2", "n3"):
        network[name].does(lambda raft: raft.request_snapshot("state differs"))
    run(network, PATIENCE + 5 * ELECTION)
    leader = network.leader()
    assert leader is not None
    assert leader.raft.quarantined == "state differs"
    network["n1"].start()
    run(network, 3 * ELECTION)
    assert network["n1"].raft.role is Role.LEADER
    assert [network[name].raft.quarantined for name in ("n2", "n3")] == [None, None]


def test_a_state_and_an_older_log_win_without_the_last_resort() -> None:
    """A quarantined node never leads while a node with a state is electable."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"a")
    network.stabilize()
    network["n1"].crash()
    network["n2"].does(lambda raft: raft.request_snapshot("state differs"))
    for _ in range(PATIENCE + 3 * ELECTION):
        run(network, 1)
        assert network["n2"].raft.role is Role.FOLLOWER
    assert network["n3"].raft.role is Role.LEADER
