"""A node whose directory may be an old copy: when it votes, when it counts, and when the mark ends."""

from copy import deepcopy

import pytest
from msgspec.structs import replace

from raftkv.errors import InvariantBroken
from raftkv.raft.messages import (
    Append,
    AppendRejected,
    Heartbeat,
    HeartbeatResponse,
    LogReport,
    PreVote,
    PreVoteResponse,
    Vote,
    VoteResponse,
)
from raftkv.raft.old_copy import POLL_TERM
from raftkv.raft.ready import Role
from raftkv.raft.types import SnapshotMeta
from tests.raft.bare import ELECTION, HEARTBEAT, INCARNATIONS, THREE, bare, batch, hears, leading, ticks
from tests.raft.network import TEST_CONFIG, Network, formed

FIVE = formed("n1", "n2", "n3", "n4", "n5")
WAIT = 3 * ELECTION


def restored(*terms, **facts):
    raft = bare(*terms, **facts)
    raft.mark_old_copy()
    return raft


def answer(sender, term, last_term, last_index, voters=("n1", "n2", "n3"), incarnation=None):
    report = LogReport(last_term, last_index, voters)
    return PreVoteResponse(sender, "n1", term, incarnation or INCARNATIONS[sender], POLL_TERM, False, 0, report)


def sole_voter(*learners, may_have_grown=False):
    """Return the copy of a sole voter that has just started."""
    config = replace(TEST_CONFIG, listen_ticks=WAIT - TEST_CONFIG.forming_ticks, may_have_grown=may_have_grown)
    raft = restored(1, config=config, configuration=formed("n1", learners=learners))
    raft.look_for_leader()
    return raft


def votes(raft, term, last_term, last_index):
    """Whether n1 grants n2 its vote."""
    sent = hears(raft, Vote("n2", "n1", term, 102, last_index, last_term))
    [response] = [message for message in sent if isinstance(message, VoteResponse)]
    return response.granted


def run(network, timeouts=8):
    for _ in range(timeouts * ELECTION):
        network.tick()
        network.stabilize()


def test_no_vote_until_every_voter_has_answered():
    """The silent voter may be the only one with what this node forgot."""
    raft = restored(1)
    hears(raft, answer("n2", 1, 1, 1))
    assert not votes(raft, 2, 1, 1)
    hears(raft, answer("n3", 1, 1, 1))
    assert votes(raft, 3, 1, 1)


def test_a_vote_goes_only_to_the_newest_log():
    """The candidate's log is newer than this node's, and older than the third voter's."""
    raft = restored(1)
    hears(raft, answer("n2", 1, 1, 2), answer("n3", 1, 1, 5))
    assert not votes(raft, 2, 1, 2)
    assert votes(raft, 3, 1, 5)


def test_a_vote_needs_a_term_above_all_answers():
    """This node may have voted for n3 in term 4."""
    raft = restored(1)
    hears(raft, answer("n2", 3, 1, 1), answer("n3", 4, 1, 1))
    assert not votes(raft, 4, 1, 1)
    assert votes(raft, 5, 1, 1)


def test_a_late_vote_does_not_revive_a_forgotten_campaign():
    """This node's request of term 2 reaches n3 only after the restore and the poll."""
    raft = restored(1)
    hears(raft, answer("n2", 1, 1, 1), answer("n3", 1, 1, 1))
    assert votes(raft, 2, 1, 1)
    hears(raft, VoteResponse("n3", "n1", 2, 103, True))
    assert raft.role is Role.FOLLOWER


def test_a_wiped_voter_does_not_answer_for_its_predecessor():
    """Its empty log says nothing about what the member had."""
    raft = restored(1)
    hears(raft, answer("n2", 1, 1, 1), answer("n3", 0, 0, 0, incarnation=999))
    assert not votes(raft, 2, 1, 1)


def test_voters_added_since_the_copy_must_answer():
    """A write may have been committed on this node, n4 and n5 alone."""
    raft = restored(1)
    hears(raft, answer("n2", 1, 1, 4, FIVE.voters), answer("n3", 1, 1, 4, FIVE.voters))
    assert not votes(raft, 2, 1, 4)
    assert {message.to for message in ticks(raft, HEARTBEAT)} == {"n2", "n3", "n4", "n5"}


