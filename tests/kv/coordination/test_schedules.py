"""The rows of schedules that were removed, and of barriers whose parties have died."""

import pytest

from raftkv.kv.coordination import schedules, task_namespaces
from raftkv.kv.coordination.schedules import ABANDONED_AFTER_MS, REMOVED_AFTER_MS
from tests.kv.coordination.steps import serve
from tests.kv.driver import Driver, rows_of


def fire(driver, schedule, task_id="t"):
    return driver.run(f"RAFTKV.TASK.ENQUEUE {task_id} q f x AT {driver.now_ms} CRON {schedule}")


def declare(driver, queue, name, schedule="", after=b""):
    return driver.run([b"RAFTKV.TASK.DECLARE", after, queue.encode(), name.encode(), schedule.encode()])


def recorded(driver):
    own = task_namespaces.OF_DATABASE[0]
    return [row for row, _ in rows_of(driver.store) if row.startswith((own.schedules, own.schedule_uses))]


def test_a_schedule_that_still_fires_is_not_forgotten():
    """Its workers may be of a release that declares nothing."""
    driver = Driver()
    fire(driver, "s")
    declare(driver, "q", "f", "s")
    driver.pass_ms(2 * REMOVED_AFTER_MS)
    assert fire(driver, "s", "first") == 1
    declare(driver, "q", "f")
    assert fire(driver, "s", "second") == 0


@pytest.mark.parametrize(("queue", "name"), [("q", "other"), ("other", "f")])
def test_the_schedule_of_another_application_is_kept_for_a_month(queue, name):
    """So is one that was never declared."""
    driver = Driver()
    fire(driver, "s")
    fire(driver, "undeclared")
    declare(driver, "q", "f", "s")
    driver.pass_ms(ABANDONED_AFTER_MS - 1)
    declare(driver, queue, name, "new")
    assert len(recorded(driver)) == 4
    assert declare(driver, "q", "g", "s") == [None, {}]
    driver.pass_ms(ABANDONED_AFTER_MS + 1)
    declare(driver, queue, name)
    assert recorded(driver) == []


def test_a_declaration_visits_one_page(monkeypatch):
    """Its cursor leads to the others."""
    monkeypatch.setattr(schedules, "PAGE", 2)
    driver = Driver()
    for schedule in "abc":
        fire(driver, schedule)
    assert declare(driver, "q", "f", "c") == [b"b", {}]
    assert declare(driver, "q", "f", "c", after=b"b") == [None, {}]
    assert len(recorded(driver)) == 6


@pytest.mark.parametrize(("version", "left"), [(2, 1), (3, 0)])
def test_the_gate_of_a_barrier_ends_with_its_last_party(version, left):
    """Version 2 keeps it."""
    driver, root = Driver(version=version), "raftkv/barriers/b/open/"
    driver.write("RAFTKV.LEASE.GRANT 500", "RAFTKV.LEASE.GRANT 5000", f"RAFTKV.REGISTRY.PUT {root}gate x")
    driver.write(*(f"RAFTKV.REGISTRY.PUT {root}party/{lease} 3 LEASE {lease}" for lease in (1, 2)))
    serve(driver, 1000)
    assert len(driver.run(f"RAFTKV.REGISTRY.RANGE {root} PREFIX")[2]) == 2
    serve(driver, 5000)
    assert len(driver.run(f"RAFTKV.REGISTRY.RANGE {root} PREFIX")[2]) == left
