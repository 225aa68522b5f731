"""Elections: early campaigns after a broken connection, uncertain log tails, stalled disks, and no needless elections."""

import pytest
from msgspec.structs import replace

from raftkv.raft import Raft
from raftkv.raft.messages import (
    Append,
    AppendRejected,
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    PreVote,
    PreVoteResponse,
    TimeoutNow,
    Vote,
    VoteResponse,
)
from raftkv.raft.ready import Role
from raftkv.raft.types import EntryId, SnapshotMeta
from tests.raft.bare import (
    ELECTION,
    HEARTBEAT,
    INCARNATIONS,
    THREE,
    bare,
    batch,
    campaigns,
    hears,
    leading,
    role_of,
    settle,
    take,
    ticks,
    wins,
)
from tests.raft.network import TEST_CONFIG, FixedRandom, Network, alone, formed, unformed

FIVE = formed("n1", "n2", "n3", "n4", "n5")


# -- the connection to the leader breaks


@pytest.mark.parametrize(("names", "rank"), [(("n1", "n2", "n3"), 1), (("n0", "n1", "n2"), 2)])
def test_survivors_wait_by_rank(names: tuple[str, ...], rank: int) -> None:
    """After losing the leader's connection, a follower sends PreVotes after a delay set by its rank, before its timeout."""
    configuration = formed(*names)
    incarnation = configuration.members[names.index("n1")].incarnation
    raft = bare(1, configuration=configuration, incarnation=incarnation)
    hears(raft, Heartbeat("n2", "n1", 1, configuration.members[-1].incarnation if names[-1] == "n2" else 102, 0, 1))
    raft.peer_lost("n2")
    ticks(raft, rank * TEST_CONFIG.lost_leader_ticks - 1)
    assert role_of(raft) is Role.FOLLOWER
    ticks(raft, 1)
    assert role_of(raft) is Role.PRE_CANDIDATE


def test_new_node_campaigns_without_waiting_for_a_leader() -> None:
    """It sends PreVotes after the delay of its rank. Once it has heard a leader, it uses the normal election timeout."""
    raft = bare(1)
    raft.look_for_leader()
    ticks(raft, TEST_CONFIG.lost_leader_ticks)
    assert role_of(raft) is Role.PRE_CANDIDATE
    other = bare(1)
    other.look_for_leader()
    hears(other, Heartbeat("n2", "n1", 1, 102, 0, 1))
    other.look_for_leader()
    ticks(other, ELECTION - 1)
    assert (other.role, other.leader) == (Role.FOLLOWER, "n2")


def test_another_lost_connection_is_no_hint() -> None:
    """Only the connection to the leader matters."""
    raft = bare(1)
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    raft.peer_lost("n3")
    assert raft.leader == "n2"
    assert ticks(raft, 3) == []


def test_a_leader_that_speaks_again_calls_it_off() -> None:
    """A heartbeat cancels the early election that a broken connection scheduled."""
    raft = bare(1)
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    raft.peer_lost("n2")
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 2))
    ticks(raft, ELECTION - 1)
    assert (raft.role, raft.leader) == (Role.FOLLOWER, "n2")


def test_a_candidate_that_cannot_win_does_not_delay_the_early_campaign():
    raft = bare(1, 1)
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    raft.peer_lost("n2")
    assert hears(raft, Vote("n3", "n1", 2, 103, 1, 1)) == [VoteResponse("n1", "n3", 2, 101, False)]
    ticks(raft, TEST_CONFIG.lost_leader_ticks)
    assert raft.role is Role.PRE_CANDIDATE


def test_a_lost_leader_binds_nobody() -> None:
    """A follower that has lost the leader's connection grants votes at once."""
    raft = bare(1)
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    assert hears(raft, PreVote("n3", "n1", 1, 103, 2, 1, 1)) == []
    raft.peer_lost("n2")
    assert hears(raft, PreVote("n3", "n1", 1, 103, 2, 1, 1)) == [PreVoteResponse("n1", "n3", 1, 101, 2, True)]