def test_a_sole_voter_waits_before_it_elects_itself():
    raft = sole_voter()
    ticks(raft, WAIT - 1)
    assert raft.role is Role.FOLLOWER
    ticks(raft, HEARTBEAT + 1)
    assert raft.role is Role.LEADER


def test_a_sole_voter_whose_cluster_may_have_grown_waits_for_a_newer_member():
    raft = sole_voter(may_have_grown=True)
    ticks(raft, 10 * WAIT)
    assert raft.role is Role.FOLLOWER
    hears(raft, answer("n2", 1, 1, 9, voters=("n1", "n2")))
    assert votes(raft, 2, 1, 9)


def test_a_sole_voter_waits_before_it_votes_for_a_former_voter():
    """n2 does not know that its demotion was committed, nor that voters were added since."""
    raft = sole_voter("n2")
    hears(raft, answer("n2", 1, 1, 1, voters=("n1",)))
    assert not votes(raft, 2, 1, 1)


def test_a_sole_voter_votes_at_once_when_the_newer_voters_have_answered():
    raft = sole_voter()
    hears(raft, answer("n2", 1, 1, 9, voters=("n1", "n2")))
    assert votes(raft, 2, 1, 9)


def test_a_sole_voter_that_is_not_marked_does_not_wait():
    raft = bare(
        1, config=replace(TEST_CONFIG, listen_ticks=WAIT - TEST_CONFIG.forming_ticks), configuration=formed("n1")
    )
    raft.look_for_leader()
    ticks(raft, HEARTBEAT)
    assert raft.role is Role.LEADER


def test_a_sole_voter_waits_again_after_it_has_heard_a_leader():
    """The leader has failed before it sent the entries that name the other voters."""
    raft = sole_voter()
    ticks(raft, WAIT - 1)
    hears(raft, Heartbeat("n2", "n1", 2, 102, 5, 1))
    ticks(raft, WAIT - 1)
    assert (raft.role, raft.term) == (Role.FOLLOWER, 2)


@pytest.mark.parametrize("learners", [(), ("n2",)])
def test_a_sole_voter_waits_for_the_voters_that_a_peer_reports(learners):
    """n2 is new, or has replaced the learner that the copy knows."""
    raft = sole_voter(*learners)
    raft.old_copy.met("n2")
    assert {message.to for message in ticks(raft, HEARTBEAT)} == {"n2"}
    hears(raft, answer("n2", 2, 2, 9, incarnation=999))
    assert {message.to for message in ticks(raft, 4 * WAIT)} == {"n2", "n3"}
    assert raft.role is Role.FOLLOWER


def test_a_sole_voter_does_not_wait_for_a_standby_with_a_newer_log():
    """The operator may go back to a snapshot on purpose."""
    raft = sole_voter("n2")
    hears(raft, answer("n2", 1, 1, 9, voters=("n1",)))
    ticks(raft, WAIT + HEARTBEAT)
    assert raft.role is Role.LEADER


def test_version_1_voters_answer_with_their_pre_votes():
    """Their refusal of a poll has no log position."""
    raft = restored(1)
    hears(raft, *(PreVoteResponse(node, "n1", 1, INCARNATIONS[node], POLL_TERM, False) for node in ("n2", "n3")))
    assert raft.old_copy.unanswered() == ["n2", "n3"]
    first, second = hears(raft, PreVote("n3", "n1", 1, 103, 2, 1, 1), PreVote("n2", "n1", 1, 102, 2, 3, 1))
    assert (first.granted, second.granted) == (False, True)


def test_no_campaign_without_the_newest_log():
    """Its own vote follows the same rules as any other."""
    raft = restored(1)
    hears(raft, answer("n2", 1, 1, 1), answer("n3", 1, 1, 2))
    assert {message.campaign_term for message in ticks(raft, 4 * ELECTION)} == {POLL_TERM}


def test_a_poll_is_answered_under_a_leader():
    """Unlike a PreVote, which a node that hears a leader ignores."""
    raft = leading(1)
    [response] = hears(raft, PreVote("n2", "n1", 1, 102, POLL_TERM, 1, 1))
    assert (response.term, response.granted, response.log) == (2, False, LogReport(2, 2, THREE.voters))
    assert raft.role is Role.LEADER


