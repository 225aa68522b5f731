"""The adaptive election timeout: when a follower gives up a silent leader early, and when it must not."""

import pytest
from msgspec.structs import replace

from raftkv.errors import InvalidSettings
from raftkv.raft.config import Config
from raftkv.raft.follower import LARGE_BACKLOG_BYTES
from raftkv.raft.messages import Append, Heartbeat, PreVote, PreVoteResponse, Vote
from raftkv.raft.pause import expect_pause
from raftkv.raft.ready import Role
from tests.raft.bare import THREE, bare, batch, hears, leading, ticks

SHORTEST, FIXED, HEARTBEAT = 15, 50, 5
ADAPTIVE = Config(min_election_ticks=SHORTEST)
BEAT = Heartbeat("n2", "n1", 1, 102, 0, 1)
PRE_VOTE = PreVote("n3", "n1", 1, 103, 2, 9, 1, 1)


def follow(raft, duration, beat=BEAT):
    for _ in range(duration // HEARTBEAT):
        ticks(raft, HEARTBEAT)
        hears(raft, beat)
    return raft


def follower(config=ADAPTIVE, **facts):
    return follow(bare(1, config=config, **facts), FIXED)


def silence_until_leader_is_lost(raft):
    return next(count for count in range(1, 2 * FIXED + 1) if ticks(raft, 1) or raft.leader is None)


def test_steady_heartbeats_shorten_the_timeout():
    """Until it expires the follower sticks to its leader. Then it grants PreVotes and campaigns."""
    raft = follower()
    ticks(raft, SHORTEST - 1)
    assert hears(raft, PRE_VOTE) == []
    ticks(raft, 1)
    assert hears(raft, PRE_VOTE) == [PreVoteResponse("n1", "n3", 1, 101, 2, True, 1)]
    ticks(raft, 1)
    assert (raft.role, raft.term) == (Role.PRE_CANDIDATE, 1)


def test_an_announced_pause_restores_the_fixed_timeout_for_a_while():
    """A leader that is about to copy a very large write warns its followers."""
    leader = leading()
    expect_pause(leader)
    assert {(each.commit, each.round) for each in ticks(leader, 1) if type(each) is Heartbeat} >= {(0, 0)}
    raft = follower()
    hears(raft, replace(BEAT, round=0))
    assert follow(raft, 9 * FIXED).election_timeout_ticks == FIXED
    assert follow(raft, 2 * FIXED).election_timeout_ticks == SHORTEST


@pytest.mark.parametrize(("pauses", "periods"), [(False, 1), (True, 3)])
def test_a_leader_waits_longer_for_followers_that_store_a_very_large_write(pauses, periods):
    """It still steps down if they stay silent."""
    leader = leading(config=ADAPTIVE)
    ticks(leader, FIXED)  # the first period counts the election's answers
    if pauses:
        expect_pause(leader)
    ticks(leader, periods * FIXED - 1)
    assert leader.role is Role.LEADER
    ticks(leader, 1)
    assert leader.role is Role.FOLLOWER


def test_a_fixed_timeout_is_left_alone():
    """So is that of a node which has hardly observed a leader yet."""
    assert silence_until_leader_is_lost(follower(Config())) >= FIXED
    assert silence_until_leader_is_lost(follow(bare(1, config=ADAPTIVE), 3 * HEARTBEAT)) >= FIXED


@pytest.mark.parametrize(("gap", "timeout"), [(6, 15), (8, 20), (14, 35)])
def test_a_long_gap_lengthens_the_timeout_for_a_while(gap, timeout):
    """The gap is forgotten after two windows."""
    raft = follower()
    ticks(raft, gap)
    hears(raft, BEAT)
    assert follow(raft, 29 * FIXED).election_timeout_ticks == timeout
    assert follow(raft, 31 * FIXED).election_timeout_ticks == SHORTEST


def test_the_timeout_never_exceeds_the_fixed_one():
    """Growing gaps raise it step by step, without a false alarm."""
    raft = follower()
    for gap in (14, 34):
        ticks(raft, gap)
        hears(raft, BEAT)
    assert (raft.election_timeout_ticks, raft.adaptive.false_alarms) == (FIXED, 0)


def test_a_lease_promise_is_never_shortened():
    """With lease reads on, the follower keeps its leader and refuses to vote for the whole fixed timeout."""
    raft = follower(configuration=replace(THREE, lease_reads=True, promise_ticks=FIXED))
    for _ in range(FIXED - 1):
        assert ticks(raft, 1) + hears(raft, PRE_VOTE, Vote("n3", "n1", 2, 103, 9, 1)) == []
        assert (raft.leader, raft.term, raft.election_timeout_ticks) == ("n2", 1, FIXED)


def test_a_leader_keeps_its_fixed_timers():
    """CheckQuorum and the length of a lease do not depend on the adaptive timeout."""
    raft = leading(1, config=ADAPTIVE)
    ticks(raft, 2 * FIXED - 1)
    assert (raft.role, raft.lease_ticks) == (Role.LEADER, ADAPTIVE.lease_ticks)


def test_a_leader_names_the_tick_of_its_next_heartbeat():
    """An idle runtime that delivered it late would make the gaps up to twice as long."""
    raft = leading(1, config=ADAPTIVE)
    ticks(raft, 2)
    assert ticks(raft, raft.adaptive_deadline - raft.ticks - 1) == []
    assert [type(message) for message in ticks(raft, 1)] == [Heartbeat, Heartbeat]


def test_a_paused_follower_listens_before_it_gives_up():
    """The leader gets one more heartbeat interval."""
    raft = follower()
    raft.paused(2 * SHORTEST)
    assert silence_until_leader_is_lost(raft) == 2 * SHORTEST + HEARTBEAT


def test_a_large_write_explains_a_silence():
    """The fixed timeout applies until the write is committed."""
    raft = follower()
    hears(raft, Append("n2", "n1", 1, 102, 1, 1, (batch(2, 1, bytes(LARGE_BACKLOG_BYTES)),), 1))
    assert silence_until_leader_is_lost(raft) >= FIXED
    raft = follower()
    hears(raft, Append("n2", "n1", 1, 102, 1, 1, (batch(2, 1),), 1))
    assert silence_until_leader_is_lost(raft) == SHORTEST


def test_false_alarms_back_off_exponentially():
    """The leader was deposed, and its late heartbeat shows that it was alive."""
    raft = follower()
    for term, backoff in ((1, 60 * FIXED), (2, 120 * FIXED)):
        old, new = replace(BEAT, term=term), replace(BEAT, term=term + 1)
        assert silence_until_leader_is_lost(raft) == SHORTEST
        hears(raft, new, old)
        assert follow(raft, backoff - HEARTBEAT, new).election_timeout_ticks == FIXED
        assert follow(raft, HEARTBEAT, new).election_timeout_ticks == SHORTEST
    assert raft.adaptive.false_alarms == 2


def test_a_real_outage_teaches_nothing():
    """A leader that returns after the fixed timeout was rightly replaced, so the next failover is as fast."""
    raft, new = follower(), Heartbeat("n3", "n1", 2, 103, 0, 1)
    ticks(raft, SHORTEST + 2)
    hears(follow(raft, FIXED, new), BEAT)
    assert (raft.election_timeout_ticks, raft.adaptive.false_alarms) == (SHORTEST, 0)


@pytest.mark.parametrize("shortest", [0, HEARTBEAT, FIXED + 1])
def test_the_lower_bound_is_checked(shortest):
    """It lies between the heartbeat interval and the fixed timeout."""
    with pytest.raises(InvalidSettings, match="min_election_ticks"):
        Config(min_election_ticks=shortest)