def test_a_vote_granted_in_a_hurry_ends_the_hurry() -> None:
    """Granting a vote cancels the voter's own early election, so that the candidate has time to win (rule split-vote)."""
    raft = bare(1)
    hears(raft, Heartbeat("n3", "n1", 1, 103, 0, 1))
    raft.peer_lost("n3")
    hears(raft, Vote("n2", "n1", 2, 102, 1, 1))
    ticks(raft, ELECTION - 1)
    assert (raft.role, raft.vote) == (Role.FOLLOWER, "n2")


def test_both_survivors_hint_and_one_wins_at_once() -> None:
    """The leader dies, both survivors lose its connection: one of them leads within a few ticks and in one term (rule split-vote)."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n3")
    network["n3"].crash()
    for name in ("n1", "n2"):
        network[name].raft.peer_lost("n3")
        network[name].settle()
    for _ in range(2 * TEST_CONFIG.lost_leader_ticks):
        network.tick()
        network.stabilize()
    leader = network.leader()
    assert leader is not None
    assert leader.raft.term == 2


def test_pre_vote_is_repeated_to_silent_nodes_after_losing_the_leader() -> None:
    """A node that still heard the leader ignored the PreVote, so it is resent at every heartbeat interval."""
    raft = bare(1)
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    raft.peer_lost("n2")
    ticks(raft, TEST_CONFIG.lost_leader_ticks)
    again = ticks(raft, HEARTBEAT)
    assert again == [PreVote("n1", to, 1, 101, 2, 1, 1, 2) for to in ("n2", "n3")]
    hears(raft, PreVoteResponse("n3", "n1", 1, 103, 2, True, 2))
    assert role_of(raft) is Role.CANDIDATE


def test_grants_of_different_rounds_do_not_add_up() -> None:
    """Two followers that briefly lose the leader at different times do not form a PreVote majority with a third
    (rules partial-partition, disruptive-node)."""
    network = Network(FIVE)
    network.elect("n5")
    network.cut |= {("n1", "n5"), ("n5", "n1")}
    network["n1"].does(lambda raft: raft.peer_lost("n5"))
    network.tick("n1", times=TEST_CONFIG.lost_leader_ticks)
    network.stabilize()
    for name in ("n2", "n3"):
        network[name].does(lambda raft: raft.peer_lost("n5"))
        network.tick("n1", times=HEARTBEAT)
        network.stabilize()
        network.tick("n5", times=HEARTBEAT)
        network.stabilize()
        assert network[name].raft.leader == "n5"
    assert network["n1"].raft.role is Role.PRE_CANDIDATE
    assert network["n5"].leads(1)


@pytest.mark.parametrize("again_ticks", [HEARTBEAT, 2 * ELECTION])
def test_a_late_answer_does_not_count_in_the_next_round(again_ticks: int) -> None:
    """A PreVote grant shows only that its sender had no leader then, so only grants of the newest round count
    (rules partial-partition, disruptive-node)."""
    raft = bare(1)
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    raft.peer_lost("n2")
    ticks(raft, TEST_CONFIG.lost_leader_ticks)
    late = PreVoteResponse("n3", "n1", 1, 103, 2, True, raft.pre_vote_round)
    assert any(isinstance(message, PreVote) for message in ticks(raft, again_ticks))
    hears(raft, late)
    assert role_of(raft) is Role.PRE_CANDIDATE
    hears(raft, replace(late, round=raft.pre_vote_round))
    assert role_of(raft) is Role.CANDIDATE


def test_an_answer_names_the_round_that_asked() -> None:
    """Granted or not, an answer repeats the number of the round, also of one that it has not seen before."""
    for round_number in (7, 3):
        (granted,) = hears(bare(1), PreVote("n3", "n1", 1, 103, 2, 9, 9, round_number))
        (refused,) = hears(bare(1), PreVote("n3", "n1", 1, 103, 2, 0, 0, round_number))
        assert granted == PreVoteResponse("n1", "n3", 1, 101, 2, True, round_number)
        assert refused == PreVoteResponse("n1", "n3", 1, 101, 2, False, round_number)


def test_pre_vote_is_sent_once_per_timeout_after_a_silent_leader() -> None:
    """The other followers have waited equally long, so an earlier retry would not help."""
    raft = bare(1)
    campaigns(raft)
    assert ticks(raft, ELECTION - 1) == []


@pytest.mark.parametrize("late", ["n1", "n2"])
def test_a_survivor_that_notices_late_costs_no_timeout(late: str) -> None:
    """One survivor lags and notices the leader's death late. A leader is still elected within a few heartbeats of that."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n3")
    early = "n2" if late == "n1" else "n1"
    network.cut |= {("n3", late)}
    network.propose("n3", b"x")
    network.stabilize()
    network["n3"].crash()
    network.tick()
    network[early].raft.peer_lost("n3")
    network[early].settle()
    for _ in range(HEARTBEAT):
        network.tick()
        network.stabilize()
    assert network.leader() is None
    network[late].raft.peer_lost("n3")
    network[late].settle()
    for _ in range(2 * HEARTBEAT):
        network.tick()
        network.stabilize()
    leader = network.leader()
    assert leader is not None
    assert leader.name == early


