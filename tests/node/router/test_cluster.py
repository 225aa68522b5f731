"""Under random faults, clients get correct replies in order, and every request is eventually answered."""

import random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.node.router.cluster import WEIGHTS, Cluster, Schedule, random_schedule
from tests.scale import scaled

EVENTS = st.tuples(st.sampled_from(sorted(WEIGHTS)), st.integers(0, (1 << 16) - 1))


@given(st.lists(EVENTS, max_size=120))
@settings(
    max_examples=scaled(40), deadline=None, suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large]
)
def test_replies_are_correct(schedule: Schedule) -> None:
    """Every acknowledged write is applied exactly once, definite failures never happen, order and linearizability hold, nothing is
    left waiting."""
    assert Cluster().run(schedule) == []


@pytest.mark.sample(25)
@pytest.mark.parametrize("seed", range(100))
@pytest.mark.long
def test_replies_are_correct_in_long_runs(seed: int) -> None:
    """The same, for longer schedules with the usual mix of events."""
    assert Cluster().run(random_schedule(random.Random(seed), 600)) == []


def test_the_runs_reach_what_they_are_for() -> None:
    """The schedules make every kind of outcome happen often enough to matter."""
    outcomes = {"ok": 0, "no": 0, "maybe": 0}
    roamed = retried = 0
    for seed in range(10):
        cluster = Cluster()
        cluster.run(random_schedule(random.Random(seed), 600))
        for client in cluster.history.clients:
            for operation in client.operations:
                outcomes[operation.outcome] += operation.kind != "PING"
        roamed += sum(roamer.sequence for roamer in cluster.roamers)
        retried += sum(roamer.retried for roamer in cluster.roamers)
    assert min(outcomes.values()) > 50
    assert outcomes["ok"] > max(outcomes["no"], outcomes["maybe"])
    assert min(roamed, retried) > 50
