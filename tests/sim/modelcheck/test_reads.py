"""The model checker finds no stale follower read, and finds one if any condition of the rule is dropped."""

import pytest

from raftkv.raft.old_copy import OldCopy
from raftkv.sim.modelcheck.explore import Bounds, Explorer
from tests.mutants.catalogue import named

LEADER = ("elect n1 n2 n3", "settle n1 n2 n3", "lose")
DEPOSED = (*LEADER, "n3 copy", "n3 timeout", "elect n2 n3", "settle n2 n3", "lose")
"""n2 has committed an entry with n3, and n1 still believes that it leads."""

PREFIXES = {
    "election": (*LEADER, "n1 propose", "n1>n2 Append", "n2>n1 AppendResponse", "lose", "n3 timeout", "n2 timeout"),
    "new leader": (*LEADER, "n3 timeout", "elect n2 n3"),
    "restored": (*DEPOSED, "n3 restore"),
    "wiped": (*DEPOSED, "n3 wipe", "n1 disconnect", "n2 disconnect"),
    "demoting the leader": (*LEADER, "n1 resign"),
    "demoting the followers": (*LEADER, "n1 change"),
    "promoting learners": (*LEADER, "n1 change", "settle n1 n2 n3", "lose", "n1 change"),
}
FEW_EVENTS = Bounds(timeouts=1, proposals=0, entries=7, crashes=0, slow_writes=0)


def explorer_at(prefix, bounds):
    explorer = Explorer(bounds)
    explorer.begin(prefix)
    return explorer


@pytest.mark.parametrize(
    "states", [pytest.param(400, marks=pytest.mark.long), pytest.param(30_000, marks=pytest.mark.exhaustive)]
)
@pytest.mark.parametrize("start", PREFIXES)
def test_no_follower_gets_a_stale_index(start, states):
    explorer = explorer_at(PREFIXES[start], Bounds(states=states, entries=7, changes=1, slow_writes=0))
    in_prefix = explorer.reads.answered
    violation = explorer.run().violation
    assert violation is None, "\n".join([violation.what, *violation.path])
    assert explorer.reads.answered > in_prefix


@pytest.mark.long
@pytest.mark.parametrize(
    ("mutant", "start"),
    [
        ("any_term_confirms_a_leader", "new leader"),
        ("a_new_leader_answers_a_follower_at_once", "election"),
        ("a_restored_node_confirms_a_leader", "restored"),
        ("a_wiped_node_confirms_a_leader", "wiped"),
        ("a_learner_confirms_a_leader", "demoting the leader"),
    ],
)
def test_each_condition_is_needed(mutant, start, monkeypatch):
    explorer = explorer_at(PREFIXES[start], FEW_EVENTS)
    named(mutant).plant(monkeypatch)
    assert explorer.run().violation.rule == "linearizable reads"


@pytest.mark.long
def test_a_restored_node_must_not_count_after_only_a_deposed_leader_caught_it_up(monkeypatch):
    explorer = explorer_at((*PREFIXES["restored"], "n1 propose"), FEW_EVENTS)
    monkeypatch.setattr(OldCopy, "is_term_current", lambda restored: True)
    assert explorer.run().violation.rule == "linearizable reads"
