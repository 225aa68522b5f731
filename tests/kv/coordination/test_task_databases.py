"""Each database has its own tasks, and all of them see those from before machine version 9."""

import pytest

from raftkv.kv.coordination import rows
from raftkv.kv.coordination.schedules import REMOVED_AFTER_MS
from raftkv.kv.replies import NO_ARRAY
from tests.kv.coordination.steps import Database, claim, enqueue, serve
from tests.kv.driver import Driver, rows_of


def databases(version=9):
    """Return a driver with the leases 1 and 2, and clients of its databases 0 and 1."""
    driver = Driver(version=version)
    driver.write("RAFTKV.LEASE.GRANT 100000000", "RAFTKV.LEASE.GRANT 100000000")
    return driver, Database(driver, 0), Database(driver, 1)


def test_a_database_neither_sees_nor_claims_the_task_of_another():
    _, first, second = databases()
    enqueue(first, "a")
    profile = second.run("RAFTKV.TASK.SERVE 2 1 q f").decode()
    assert (claim(second), second.run(f"RAFTKV.TASK.TAKE 2 1 {profile}")) == ({}, NO_ARRAY)
    assert (second.state("a"), second.ids(), second.run("RAFTKV.TASK.COUNTS")) == (None, [], {})
    assert (second.run("RAFTKV.TASK.CANCEL a").code, second.run("RAFTKV.TASK.DELETE a queued")) == ("NOTASK", 0)
    assert (second.run("RAFTKV.TASK.BACKLOG"), first.run("RAFTKV.TASK.BACKLOG")) == ([], [[b"q", b"f", 1, 0]])
    assert [*claim(first)] == ["a"]


def test_equal_ids_in_two_databases_are_two_tasks_and_leave_no_row():
    driver, first, second = databases()
    assert [enqueue(each, "a", "DELAY 5 KEEP 1000") for each in (first, second, second)] == [1, 1, 0]
    serve(driver, 5)
    fences = [claim(each)["a"] for each in (first, second)]
    assert second.run(f"RAFTKV.TASK.COMPLETE a {fences[1]} r 2 INCR n") == [b"done", None]
    assert [(each.state("a"), each.run("GET n")) for each in (first, second)] == [(b"running", None), (b"done", b"1")]
    driver.run("RAFTKV.LEASE.REVOKE 1")
    assert (first.state("a"), first.run("RAFTKV.TASK.CANCEL a")) == (b"queued", 1)
    serve(driver, 1000)
    assert not [row for row, _ in rows_of(driver.store) if row.startswith(rows.TASK_DATABASES)]


def test_each_database_has_its_own_slots_and_schedules():
    driver, first, second = databases()
    for each in (first, second):
        assert (enqueue(each, "a", "LIMIT 1"), enqueue(each, "b", "LIMIT 1"), [*claim(each)]) == (1, 1, ["a"])
        assert [each.fire("s", driver.now_ms) for _ in range(2)] == [1, 0]


@pytest.mark.parametrize("command", ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"])
def test_no_flush_or_swap_affects_a_task(command):
    _, first, second = databases()
    enqueue(second, "a")
    second.run(command)
    assert (claim(first), [*claim(second)]) == ({}, ["a"])


def test_version_8_stores_the_same_rows_for_every_database():
    """Release 1.0.0 logs these commands without their database."""
    stored = []
    for number in (0, 1):
        driver = databases(version=8)[0]
        client = Database(driver, number)
        assert (enqueue(client, "a", "LIMIT 1"), client.fire("s", driver.now_ms), client.declare("s")) == (1, 1, {})
        client.run("RAFTKV.TASK.SERVE 1 1 q f")
        assert "a" in claim(Database(driver, 2))
        stored.append([row for row in rows_of(driver.store) if row[0].startswith(rows.HOME_TABLES)])
    assert stored[0] == stored[1]


def test_tasks_from_before_the_upgrade_go_on_in_any_database():
    """So does the profile of a worker that has registered before it."""
    driver, first, second = databases(version=8)
    profile = second.run("RAFTKV.TASK.SERVE 1 1 q f").decode()
    enqueue(second, "running")
    fence = claim(second)["running"]
    enqueue(second, "queued")
    enqueue(second, "delayed", "DELAY 5")
    driver.version = 9
    assert (enqueue(second, "queued"), enqueue(second, "new")) == (0, 1)
    serve(driver, 5)
    assert (second.ids(), second.queued(), first.queued()) == ([b"delayed", b"new", b"queued", b"running"], 3, 2)
    assert second.run("RAFTKV.TASK.BACKLOG") == [[b"q", b"f", 3, 1]]
    assert second.run(f"RAFTKV.TASK.COMPLETE running {fence} r") == [b"done", None]
    assert [each[0] for each in second.run(f"RAFTKV.TASK.TAKE 1 9 {profile}")] == [b"queued", b"new", b"delayed"]


def test_a_limit_holds_across_the_upgrade():
    driver, first, second = databases(version=8)
    for task_id, options in (("running", ""), ("waiting", ""), ("delayed", "DELAY 5")):
        enqueue(second, task_id, f"LIMIT 1 {options}")
    running = claim(second)
    driver.version = 9
    for task_id in ("new", "newer"):
        enqueue(second, task_id, "LIMIT 1")
    enqueue(first, "other", "LIMIT 1")
    for expected in ("waiting", "new", "delayed", "newer"):
        assert claim(second) == {}
        [(task_id, fence)] = running.items()
        second.run(f"RAFTKV.TASK.COMPLETE {task_id} {fence} r")
        running = claim(second)
        assert [*running] == [expected]
        if expected == "new":
            first.run(f"RAFTKV.TASK.COMPLETE other {claim(first)['other']} r")
            serve(driver, 5)


@pytest.mark.parametrize("declares", [False, True])
def test_a_schedule_continues_across_the_upgrade(declares):
    """No time is fired again, and one that was missed is."""
    driver, _, second = databases(version=8)
    fired_ms = driver.now_ms
    assert (second.fire("s", fired_ms), second.run(f"RAFTKV.TASK.DELETE s{fired_ms} queued")) == (1, 1)
    driver.version = 9
    if declares:
        second.declare("s")
        driver.pass_ms(REMOVED_AFTER_MS + 1)
        second.declare("s")
        assert not [row for row, _ in rows_of(driver.store) if row.startswith(rows.TASK_SCHEDULES)]
    assert (second.fire("s", fired_ms), second.fire("s", fired_ms + 1, "MISSED")) == (0, 1)
