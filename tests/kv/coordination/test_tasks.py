"""Tasks, on one state machine and through the router."""

import pytest

from raftkv.kv.coordination import rows, task_namespaces, tasks
from raftkv.kv.replies import OK
from tests.kv.coordination.steps import claim, enqueue, serve, write
from tests.kv.driver import Driver
from tests.node.router.harness import RouterHarness


@pytest.fixture
def driver():
    driver = Driver()
    assert driver.write("RAFTKV.LEASE.GRANT 100000000", "RAFTKV.LEASE.GRANT 5000") == [1, 2]
    return driver


def show(driver, task_id, field="state"):
    return driver.run(f"RAFTKV.TASK.SHOW {task_id}")[field.encode()]


def test_tasks_are_claimed_by_priority_then_age_and_only_by_name(driver):
    """A task that the worker does not know neither reaches it nor blocks it."""
    for task_id, options, name in [
        ("unknown", "PRIORITY 9", "h"),
        ("low", "PRIORITY -1", "f"),
        ("a", "", "g"),
        ("gone", "", "f"),
        ("b", "", "f"),
        ("c", "", "g"),
        ("high", "PRIORITY 1", "g"),
        ("later", "DELAY 1000", "f"),
    ]:
        assert enqueue(driver, task_id, options, name) == 1
    assert driver.run("RAFTKV.TASK.CANCEL gone") == 1
    assert [*claim(driver, names="f g")] == ["high", "a", "b", "c", "low"]
    serve(driver, 999)
    assert claim(driver) == {}
    serve(driver, 1)
    assert [*claim(driver)] == ["later"]
    assert [*driver.run("RAFTKV.TASK.COUNTS")[b"q"].values()] == [0, 1, 6, 0, 0, 1]


def test_a_result_commits_once_with_its_writes_and_is_forgotten_with_its_id(driver):
    """FLUSHALL does not reach tasks, and a forgotten task leaves no row."""
    enqueue(driver, "a", "KEEP 2000")
    driver.run("FLUSHALL")
    complete = f"RAFTKV.TASK.COMPLETE a {claim(driver)['a']} 42 2 INCR n"
    assert driver.run(complete) == [b"done", None]
    assert driver.run(complete).code == "TASKLOST"
    assert (driver.run("GET n"), show(driver, "a", "result"), enqueue(driver, "a")) == (b"1", b"42", 0)
    serve(driver, 2000)
    assert list(driver.store.scan(rows.TASK_DATABASES, rows.prefix_end(rows.TASK_DATABASES))) == []
    assert enqueue(driver, "a") == 1


@pytest.mark.parametrize(
    "bad",
    [
        "3 LPUSH n x",
        "1 NOSUCH",
        "3 INCRBY n x",
        "1 PING",
        "9 GET n",
        "3 RAFTKV.LOCK.CHECK job 1",
        "4 RAFTKV.TASK.COMPLETE a 1 x",
        pytest.param(" ".join(["5 RAFTKV.TASK.ENQUEUE x q g y"] * 60_000), marks=pytest.mark.long),
    ],
    ids=lambda line: line[:25],
)
def test_a_failing_write_rolls_everything_back_and_fails_the_attempt(driver, bad):
    """Whether it fails to parse, fails to apply or exceeds the budget."""
    enqueue(driver, "a", "RETRIES 1")
    good = "2 INCR n 5 RAFTKV.TASK.ENQUEUE next q f x"
    state, error = driver.run(f"RAFTKV.TASK.COMPLETE a {claim(driver)['a']} 42 {good} {bad}")
    assert (state, show(driver, "a", "error")) == (b"scheduled", error)
    assert driver.run("GET n") is driver.run("RAFTKV.TASK.SHOW next") is None
    serve(driver, 625)
    assert driver.run(f"RAFTKV.TASK.COMPLETE a {claim(driver)['a']} 42 {good}") == [b"done", None]
    assert [*claim(driver)] == ["next"]


