"""Tests for the rows, the outages and the open loop's schedule, with a given clock."""

import math

import pytest

from raftkv_bench.cluster_load.interrupts import Interrupts
from raftkv_bench.cluster_load.phases import Keys, Load
from raftkv_bench.cluster_load.plan import Plan
from raftkv_bench.cluster_load.result import Outage
from raftkv_bench.cluster_load.timeline import Timeline


def started(**options):
    """Return a load that began at time 0, and its timeline."""
    plan = Plan(**options)
    timeline = Timeline(plan.duration_s, lambda row: None)
    load = Load(plan, Keys(plan, 0, "p:"), timeline, [0] * 16384, 5.0, Interrupts(), lambda now: 0)
    load.tick(0.0)
    return load, timeline


def test_an_open_loop_counts_latency_from_when_a_request_was_due():
    """A server that stalls for a second delays all 100 requests of that second, although there is one client."""
    load, timeline = started(clients=1, rate=100, reads_percent=100, duration_s=1)
    for _ in range(100):
        [request] = load.take(1.0)
        load.succeed(request, b"", 1.0)
    assert (load.take(1.0), load.is_exhausted, load.next_due) == ([], True, math.inf)
    timeline.finish(1.0, 0)
    [row] = timeline.seconds
    assert (row.rate, row.p50_ms, row.p99_ms) == pytest.approx((100, 500, 990), rel=0.01)


def test_requests_that_find_no_client_in_time_are_errors():
    load, timeline = started(rate=100)
    load.tick(7.0)
    assert timeline.errors == {"not sent": 200}
    assert load.take(7.0)[0].began == 2.0


def test_failed_requests_are_not_throughput():
    load, timeline = started(pipeline=3, duration_s=2)
    for request in load.take(0.1):
        load.fail(request, "CLUSTERDOWN there is no leader", True)
    load.tick(1.0)
    timeline.finish(2.0, 0)
    assert [(row.second, row.rate, row.p50_ms, row.errors) for row in timeline.seconds] == [
        (1, 0, None, 3),
        (2, 0, None, 0),
    ]
    assert (timeline.errors, timeline.outages) == ({"CLUSTERDOWN": 3}, [Outage(0.1, 2.0)])


@pytest.mark.parametrize("other", [(1, False), (0, True)], ids=["another group", "reads"])
def test_other_successes_do_not_end_an_outage(other):
    _, timeline = started()
    timeline.fail(timeline.begin(0, False, 1.0), "connection lost")
    timeline.answer(timeline.begin(*other, 1.1), 1.2)
    timeline.answer(timeline.begin(0, False, 1.3), 1.5)
    assert (timeline.longest_outage_s, timeline.outages) == (0.5, [Outage(1.0, 1.5)])


def test_a_pause_between_requests_is_no_outage():
    _, timeline = started()
    for now in (1.0, 4.0):
        timeline.answer(timeline.begin(0, False, now), now + 0.001)
    assert (timeline.longest_outage_s, timeline.outages) == (pytest.approx(0.001), [])


@pytest.mark.parametrize(("distribution", "share"), [("uniform", 0.01), ("zipfian", 0.19)])
def test_the_distribution_decides_how_hot_the_first_key_is(distribution, share):
    load, _ = started(keys=100, clients=1, pipeline=5_000, reads_percent=100, distribution=distribution)
    keys = [request.key for request in load.take(0.0)]
    assert keys.count(0) / len(keys) == pytest.approx(share, abs=0.04)
    assert max(keys) < 100
