"""A task's absolute time follows the wall clocks, and its delay does not."""

import pytest

from raftkv.kv.batch import FORMAT_VERSION, Batch, WallOffsets, encode_batch
from tests.kv.coordination.steps import enqueue, serve, state_of, task_rows
from tests.kv.driver import Driver

HOUR_MS = 3_600_000


def step_clocks(driver, offset_ms):
    driver.apply(encode_batch(Batch(FORMAT_VERSION, driver.version, driver.now_ms, [], WallOffsets(offset_ms))))


@pytest.mark.parametrize(("version", "expected"), [(9, "queued"), (8, "scheduled")])
def test_a_time_that_passes_in_a_suspend_is_due(version, expected):
    driver = Driver(version=version)
    enqueue(driver, "at", f"AT {driver.now_ms + HOUR_MS}")
    enqueue(driver, "delayed", f"DELAY {HOUR_MS}")
    step_clocks(driver, 8 * HOUR_MS)
    assert (state_of(driver, "at"), state_of(driver, "delayed")) == (expected, "scheduled")


@pytest.mark.parametrize("offset_ms", [-HOUR_MS, HOUR_MS])
def test_an_idle_leader_queues_a_task_at_its_time_on_the_stepped_clocks(offset_ms):
    driver = Driver()
    at_ms = driver.now_ms + 2 * HOUR_MS
    enqueue(driver, "a", f"AT {at_ms} KEEP 1000")
    step_clocks(driver, offset_ms)
    serve(driver, 2 * HOUR_MS - offset_ms - 1)
    assert driver.run("RAFTKV.TASK.SHOW a")[b"due_ms"] == at_ms
    serve(driver, 1)
    assert (state_of(driver, "a"), driver.run("RAFTKV.TASK.CANCEL a")) == ("queued", 1)
    serve(driver, 1000)
    assert (task_rows(driver), driver.machine.next_expiry_ms) == ([], None)
