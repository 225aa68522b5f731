"""The model checker passes on the Raft core, explores what it claims to, and finds mutants by a shortest path."""

import random

import pytest

from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.raft.messages import Message
from raftkv.raft.node import Raft
from raftkv.raft.types import EntryKind
from raftkv.sim.modelcheck.explore import STARTS, Bounds, Exploration, Explorer
from raftkv.sim.modelcheck.freeze import freeze, thaw
from raftkv.sim.modelcheck.node import CoreNode, Event, Step, covers, facts_of, first_state, step, value_of
from raftkv.sim.modelcheck.tables import CONFIGURATION, NODES
from raftkv.sim.trace import Violation
from tests.mutants.catalogue import named

NO_FAULTS = Bounds(crashes=0, heartbeats=0, slow_writes=0)
"""Two elections and a proposal, with no faults other than the network's."""

SMALL = Bounds()

CHANGING = Bounds(states=4_000, changes=2, entries=6, proposals=0, heartbeats=0, slow_writes=0)
"""A leader demotes the other nodes and promotes them again."""


def explored(start: str, bounds: Bounds) -> Exploration:
    """Run an exploration from a named start."""
    explorer = Explorer(bounds)
    explorer.begin(STARTS[start])
    return explorer.run()


@pytest.mark.sample(2)
@pytest.mark.long
@pytest.mark.parametrize("start", STARTS)
def test_no_rule_is_broken_within_the_small_bound(start: str) -> None:
    """Thousands of states around each start, with crashes and slow writes: every rule holds in all of them."""
    outcome = explored(start, Bounds(states=4_000))
    assert outcome.violation is None, "\n".join(outcome.violation.path)
    assert outcome.states >= 4_000
    assert outcome.elected > 100
    assert outcome.committed > 10 or start == "figure 8", "in figure 8 it takes long until something can be committed"


@pytest.mark.long
@pytest.mark.parametrize("start", ["leader", "old leader"])
def test_no_rule_is_broken_while_votes_are_taken_and_given_back(start: str) -> None:
    explorer = Explorer(CHANGING)
    explorer.begin(STARTS[start])
    outcome = explorer.run()
    assert outcome.violation is None, "\n".join(outcome.violation.path)
    logs = [[entry.kind for entry in facts.log] for facts in explorer.tables.facts]
    assert max(kinds.count(EntryKind.CONFIGURATION) for kinds in logs) >= 1


@pytest.mark.long
def test_a_bound_that_is_small_enough_is_explored_completely() -> None:
    """With one election and one proposal there is an end to what can happen, and all of it is explored."""
    outcome = explored("start", Bounds(timeouts=1, crashes=0, heartbeats=0, slow_writes=0))
    assert outcome.complete
    assert outcome.violation is None
    assert outcome.committed > 100


@pytest.mark.long
def test_one_exploration_is_like_another() -> None:
    """Nothing but the bounds decides what is explored, and in which order."""
    one, other = (explored("leader", Bounds(states=800)) for _ in range(2))
    assert (one.states, one.edges, one.depth, one.steps) == (other.states, other.edges, other.depth, other.steps)


FAULTS: dict[str, tuple[str, Bounds, str]] = {
    "vote_written_after_its_term": ("start", SMALL, "one vote a term"),
    "vote_never_written": ("start", SMALL, "one vote a term"),
    "answers_leave_before_they_are_durable": ("start", SMALL, "one vote a term"),
    "stepping_down_forgets_the_vote": ("start", SMALL, "one vote a term"),
    "votes_of_older_terms_count": ("late vote", NO_FAULTS, "election safety"),
    "any_answer_is_a_vote": ("start", SMALL, "election safety"),
    "entries_of_a_leader_carry_an_older_term": ("leader", SMALL, "log matching"),
    "entries_of_earlier_terms_are_counted": ("figure 8", NO_FAULTS, "leader completeness"),
    "an_append_cuts_what_follows_it": ("leader", NO_FAULTS, "leader completeness"),
    "a_rejection_moves_the_commit_index": (
        "old leader",
        Bounds(timeouts=1, heartbeats=0, slow_writes=0),
        "state machine safety",
    ),
    "the_commit_index_goes_back": ("start", NO_FAULTS, "no error"),
    "an_old_write_completes_a_new_entry": ("old leader", SMALL, "no error"),
    "an_old_rejection_counts": ("leader", SMALL, "no error"),
    "the_previous_entry_is_made_up": ("figure 8", NO_FAULTS, "log matching"),
    "a_leader_counts_itself_before_its_disk": ("leader", SMALL, "commit has a quorum"),
    "voters_change_without_a_joint_phase": ("leader", CHANGING, "leader completeness"),
}
"""For each mutant: the start, the bounds, and the broken rule ("no error" if the core itself raises)."""


