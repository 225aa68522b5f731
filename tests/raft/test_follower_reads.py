"""A leader gives a peer a read index without heartbeats only if the two form a quorum in the leader's term."""

import pytest
from msgspec.structs import replace

from raftkv.raft.membership import encode_configuration
from raftkv.raft.messages import AppendResponse
from raftkv.raft.types import EntryKind, TermConfirmation
from tests.raft.bare import INCARNATIONS, bare, hears, leading, settle
from tests.raft.network import formed


def index_for(leader, peer):
    return leader.read_index_for(peer, TermConfirmation(leader.term, INCARNATIONS[peer]))


def test_a_follower_gets_the_commit_index_and_nothing_is_sent():
    raft = leading(1)
    raft.propose(b"not committed")
    settle(raft)
    assert (index_for(raft, "n2"), raft.last_index) == (2, 3)
    assert not raft.has_ready()


def test_another_term_confirms_nothing():
    raft = leading(1)
    for term in (raft.term - 1, raft.term + 1):
        assert raft.read_index_for("n2", TermConfirmation(term, INCARNATIONS["n2"])) is None


def test_a_wiped_node_confirms_nothing():
    raft = leading(1)
    assert raft.read_index_for("n2", TermConfirmation(raft.term, 999)) is None


def test_a_node_that_may_have_lost_data_confirms_nothing():
    raft = bare(1)
    assert raft.confirm_term() == TermConfirmation(1, INCARNATIONS["n1"])
    raft.mark_old_copy()
    assert raft.confirm_term() is None
    assert bare(1, suspect=2).confirm_term() is None


def test_a_leader_answers_from_its_first_commit_until_it_steps_down():
    raft = leading(1, acknowledge=False)
    assert index_for(raft, "n2") is None
    hears(raft, AppendResponse("n3", "n1", raft.term, INCARNATIONS["n3"], 2))
    assert index_for(raft, "n2") == 2
    raft.step_down()
    assert index_for(raft, "n2") is None


@pytest.mark.parametrize(
    ("voters", "outgoing", "replaced", "answered"),
    [
        ("n1 n2 n3", "", "", "n2 n3"),
        ("n1 n2", "", "", "n2"),
        ("n1 n2 n3 n4", "", "", ""),
        ("n1 n2 n3 n4 n5", "", "", ""),
        ("n2 n3 n4", "", "", ""),
        ("n1 n2 n4", "n1 n2 n3", "", "n2"),
        ("n1 n4 n5", "n1 n2 n3", "", ""),
        ("n1 n2 n3", "n1 n2 n3", "n3", "n2"),
    ],
)
def test_the_two_must_be_a_quorum_of_the_newest_configuration(voters, outgoing, replaced, answered):
    learners = tuple(node for node in INCARNATIONS if node not in voters)
    configuration = replace(
        formed(*voters.split(), learners=learners), outgoing=tuple(outgoing.split()), replaced=tuple(replaced.split())
    )
    raft = leading(1)
    raft.append(EntryKind.CONFIGURATION, encode_configuration(configuration))
    assert [node for node in INCARNATIONS if index_for(raft, node) is not None] == answered.split()