@pytest.mark.parametrize("fractions", [(0.1, 0.9), (0.9, 0.1)])
def test_a_split_vote_is_settled_within_heartbeats(fractions: tuple[float, float]) -> None:
    """Both survivors campaign in the same term. A refused candidate retries after a short random delay."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n3")
    network["n3"].crash()
    for name, fraction in zip(("n1", "n2"), fractions, strict=True):
        network[name].raft.rng = FixedRandom(fraction)
        network[name].raft.peer_lost("n3")
        network[name].does(lambda raft: raft.become_candidate())
        network[name].settle()
    network.stabilize()
    assert network.leader() is None
    for _ in range(2 * HEARTBEAT):
        network.tick()
        network.stabilize()
    leader = network.leader()
    assert leader is not None
    assert leader.name == ("n1" if fractions[0] < fractions[1] else "n2")
    assert leader.raft.term == 3


def test_a_new_group_repeats_a_lost_first_election_before_the_timeout():
    """All three campaign at once, and each is refused by both others."""

    def forked(config, stored, rng):
        return Raft(config, replace(stored, inherited_term=1), rng)

    network = Network(formed("n1", "n2", "n3"), begin=EntryId(5, 1), factory=forked)
    for node in network.nodes.values():
        node.does(lambda raft: raft.become_candidate())
        node.settle()
    network.stabilize()
    assert network.leader() is None
    for _ in range(ELECTION - 1):
        network.tick()
        network.stabilize()
    assert network.leader() is not None


# -- votes


def test_a_follower_hears_its_leader_for_exactly_one_election_timeout():
    raft = bare(1)
    hears(raft, Heartbeat("n2", "n1", 1, 102, 0, 1))
    assert raft.election_timeout_ticks == ELECTION
    ticks(raft, ELECTION - 1)
    assert hears(raft, PreVote("n3", "n1", 1, 103, 2, 1, 1)) == []
    ticks(raft, 1)
    assert hears(raft, PreVote("n3", "n1", 1, 103, 2, 1, 1)) == [PreVoteResponse("n1", "n3", 1, 101, 2, True)]


def test_a_higher_term_is_written_although_no_reply_is_due():
    raft = bare(1)
    settle(raft)
    raft.step(AppendResponse("n2", "n1", 5, 102, 1))
    assert take(raft).hard_state.term == 5


def test_a_refusal_does_not_reset_the_election_timer() -> None:
    """Otherwise a node that cannot win would keep the electable nodes from campaigning."""
    raft = bare(1, 1)
    ticks(raft, ELECTION)
    hears(raft, Vote("n2", "n1", 2, 102, 1, 1))
    left = 0
    while role_of(raft) is Role.FOLLOWER:
        ticks(raft, 1)
        left += 1
    assert left <= 2 * ELECTION


def test_the_only_electable_node_is_elected() -> None:
    """Two of three are up, one with the longer log and an older term: it is elected (rule electable-node)."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.partition(["n1", "n2"], ["n3"])
    network.propose("n1", b"a")
    network.stabilize()
    network["n1"].crash()
    network["n3"].disk.hard_state = type(network["n3"].disk.hard_state)(9, None)
    network["n3"].crash()
    network["n3"].start()
    network.heal()
    for _ in range(8 * ELECTION):
        network.tick()
        network.stabilize()
    leader = network.leader()
    assert leader is not None
    assert leader.name == "n2"