def test_the_end_of_a_lease_requeues_its_tasks_first_and_fences_them(driver):
    """That uses no retry."""
    enqueue(driver, "a")
    enqueue(driver, "b")
    stale = claim(driver, lease=2, count=1)["a"]
    serve(driver, 5000)
    fences = claim(driver)
    assert [*fences] == ["a", "b"]
    for line in ("COMPLETE a {} r 2 INCR n", "COMPLETE a {} r 1 NOSUCH", "FAIL a {} e", "RELEASE a {}", "CHECK a {}"):
        assert driver.run("RAFTKV.TASK." + line.format(stale)).code == "TASKLOST"
    assert driver.run("GET n") is None
    assert driver.run(f"RAFTKV.TASK.CHECK a {fences['a']}") == OK
    assert [each[0] for each in driver.run("RAFTKV.TASK.HELD 1 0")] == [b"a", b"b"]
    assert driver.run(f"RAFTKV.TASK.HELD 1 {fences['b']}") == []


def test_a_task_that_kills_workers_fails_without_its_neighbour(driver):
    """Both are claimed together until they are suspects."""
    enqueue(driver, "poison")
    enqueue(driver, "innocent")
    for _ in range(tasks.CRASHES_SURVIVED + 2):
        lease = driver.run("RAFTKV.LEASE.GRANT 5000")
        fences = claim(driver, lease)
        if [*fences] == ["innocent"]:
            driver.run(f"RAFTKV.TASK.COMPLETE innocent {fences['innocent']} r")
        driver.run(f"RAFTKV.LEASE.REVOKE {lease}")
    assert (show(driver, "poison"), show(driver, "innocent")) == (b"failed", b"done")
    assert show(driver, "poison", "error").startswith(b"gave up after 5 crashes")