@pytest.mark.long
@pytest.mark.parametrize("name", FAULTS)
@pytest.mark.sample(6)
def test_a_mutant_is_found(name: str) -> None:
    """With the fault, the exploration ends in a violation, and tells the way there."""
    start, bounds, rule = FAULTS[name]
    explorer = Explorer(bounds)
    explorer.begin(STARTS[start])
    with pytest.MonkeyPatch.context() as patch:
        named(name).plant(patch)
        outcome = explorer.run()
    assert outcome.violation is not None, f"{outcome.states} states of {name} found nothing"
    assert outcome.violation.rule == rule
    assert len(outcome.violation.path) > len(STARTS[start])


def test_a_counterexample_is_readable() -> None:
    """Each line of a counterexample shows one event and the node's state after it."""
    with pytest.MonkeyPatch.context() as patch:
        named("stepping_down_forgets_the_vote").plant(patch)
        found = explored("start", SMALL).violation
    assert found is not None
    assert found.path[0] == "n1 timeout -> n1 pre_candidate of term 0, log none, durable none, commit 0"
    assert found.path[-1] == "n2>n1 VoteResponse term=1 granted=True"


@pytest.mark.long
def test_a_core_survives_being_taken_apart() -> None:
    """On random walks, a node that is frozen and thawed before each event behaves like one that is not."""
    for seed in range(30):
        rng = random.Random(seed)
        alive = [
            CoreNode(thaw(first_state(name, CONFIGURATION).core), first_state(name, CONFIGURATION).disk, ())
            for name in NODES
        ]
        states = [first_state(name, CONFIGURATION) for name in NODES]
        sent: list[Message] = []
        for _ in range(60):
            at = rng.randrange(3)
            arriving = [message for message in sent if message.to == NODES[at]]
            event: Event | Message
            if arriving and rng.random() < 0.7:
                event = rng.choice(arriving)
            elif states[at].pending:
                event = Event.PERSIST
            else:
                event = (
                    Event.PROPOSE
                    if facts_of(alive[at]).role == "leader"
                    else Event.TIMEOUT
                    if rng.random() < 0.2
                    else Event.CRASH
                )
            expected = _lived(alive[at], event)
            made = step(states[at], event)
            assert made.facts == expected.facts
            assert sorted(map(repr, made.sent)) == sorted(map(repr, expected.sent))
            assert made.news == expected.news
            states[at] = made.state
            sent += made.sent


def _lived(node: CoreNode, event: Event | Message) -> Step:
    """Step a live node without freezing it. Its clock stands still, because the model checker does not age writes."""
    node.sent.clear()
    node.news.clear()
    node.happen(event)
    node.raft.ticks = 0
    return Step(first_state(NODES[0], CONFIGURATION), tuple(node.sent), tuple(node.news), facts_of(node))


@pytest.mark.long
def test_a_value_is_the_same_whenever_it_is_taken() -> None:
    """Freezing what was thawed gives the same value, in every role."""
    explorer = Explorer(Bounds(states=1_500))
    explorer.run()
    for state in explorer.tables.nodes:
        assert freeze(thaw(state.core)) == state.core
        node = CoreNode(thaw(state.core), state.disk, state.pending)
        assert value_of(node) == state
        assert covers(state, state)


def test_a_prefix_that_cannot_happen_is_refused() -> None:
    """An exploration begins where it was asked to, or not at all."""
    for line in ("n1 dance", "n1>n2 Vote", "elect n9", "n4 timeout"):
        with pytest.raises(InvalidRequest, match="no exploration can begin"):
            Explorer(SMALL).begin([line])


def test_a_bound_that_cannot_be_counted_is_refused() -> None:
    """What is left of a bound is kept as a digit, so a larger one is no exploration."""
    with pytest.raises(InvalidSettings, match="from 0 to 15"):
        Explorer(Bounds(timeouts=16))


def test_a_node_that_never_falls_silent_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """A core that always has something more to say is a violation, not an exploration without end."""
    monkeypatch.setattr(Raft, "has_ready", lambda raft: True)
    with pytest.raises(Violation, match="never stops"):
        step(first_state("n1", CONFIGURATION), Event.TIMEOUT)