def test_a_vote_of_a_stranger_does_not_count() -> None:
    """Votes of nodes that are not in the configuration elect nobody."""
    raft = campaigns(bare(1, configuration=FIVE))
    hears(raft, *(PreVoteResponse(f"x{n}", "n1", 1, n, 2, True, 1) for n in range(1, 9)))
    assert role_of(raft) is Role.PRE_CANDIDATE
    assert raft.dropped["vote that does not count"] == 8


def test_answers_of_an_older_campaign_elect_nobody() -> None:
    """When a candidate starts again, votes for its earlier term do not count any more (rule stale-vote)."""
    raft = campaigns(bare(1))
    hears(raft, PreVoteResponse("n2", "n1", 1, 102, 2, True, 1))
    assert (role_of(raft), raft.term) == (Role.CANDIDATE, 2)
    ticks(raft, 2 * ELECTION)
    hears(raft, PreVoteResponse("n2", "n1", 2, 102, 3, True, 2))
    assert (role_of(raft), raft.term) == (Role.CANDIDATE, 3)
    hears(raft, VoteResponse("n2", "n1", 2, 102, True))
    assert role_of(raft) is Role.CANDIDATE


def test_terms_do_not_climb_without_a_majority() -> None:
    """A node that gets no replies repeats its PreVote without raising its term."""
    raft = bare(1, term=3)
    sent = ticks(raft, 20 * ELECTION)
    assert raft.term == 3
    assert 10 <= sum(isinstance(message, PreVote) for message in sent) / 2 <= 20


