"""A learner that is the only electable node: when it campaigns, and what it counts as leader."""

from msgspec.structs import replace

from raftkv.raft.changes import Change, begin
from raftkv.raft.eligibility import LAST_RESORT_TIMEOUTS
from raftkv.raft.messages import (
    AppendResponse,
    HeartbeatResponse,
    Message,
    PreVote,
    PreVoteResponse,
    TimeoutNow,
    VoteResponse,
)
from raftkv.raft.node import Raft
from raftkv.raft.ready import Role
from raftkv.raft.types import Configuration, Member
from tests.raft.bare import ELECTION, INCARNATIONS, bare, campaigns, hears, role_of, settle, take, ticks
from tests.raft.network import formed

PATIENCE = LAST_RESORT_TIMEOUTS * ELECTION
LEARNER = formed("n2", "n3", "n4", learners=("n1",))


def asked(configuration: Configuration) -> Raft:
    """n1, which learns under `configuration`, has refused its vote to n4, whose log is older, and nobody has led for long."""
    raft = bare(1, 2, configuration=configuration)
    ticks(raft, PATIENCE)
    hears(raft, PreVote("n4", "n1", 1, 104, 2, 1, 1, 1))
    return raft


def leading(configuration: Configuration) -> Raft:
    """n1 leads term 3 by the votes of n2 and n3, which have said nothing since."""
    raft = campaigns(asked(configuration))
    hears(
        raft,
        *(PreVoteResponse(voter, "n1", 2, INCARNATIONS[voter], 3, True, raft.pre_vote_round) for voter in ("n2", "n3")),
    )
    hears(raft, VoteResponse("n2", "n1", 3, 102, True))
    assert role_of(raft) is Role.CANDIDATE, "its own vote does not count"
    hears(raft, VoteResponse("n3", "n1", 3, 103, True))
    assert role_of(raft) is Role.LEADER
    settle(raft)
    return raft


def acknowledges(raft: Raft, name: str) -> list[str]:
    """This peer has the whole log. Returns who is told to campaign then."""
    return orders(hears(raft, AppendResponse(name, "n1", raft.term, INCARNATIONS[name], raft.last_index)))


def orders(messages: list[Message]) -> list[str]:
    """Who is told to campaign."""
    return [message.to for message in messages if isinstance(message, TimeoutNow)]


def test_member_known_only_by_name_does_not_campaign() -> None:
    """Two nodes may have come under a name that was announced without an incarnation. A voter that has voted for one of them votes for the
    other as well, so both would lead the same term (rule wiped-node)."""
    unknown = replace(LEARNER, members=(Member("n1", 0, "n1:1"), *LEARNER.members[1:]))
    assert ticks(asked(unknown), 5 * PATIENCE) == []
    assert campaigns(asked(LEARNER))


def test_a_leader_without_a_vote_counts_nothing_of_its_own() -> None:
    """A non-voting leader does not count itself in a quorum, and transfers leadership after its first commit."""
    raft = leading(LEARNER)
    assert acknowledges(raft, "n2") == []
    assert raft.committed < raft.last_index
    assert acknowledges(raft, "n3") == ["n2"]
    assert raft.committed == raft.last_index
    raft.read_index(7)
    settle(raft)
    raft.step(HeartbeatResponse("n2", "n1", 3, 102, 2))
    assert not raft.has_ready()
    raft.step(HeartbeatResponse("n3", "n1", 3, 103, 2))
    assert [read.context for read in take(raft).reads] == [7]


def test_a_leader_without_a_vote_ends_the_joint_phase_first() -> None:
    """It completes the pending change, and then transfers leadership to one of the new voters."""
    before = formed("n2", "n3", "n4", learners=("n1", "n5"))
    raft = leading(begin(before, Change(voters=(Member("n5"),), removed=("n4",))))
    assert acknowledges(raft, "n2") == []
    assert raft.configuration.outgoing
    assert acknowledges(raft, "n3") == []
    assert not raft.configuration.outgoing
    assert acknowledges(raft, "n2") == []
    assert acknowledges(raft, "n5") == ["n2"]
