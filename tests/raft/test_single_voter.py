"""A sole voter waits only for its own disk, however slow that is."""

from raftkv.raft.ready import Role
from tests.raft.bare import ELECTION, bare, hears, role_of, take, ticks
from tests.raft.network import formed


def test_the_only_voter_leads_on_while_its_disk_hangs() -> None:
    """No other node could lead. If every write outlasted the election timeout, stepping down would prevent all commits."""
    raft = bare(configuration=formed("n1"))
    ticks(raft, 2 * ELECTION)
    for _ in range(3):
        raft.propose(b"a")
        slow = take(raft)
        for _ in range(2 * ELECTION):
            raft.tick()
        assert (role_of(raft), raft.term) == (Role.LEADER, 1)
        raft.persisted(slow.number)
        hears(raft, *slow.messages_after_persist)
        assert raft.committed == raft.last_index


def test_the_only_voter_waits_for_its_own_vote() -> None:
    raft = bare(configuration=formed("n1"))
    while role_of(raft) is not Role.CANDIDATE:
        raft.tick()
        while role_of(raft) is not Role.CANDIDATE and raft.has_ready():
            asked = take(raft)
            raft.persisted(asked.number)
            for message in asked.messages:
                raft.step(message)
    vote = take(raft)
    for _ in range(5 * ELECTION):
        raft.tick()
    raft.persisted(vote.number)
    hears(raft, *vote.messages_after_persist)
    assert (role_of(raft), raft.term) == (Role.LEADER, 1)