def test_a_node_in_a_minority_returns_without_harm() -> None:
    """A node that was cut off follows the leader again in the old term: nobody steps down (rule disruptive-node)."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.isolate("n3")
    for _ in range(10 * ELECTION):
        network.tick()
        network.stabilize()
    network.heal()
    for _ in range(2 * HEARTBEAT):
        network.tick()
        network.stabilize()
    assert network["n1"].leads(1)
    assert network["n3"].raft.leader == "n1"


# -- the first election of a cluster


def test_a_cluster_forms_when_everybody_is_there() -> None:
    """An unformed cluster waits for its last member, then elects, and a majority suffices from then on."""
    network = Network(unformed("n1", "n2", "n3"))
    network["n3"].crash()
    for _ in range(6 * ELECTION):
        network.tick()
        network.stabilize()
    assert network.leader() is None
    network["n3"].start()
    for _ in range(20 * ELECTION):
        network.tick()
        network.stabilize()
        if network.leader() is not None:
            break
    leader = network.leader()
    assert leader is not None
    network.stabilize()
    assert all(node.raft.view.formed for node in network.running)
    leader.crash()
    for _ in range(20 * ELECTION):
        network.tick()
        network.stabilize()
    assert network.leader() is not None


def test_a_new_cluster_is_begun_after_a_while() -> None:
    """Empty nodes delay their first election, so that a cluster they have forgotten can find them. A single node does not."""
    listening = replace(TEST_CONFIG, forming_ticks=4 * ELECTION)
    network = Network(unformed("n1", "n2"), config=listening)
    for node in network.running:
        node.raft.look_for_leader()
    for _ in range(4 * ELECTION - 1):
        network.tick()
        network.stabilize()
    assert [node.campaigns for node in network.running] == [0, 0]
    for _ in range(3):
        network.tick()
        network.stabilize()
    assert network.leader() is not None

    network = Network(unformed("n1"), config=listening)
    network["n1"].raft.look_for_leader()
    network.tick()
    network.stabilize()
    assert network.leader() is not None


def test_node_that_hears_of_a_cluster_creates_no_other() -> None:
    """Such an empty node does not campaign, and votes only for candidates that have a log."""
    network = Network(unformed("n1", "n2", "n3"))
    network["n1"].raft.cluster_exists = True
    for _ in range(20 * ELECTION):
        network.tick()
        network.stabilize()
    assert network.leader() is None
    assert network["n1"].campaigns == 0
    network["n1"].raft.cluster_exists = False
    while network.leader() is None:
        network.tick()
        network.stabilize()
    network.stabilize()
    leader = network.leader()
    assert leader is not None
    wiped = next(node for node in network.running if node is not leader)
    wiped.raft.cluster_exists = True
    leader.crash()
    for _ in range(20 * ELECTION):
        network.tick()
        network.stabilize()
    assert network.leader() is not None


# -- disks that hang


def test_a_leader_on_a_hanging_disk_steps_down_and_does_not_campaign() -> None:
    """When a write takes longer than an election timeout the leader steps down, and campaigns again only when it is durable
    (rule hung-leader-disk)."""
    raft = leading(1)
    settle(raft)
    raft.propose(b"a")
    stuck = take(raft)
    for _ in range(ELECTION + 1):
        raft.tick()
        for peer in ("n2", "n3"):
            raft.step(HeartbeatResponse(peer, "n1", 2, INCARNATIONS[peer], 1))
        if raft.has_ready():
            raft.ready()
    assert role_of(raft) is Role.FOLLOWER
    for _ in range(5 * ELECTION):
        raft.tick()
    assert role_of(raft) is Role.FOLLOWER
    raft.step(TimeoutNow("n2", "n1", 2, 102))
    assert role_of(raft) is Role.FOLLOWER
    raft.persisted(stuck.number)
    campaigns(raft)


def test_batches_queued_behind_a_moving_disk_are_no_hang() -> None:
    """A leader stays while its disk is always busy but makes progress."""
    raft = leading(1)
    settle(raft)
    numbers = []
    for tick in range(6 * ELECTION):
        raft.propose(b"x")
        numbers.append(take(raft).number)
        raft.tick()
        for peer in ("n2", "n3"):
            raft.step(HeartbeatResponse(peer, "n1", 2, INCARNATIONS[peer], 1))
        if tick >= ELECTION // 2:
            raft.persisted(numbers.pop(0))
    assert role_of(raft) is Role.LEADER


# -- CheckQuorum


def test_a_leader_heard_by_acknowledgements_alone_stays() -> None:
    raft = leading(1)
    for _ in range(5):
        ticks(raft, ELECTION - 1)
        hears(raft, AppendResponse("n2", "n1", 2, 102, 2))
    assert role_of(raft) is Role.LEADER


def test_signs_of_life_are_not_counted_twice() -> None:
    """CheckQuorum needs new replies in each election timeout, so an isolated leader steps down within two."""
    raft = leading(1)
    ticks(raft, 2 * ELECTION)
    assert role_of(raft) is Role.FOLLOWER


def test_a_wiped_node_does_not_keep_a_leader() -> None:
    """A node without memory of its promises is no part of the quorum that a leader must hear."""
    raft = leading(1)
    for _ in range(2 * ELECTION):
        ticks(raft, 1)
        if role_of(raft) is Role.LEADER:
            hears(raft, HeartbeatResponse("n2", "n1", 2, 999, 1))
    assert role_of(raft) is Role.FOLLOWER


def test_an_uncertain_node_keeps_its_leader() -> None:
    """A node with an uncertain log tail counts for CheckQuorum: it cannot vote, and only a leader can repair it."""
    raft = leading(1)
    for _ in range(3 * ELECTION):
        ticks(raft, 1)
        hears(raft, HeartbeatResponse("n2", "n1", 2, 102, 1, False))
    assert role_of(raft) is Role.LEADER


# -- suspect nodes


def test_an_uncertain_node_takes_no_part() -> None:
    """A node with an uncertain log tail does not vote, campaign or count towards a commit."""
    raft = bare(1, 1, suspect=5)
    assert hears(raft, PreVote("n2", "n1", 1, 102, 2, 9, 9)) == [PreVoteResponse("n1", "n2", 1, 101, 2, False)]
    assert hears(raft, Vote("n2", "n1", 2, 102, 9, 9)) == [VoteResponse("n1", "n2", 2, 101, False)]
    assert ticks(raft, 4 * ELECTION) == []
    hears(raft, Append("n2", "n1", 2, 102, 2, 1, (), 0), TimeoutNow("n2", "n1", 2, 102))
    assert role_of(raft) is Role.FOLLOWER
    assert hears(raft, Heartbeat("n2", "n1", 2, 102, 0, 1)) == [HeartbeatResponse("n1", "n2", 2, 101, 1, False)]


def test_suspicion_ends_past_what_was_forgotten() -> None:
    """Within the same term, a node counts again once its durable log covers all it may have lost, and a commit of that term."""
    raft = bare(1, 2, term=2, suspect=4)
    hears(raft, Append("n2", "n1", 2, 102, 2, 2, (batch(3, 2),), 3))
    assert raft.uncertain_through == 4
    raft.step(Append("n2", "n1", 2, 102, 3, 2, (batch(4, 2),), 3))
    ready = take(raft)
    assert raft.uncertain_through == 4
    raft.persisted(ready.number)
    assert raft.uncertain_through is None


def test_suspicion_waits_for_a_commit_in_the_term_in_which_the_node_forgot() -> None:
    """The leader may have counted the lost entries. The tail stays uncertain until it reports a commit of this term."""
    raft = bare(1, 1, term=2, suspect=3)
    hears(raft, Append("n2", "n1", 2, 102, 2, 1, (batch(3, 2),), 2))
    assert raft.uncertain_through == 3
    hears(raft, Heartbeat("n2", "n1", 2, 102, 3, 1))
    assert raft.uncertain_through is None


def test_suspicion_ends_in_an_idle_cluster() -> None:
    """The commit index that a heartbeat brings is enough: no further append has to come."""
    raft = bare(1, term=1, suspect=1)
    assert hears(raft, Append("n2", "n1", 2, 102, 1, 1, (batch(2, 2),), 0)) == [
        AppendResponse("n1", "n2", 2, 101, 2, False)
    ]
    assert hears(raft, Heartbeat("n2", "n1", 2, 102, 2, 5)) == [HeartbeatResponse("n1", "n2", 2, 101, 5, True)]


def test_suspicion_ends_in_a_newer_term_though_the_log_stays_short() -> None:
    """A later leader has every committed entry. So one durable entry of its term ends the uncertainty, even in a
    shorter log."""
    raft = bare(1, 1, term=1, suspect=50)
    raft.step(Append("n2", "n1", 2, 102, 2, 1, (batch(3, 2),), 2))
    ready = take(raft)
    assert raft.uncertain_through == 50
    raft.persisted(ready.number)
    assert raft.uncertain_through is None
    assert raft.committed == 2


def test_a_leader_whose_first_entry_needs_an_uncertain_node_commits_it() -> None:
    """n3 elects n1 and then fails or lags. n1 needs n2 to commit, and n2 needs n1 to resolve its uncertain tail."""
    network = Network(formed("n1", "n2", "n3"))
    network.elect("n1")
    network.propose("n1", b"a", b"b")
    network.stabilize()
    n1, n2 = network["n1"], network["n2"]
    n1.crash()
    n2.crash()
    n2.disk.uncertain_through = n2.disk.last.index
    n2.disk.commit = 2
    del n2.disk.entries[2:]
    n1.start()
    n2.start()
    network.tick("n3", times=ELECTION)
    network.campaign("n1")
    while n1.raft.role is not Role.LEADER:
        network.deliver(network.flights[0])
    network["n3"].crash()
    for _ in range(2):
        network.stabilize()
        network.tick("n1", times=HEARTBEAT)
    network.stabilize()
    assert (n1.raft.committed, n2.raft.uncertain_through) == (n1.raft.last_index, None)


def test_suspicion_does_not_end_before_the_snapshot_that_ends_it_is_durable() -> None:
    """Until the snapshot is on disk, a crash would bring back the log with the uncertain tail."""
    raft = bare(1, 1, term=2, suspect=3)
    raft.step(Append("n2", "n1", 2, 102, 2, 1, (batch(3, 2),), 2))
    earlier = take(raft)
    raft.step(InstallSnapshot("n2", "n1", 2, 102, SnapshotMeta(9, 2, THREE)))
    raft.step(Heartbeat("n2", "n1", 2, 102, 9, 1))
    assert raft.uncertain_through == 3
    snapshot = take(raft)
    raft.step(Heartbeat("n2", "n1", 2, 102, 9, 2))
    raft.persisted(earlier.number)
    assert raft.uncertain_through == 3
    raft.persisted(snapshot.number)
    assert raft.uncertain_through is None


def test_an_uncertain_node_commits_nothing_of_older_terms_on_a_heartbeat() -> None:
    """Losing the tail may have brought back overwritten entries. A heartbeat commits only after an append has replaced them."""
    raft = bare(1, 3, 3, 3, term=5, suspect=3)
    raft.step(Heartbeat("n2", "n1", 5, 102, 3, 1))
    assert (raft.committed, raft.uncertain_through) == (0, 3)
    take(raft)
    raft.step(Append("n2", "n1", 5, 102, 1, 1, (batch(2, 5), batch(3, 5)), 0))
    raft.step(Heartbeat("n2", "n1", 5, 102, 3, 2))
    assert (raft.committed, raft.last_index) == (3, 3)


def test_acknowledgements_count_once_the_tail_is_certain() -> None:
    """The earlier acknowledgements then commit without another append."""
    raft = leading(1)
    settle(raft)
    hears(raft, HeartbeatResponse("n2", "n1", 2, 102, 1, False))
    raft.propose(b"a")
    settle(raft)
    hears(raft, AppendResponse("n2", "n1", 2, 102, 3, False))
    assert raft.committed == 2
    hears(raft, HeartbeatResponse("n2", "n1", 2, 102, 1, True))
    assert raft.committed == 3


def test_a_node_that_becomes_suspect_is_uncounted() -> None:
    """Once a node reports an uncertain tail, its earlier acknowledgements no longer count (rule uncertain-tail)."""
    raft = leading(1)
    settle(raft)
    raft.propose(b"a")
    number = take(raft).number
    raft.step(AppendResponse("n2", "n1", 2, 102, 3))
    raft.step(HeartbeatResponse("n2", "n1", 2, 102, 1, False))
    raft.persisted(number)
    raft.step(AppendResponse("n1", "n1", 2, 101, 3))
    assert raft.committed == 2


@pytest.mark.parametrize("last", [3, 7])
def test_an_uncertain_node_that_has_lost_more_is_probed_again(last: int) -> None:
    """The leader resends the lost entries, whether the node's log is now shorter or has older entries there."""
    raft = leading(1, 1)
    raft.propose(b"a")
    raft.propose(b"b")
    settle(raft)
    hears(raft, HeartbeatResponse("n2", "n1", 2, 102, 1, False), AppendResponse("n2", "n1", 2, 102, 5, False))
    raft.peer_lost("n2")
    settle(raft)
    hears(raft, AppendRejected("n2", "n1", 2, 102, 5, 2, 1, last, False))
    assert raft.progress()["n2"].match == 0
    raft.step(AppendRejected("n2", "n1", 2, 102, raft.progress()["n2"].next - 1, 2, 1, last, False))
    [append] = [message for message in settle(raft) if isinstance(message, Append)]
    assert [entry.index for entry in append.entries] == [3, 4, 5]


