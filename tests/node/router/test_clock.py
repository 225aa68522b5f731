"""When a leader writes the offsets of the wall clocks, and what waits for the log's clock."""

import structlog
from structlog.testing import capture_logs

from raftkv.node.replica.clock_drift import DriftLog
from tests.node.router.harness import WALL_MS, RouterHarness

HOUR = 3_600_000


def step(harness, step_ms, *nodes):
    for node in nodes:
        harness.clock.forget(node)
        harness.clock.observe(node, WALL_MS + harness.now_ms + step_ms, harness.now_ms)


def leading(**settings):
    harness = RouterHarness(**settings)
    harness.lead()
    harness.do("SET a 1")
    harness.commit()
    return harness


def test_an_idle_leader_records_a_step_of_the_majority_once():
    """One empty batch carries the new offset."""
    harness = leading()
    step(harness, HOUR, "n2", "n3")
    harness.pass_time(100)
    harness.pass_time(100)
    harness.do("SET a 1")
    assert [batch.offsets and batch.offsets.cluster_ms for batch in harness.batches()] == [None, HOUR, None]


def test_a_step_of_one_voter_is_recorded_with_the_next_write():
    """While nothing expires, it needs no batch of its own."""
    harness = leading()
    step(harness, HOUR, "n2")
    harness.pass_time(100)
    harness.do("SET a 1 PX 5000")
    [_, batch] = harness.batches()
    assert (batch.offsets.cluster_ms, batch.offsets.of("n2")) == (0, HOUR)


def test_a_read_waits_until_the_downtime_is_known():
    """Otherwise it could see a key that expired during the downtime."""
    harness = RouterHarness()
    harness.replica.versions.log_is_known = False
    harness.lead()
    harness.do("GET a")
    assert not harness.replica.contexts
    harness.replica.versions.log_is_known = True
    harness.pass_time(1)
    harness.confirm()
    assert harness.answers() == [None]


def test_skew_and_drift_are_logged_once():
    """Each change is one event, and so is its end."""
    harness = leading()
    with capture_logs() as logs:
        log = DriftLog(harness.clock, lambda: harness.replica.machine, structlog.get_logger())
        for step_ms in (0, HOUR, HOUR, 0):
            step(harness, step_ms, "n2", "n3")
            log.check()
    expected = [("clock_skew", -3600), ("clock_drift", 3600), ("clock_skew_ended", None), ("clock_drift_ended", None)]
    assert [(each["event"], each.get("seconds")) for each in logs] == expected


def drift_levels(harness):
    with capture_logs() as logs:
        log = DriftLog(harness.clock, lambda: harness.replica.machine, structlog.get_logger())
        step(harness, HOUR, "n2", "n3")
        log.check()
    return [each["log_level"] for each in logs if each["event"] == "clock_drift"]


def test_drift_needs_no_action():
    assert drift_levels(leading()) == ["info"]


def test_drift_is_not_logged_before_the_machine_version_is_known():
    """An empty node is at version 1 until it has applied a batch."""
    harness = leading()
    harness.replica.machine = RouterHarness().replica.machine
    assert drift_levels(harness) == []
