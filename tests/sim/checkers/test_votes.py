"""Which votes the checker lets a restored node forget."""

from types import SimpleNamespace

import pytest

from raftkv.raft.messages import Vote, VoteResponse
from raftkv.raft.types import HardState
from raftkv.sim.checkers.invariants import ClusterChecker
from raftkv.sim.env.clock import Schedule
from raftkv.sim.trace import Trace, Violation

NODE = "n1"
TERM = 2


@pytest.fixture
def checker():
    schedule = Schedule()
    return ClusterChecker(Trace(schedule), schedule)


def vote(checker, candidate):
    node = SimpleNamespace(
        name=NODE,
        wal=SimpleNamespace(hard_state=HardState(TERM, candidate)),
        replica=SimpleNamespace(raft=SimpleNamespace(uncertain_through=None)),
    )
    if candidate == NODE:
        checker.sends(node, Vote(NODE, "n2", TERM, 101, 1, 1))
    else:
        checker.sends(node, VoteResponse(NODE, candidate, TERM, 101, True))


def test_an_unfinished_campaign_may_be_forgotten_once(checker):
    vote(checker, NODE)
    checker.restored(SimpleNamespace(name=NODE))
    vote(checker, "n2")
    with pytest.raises(Violation, match="votes for n3 and n2"):
        vote(checker, "n3")


@pytest.mark.parametrize(
    ("candidate", "leaders", "restored"),
    [
        pytest.param(NODE, {TERM: NODE}, NODE, id="the campaign was won"),
        pytest.param("n3", {}, NODE, id="the vote was for another node"),
        pytest.param(NODE, {}, "n3", id="another node was restored"),
    ],
)
def test_other_votes_still_bind(checker, candidate, leaders, restored):
    vote(checker, candidate)
    checker.leaders.update(leaders)
    checker.restored(SimpleNamespace(name=restored))
    with pytest.raises(Violation, match=f"votes for n2 and {candidate}"):
        vote(checker, "n2")