def test_a_wiped_nodes_acknowledgement_commits_nothing() -> None:
    """A node that returns with another incarnation gets the log, and its acknowledgements decide nothing (rule wiped-node)."""
    raft = leading(1)
    settle(raft)
    raft.propose(b"a")
    settle(raft)
    sent = hears(raft, AppendResponse("n2", "n1", 2, 999, 2), AppendResponse("n2", "n1", 2, 999, 3))
    assert raft.committed == 2
    assert raft.progress()["n2"].counts is False
    assert any(isinstance(message, Append) for message in sent)


def test_a_leader_that_was_elected_counts_nobody_from_before() -> None:
    """A re-elected leader ignores the acknowledgements of its earlier term (rules stale-self-ack, stale-ack)."""
    raft = leading(1)
    raft.propose(b"a")
    late = take(raft)
    raft.step_down()
    settle(raft)
    wins(raft, acknowledge=False)
    hears(raft, AppendResponse("n2", "n1", 2, 102, 3), *late.messages_after_persist)
    assert raft.committed == 2
    assert {progress.match for progress in raft.progress().values()} == {0}


def test_alone_in_its_cluster_a_node_leads_itself() -> None:
    """A single voter elects itself and commits what its own disk has, and only that (rule leader-self-ack)."""
    node = alone(voters=1)
    for _ in range(2 * ELECTION):
        node.raft.tick()
        node.settle()
    assert role_of(node.raft) is Role.LEADER
    node.held.persist = True
    node.raft.propose(b"a")
    node.settle()
    assert node.raft.committed == node.raft.last_index - 1
    node.persist()
    assert node.raft.committed == node.raft.last_index