def test_retries_back_off_and_run_out(driver):
    """A released attempt does not count, and a retry by hand starts over."""
    enqueue(driver, "a", "RETRIES 2 BACKOFF 1000")
    assert driver.run(f"RAFTKV.TASK.RELEASE a {claim(driver)['a']}") == OK
    for delay_ms in (1000, 2000):
        assert driver.run(f"RAFTKV.TASK.FAIL a {claim(driver)['a']} oops") == b"scheduled"
        serve(driver, delay_ms - 1)
        assert claim(driver) == {}
        serve(driver, delay_ms // 4 + 1)
    assert driver.run(f"RAFTKV.TASK.FAIL a {claim(driver)['a']} oops") == b"failed"
    assert show(driver, "a", "attempts") == 3
    assert driver.write("RAFTKV.TASK.CANCEL a", "RAFTKV.TASK.RETRY a", "RAFTKV.TASK.RETRY a") == [0, 1, 0]
    fence = claim(driver)["a"]
    assert driver.run("RAFTKV.TASK.CANCEL a") == 1
    assert driver.run(f"RAFTKV.TASK.COMPLETE a {fence} r").code == "TASKLOST"


def test_a_failure_may_choose_its_delay(driver):
    """It still uses up a retry."""
    enqueue(driver, "a", "RETRIES 1 BACKOFF 1")
    assert driver.run(f"RAFTKV.TASK.FAIL a {claim(driver)['a']} oops DELAY 900") == b"scheduled"
    serve(driver, 899)
    assert claim(driver) == {}
    serve(driver, 1)
    assert driver.run(f"RAFTKV.TASK.FAIL a {claim(driver)['a']} oops DELAY 900") == b"failed"


def test_a_postponed_task_shows_why_and_loses_nothing(driver):
    """It uses no attempt and no retry, and waits longer as it ages."""
    enqueue(driver, "a")
    for age_ms, delay_ms in ((0, 500), (3500, 1000)):
        serve(driver, age_ms)
        assert driver.run(f"RAFTKV.TASK.POSTPONE a {claim(driver)['a']} why") == OK
        assert [show(driver, "a", field) for field in ("attempts", "failures", "error")] == [0, 0, b"why"]
        serve(driver, delay_ms - 1)
        assert show(driver, "a") == b"scheduled"
        serve(driver, 1)
        assert show(driver, "a") == b"queued"


def test_a_task_is_deleted_only_in_the_expected_state(driver):
    """So a purge never deletes a task that has started or was retried since it was listed."""
    enqueue(driver, "a")
    enqueue(driver, "b")
    claim(driver, count=1)
    assert driver.write(*(f"RAFTKV.TASK.DELETE {each} queued" for each in "abb")) == [0, 1, 0]
    assert driver.run("RAFTKV.TASK.DELETE a running").code == "ERR"
    assert (claim(driver), driver.run("RAFTKV.TASK.SHOW b")) == ({}, None)


def test_each_time_of_a_schedule_fires_once(driver):
    """A new schedule does not catch up, and a clock far ahead uses up no time."""
    now = driver.now_ms
    assert enqueue(driver, "a", f"AT {now - 20} CRON s MISSED") == 0
    assert enqueue(driver, "b", f"AT {now - 10} CRON s MISSED") == 1
    assert enqueue(driver, "c", f"AT {now + 100_000} CRON s").code == "ERR"
    assert [enqueue(driver, each, f"AT {now} CRON s") for each in "de"] == [1, 0]


def test_the_list_is_paged_and_filtered(driver):
    """By id."""
    for each in "cabd":
        enqueue(driver, each)
    claim(driver, count=1)
    after, page = driver.run("RAFTKV.TASK.LIST COUNT 2 STATE queued")
    assert (after, [each[b"id"] for each in page]) == (b"b", [b"a", b"b"])
    after, page = driver.run("RAFTKV.TASK.LIST AFTER b STATE queued")
    assert (after, [each[b"id"] for each in page]) == (None, [b"d"])


def test_a_claim_seeks_past_the_tasks_taken_before(driver, monkeypatch):
    """Its scans start behind their tombstones, and read no backlog."""
    driver.write(*[f"RAFTKV.TASK.ENQUEUE {each} q f x" for each in range(200)])
    claim(driver, count=100)
    order = task_namespaces.OF_DATABASE[0].order
    [(head, _)] = driver.store.scan(order, rows.prefix_end(order), limit=1)
    scan, starts, seen = driver.store.scan, [], []

    def watched(start, end):
        starts.append(start)
        for row in scan(start, end):
            seen.append(row)
            yield row

    monkeypatch.setattr(driver.store, "scan", watched)
    assert [*claim(driver, count=1)] == ["100"]
    assert min(starts) > head
    assert len(seen) <= 2


def test_blocked_workers_and_producers_are_woken():
    """An enqueue inside a transaction wakes the worker that knows the name, and the result wakes the producer."""
    node = RouterHarness()
    node.lead()
    write(node, "SET k v")
    write(node, "RAFTKV.LEASE.GRANT 5000")
    for number, name in ((2, "other"), (3, "f")):
        node.router.open(number, "")
        assert write(node, f"RAFTKV.TASK.BCLAIM 0 1 5 1 q {name}", connection=number) == []
    assert write(node, "MULTI", "RAFTKV.TASK.ENQUEUE a q f x", "EXEC")[-1] == [1]
    assert write(node, "RAFTKV.TASK.WAIT a 1 0") == []
    [[attempt]] = node.answers(3)
    write(node, f"RAFTKV.TASK.COMPLETE a {attempt[1]} 42", connection=3)
    assert (node.answers(1)[-1][b"result"], node.answers(2)) == (b"42", [])


def test_tasks_that_are_due_together_are_not_scanned_repeatedly(driver, monkeypatch):
    """Each timer that fires continues behind the previous one."""
    driver.write(*[f"RAFTKV.TASK.ENQUEUE {each} q f x DELAY 1000" for each in range(100)])
    scan, seen = driver.store.scan, []
    monkeypatch.setattr(driver.store, "scan", lambda *bounds: (seen.append(row) or row for row in scan(*bounds)))
    serve(driver, 1000)
    assert len(seen) < 400
    assert len(claim(driver, count=1000)) == 100