def test_a_deposed_leader_cannot_count_the_copy():
    """This node elected n3 in term 2 and forgot it. With its acknowledgements n2 would commit in term 1."""
    raft = restored(1)
    [response] = hears(raft, answer("n2", 1, 1, 2), Append("n2", "n1", 1, 102, 1, 1, (batch(2, 1),), 1))
    assert not response.counts
    for _ in range(4 * ELECTION):
        ticks(raft, 1)
        assert hears(raft, answer("n2", 1, 1, 2), Heartbeat("n2", "n1", 1, 102, 1, 1)) == [
            HeartbeatResponse("n1", "n2", 1, 101, 1, False)
        ]
    hears(raft, answer("n3", 2, 2, 2))
    ticks(raft, 1)
    assert (raft.term, raft.counts) == (2, False)


def test_the_mark_lasts_until_the_log_reaches_the_match_index():
    """The leader may commit up to 3 on the strength of an acknowledgement that this node forgot."""
    raft = restored(1)
    hears(raft, answer("n2", 1, 1, 3), answer("n3", 1, 1, 1), Append("n2", "n1", 1, 102, 3, 1, (), 1))
    hears(raft, Append("n2", "n1", 1, 102, 1, 1, (batch(2, 1),), 1))
    ticks(raft, 1)
    assert not raft.counts
    hears(raft, Append("n2", "n1", 1, 102, 2, 1, (batch(3, 1),), 1))
    ticks(raft, 1)
    assert raft.counts


def test_an_idle_leader_is_asked_for_an_append():
    """A mark that is set while the node follows must end without a write."""
    raft = restored(1, 1)
    assert isinstance(hears(raft, Heartbeat("n2", "n1", 1, 102, 2, 1))[0], AppendRejected)


@pytest.mark.parametrize("compacted", [False, True])
def test_a_leader_catches_the_copy_up_but_it_counts_only_once_every_voter_has_answered(compacted):
    """The leader's match index is beyond the copy's log."""
    network = Network(FIVE)
    network.elect("n1")
    n1, n2 = network["n1"], network["n2"]
    copy = deepcopy(n2.disk)
    network.propose("n1", b"a", b"b")
    network.stabilize()
    if compacted:
        n1.compact(3)
    network["n5"].crash()
    n2.crash()
    n2.disk = copy
    n2.start()
    n2.raft.mark_old_copy()
    run(network, 3)
    assert n2.machine == n1.machine
    assert not n2.raft.counts
    network["n5"].start()
    run(network, 3)
    assert n2.raft.counts


@pytest.mark.parametrize("names", [("n1",), ("n1", "n2"), ("n1", "n2", "n3")])
def test_a_cluster_of_copies_starts_by_itself(names):
    """Every node was moved to a new disk, and only the last has the newest entry."""
    network = Network(formed(*names))
    network.elect(names[-1])
    network.isolate(names[-1])
    [entry] = network.propose(names[-1], b"last")
    network.heal()
    for node in network.running:
        node.crash()
        node.start()
        node.raft.mark_old_copy()
    run(network)
    assert all(node.raft.counts and node.machine.index > entry.index for node in network.running)
    assert network.oracle.applied[entry.index] == entry


def test_the_error_about_a_lost_commit_does_not_promise_that_an_ephemeral_node_keeps_its_data():
    raft = bare(1, 1, committed=2)
    with pytest.raises(InvariantBroken, match="An ephemeral node loses its data"):
        raft.step(Append("n2", "n1", 2, 102, 1, 1, (batch(2, 2),), 2))


@pytest.mark.parametrize("compacted", [False, True])
def test_an_intact_node_stops_before_it_loses_a_committed_entry(compacted):
    """An undetected copy elected a leader that lacks entry 2."""
    raft = bare(begin=SnapshotMeta(2, 1, THREE)) if compacted else bare(1, 1, committed=2)
    with pytest.raises(InvariantBroken, match="old copy"):
        raft.step(Append("n2", "n1", 2, 102, 1, 1, (batch(2, 2), batch(3, 2)), 3))
    assert (raft.last_index, raft.log.last_term) == (2, 1)
