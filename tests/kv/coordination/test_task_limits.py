"""Limits on the running tasks of one key, and on how many start in a period."""

import pytest

from raftkv.kv.replies import OK
from tests.kv.coordination.steps import claim, enqueue, serve, state_of, task_rows
from tests.kv.driver import Driver


def with_leases(**options):
    driver = Driver(**options)
    driver.write("RAFTKV.LEASE.GRANT 100000000", "RAFTKV.LEASE.GRANT 100000000")
    return driver


def test_no_more_tasks_of_a_key_run_than_its_limit():
    """Across workers. Other keys and unlimited tasks pass those that wait, and a free slot goes by priority."""
    driver = with_leases()
    for task_id, options in [
        ("a", "LIMIT 2"),
        ("b", "LIMIT 2"),
        ("c", "LIMIT 2"),
        ("other", "LIMIT 1 KEY k"),
        ("free", ""),
    ]:
        enqueue(driver, task_id, options)
    fences = claim(driver)
    enqueue(driver, "urgent", "LIMIT 2 PRIORITY 1")
    assert ([*fences], claim(driver, lease=2)) == (["a", "b", "other", "free"], {})
    driver.run(f"RAFTKV.TASK.COMPLETE a {fences['a']} r")
    assert [*claim(driver, lease=2)] == ["urgent"]


def test_an_interrupted_task_keeps_its_turn():
    """The end of its lease does not hand its slot to a later task."""
    driver = with_leases()
    for each in "ab":
        enqueue(driver, each, "LIMIT 1")
    claim(driver)
    driver.run("RAFTKV.LEASE.REVOKE 1")
    assert [*claim(driver, lease=2)] == ["a"]


def test_a_limit_covers_the_queues_of_its_scope():
    """A task that gets a slot is claimed from its own queue. Another scope has its own slots."""
    driver = with_leases()
    for task_id, queue, scope in [("a", "q", ""), ("b", "mail", " SCOPE q"), ("c", "mail", "")]:
        driver.run(f"RAFTKV.TASK.ENQUEUE {task_id} {queue} f x LIMIT 1{scope}")
    assert [each[0] for each in driver.run("RAFTKV.TASK.CLAIM 1 9 1 mail f")] == [b"c"]
    driver.run("RAFTKV.TASK.CANCEL a")
    assert [each[0] for each in driver.run("RAFTKV.TASK.CLAIM 1 9 1 mail f")] == [b"b"]


def test_an_urgent_task_takes_the_slot_of_the_queued_task_that_would_start_last():
    """That one is next in line again. A task of the same priority takes no slot."""
    driver = with_leases()
    for task_id, priority in [("a", -1), ("middle", 0), ("b", -1), ("c", -1), ("urgent", 100)]:
        enqueue(driver, task_id, f"LIMIT 3 PRIORITY {priority}")
    enqueue(driver, "free", "PRIORITY 1")
    fences = claim(driver)
    assert [*fences] == ["urgent", "free", "middle", "a"]
    driver.run(f"RAFTKV.TASK.COMPLETE urgent {fences['urgent']} r")
    assert [*claim(driver)] == ["b"]


def test_an_urgent_task_with_a_lower_limit_takes_several_slots():
    driver = with_leases()
    for task_id, options in [("a", "LIMIT 2"), ("b", "LIMIT 2"), ("urgent", "LIMIT 1 PRIORITY 1")]:
        enqueue(driver, task_id, options)
    assert [*claim(driver, count=1)] == ["urgent"]
    assert [*claim(driver)] == ["a"]


@pytest.mark.parametrize("version", [8, 9])
def test_a_task_from_before_version_9_keeps_its_slot(version):
    driver = with_leases(version=8)
    enqueue(driver, "old", "LIMIT 1")
    driver.version = version
    enqueue(driver, "urgent", "LIMIT 1 PRIORITY 1")
    assert [*claim(driver)] == ["old"]


def test_a_slot_with_a_period_is_free_that_long_after_the_claim():
    """Neither earlier because the attempt has ended, nor later because it has not. A retry needs a slot too."""
    driver = with_leases()
    for task_id in "abc":
        enqueue(driver, task_id, "LIMIT 2 PER 1000 RETRIES 1 BACKOFF 0 KEEP 1000")
    serve(driver, 5000)  # the time in the queue does not count
    first = claim(driver, count=1)
    serve(driver, 300)
    assert [*first, *claim(driver)] == ["a", "b"]
    assert driver.run(f"RAFTKV.TASK.FAIL a {first['a']} e") == b"queued"
    for wait_ms, expected in [(699, []), (1, ["c"]), (299, []), (1, ["a"])]:
        serve(driver, wait_ms)
        assert [*claim(driver)] == expected
    assert [state_of(driver, each) for each in "abc"] == ["running"] * 3
    driver.write(*(f"RAFTKV.TASK.CANCEL {each}" for each in "abc"))
    serve(driver, 1000)
    assert task_rows(driver) == []


def test_a_task_that_is_cancelled_before_its_claim_uses_no_allowance():
    driver = with_leases()
    for task_id in "ab":
        enqueue(driver, task_id, "LIMIT 1 PER 1000")
    driver.run("RAFTKV.TASK.CANCEL a")
    assert [*claim(driver)] == ["b"]


@pytest.mark.parametrize("request_form", ["RELEASE a {}", "POSTPONE a {} why"])
@pytest.mark.parametrize("is_unstarted", [False, True])
def test_a_task_that_is_given_back_uses_its_allowance_unless_it_is_unstarted(request_form, is_unstarted):
    driver = with_leases()
    enqueue(driver, "a", "LIMIT 1 PER 5000")
    request = request_form.format(claim(driver)["a"])
    serve(driver, 300)
    assert driver.run(f"RAFTKV.TASK.{request}{' UNSTARTED' * is_unstarted}") == OK
    serve(driver, 500)
    assert [*claim(driver)] == ["a"] * is_unstarted


@pytest.mark.parametrize("held_ms", [300, 1300])
def test_the_slot_of_an_unstarted_task_is_freed_once(held_ms):
    """Whether it is returned within its period or after that."""
    driver = with_leases()
    for task_id in "abc":
        enqueue(driver, task_id, "LIMIT 1 PER 1000")
    fence = claim(driver)["a"]
    serve(driver, held_ms)
    driver.run(f"RAFTKV.TASK.RELEASE a {fence} UNSTARTED")
    for wait_ms, expected in [(0, ["a"]), (999, []), (1, ["b"])]:
        serve(driver, wait_ms)
        assert [*claim(driver)] == expected


def with_backlog(options, count=6):
    driver = with_leases()
    for number in range(count):
        enqueue(driver, f"t{number}", f"{options} ADJUSTABLE KEEP 1000")
    return driver


@pytest.mark.parametrize("per_ms", [0, 1000])
@pytest.mark.parametrize("limit", [1, 5])
def test_a_declared_limit_holds_for_the_tasks_that_wait(limit, per_ms):
    """Also for those that have a slot already. They keep their order."""
    driver = with_backlog("LIMIT 3 PER 1000")
    assert driver.run(f"RAFTKV.TASK.LIMITS 1 q f {limit} {per_ms}") == 0
    assert [*claim(driver)] == [f"t{number}" for number in range(limit)]
    serve(driver, 1000)
    assert len(claim(driver)) == (1 if per_ms else 0)


@pytest.mark.parametrize("per_ms", [400, 700, 3000])
def test_a_declared_period_counts_from_the_earlier_claims(per_ms):
    driver = with_backlog("LIMIT 1 PER 1000")
    claim(driver)
    serve(driver, 500)
    driver.run(f"RAFTKV.TASK.LIMITS 1 q f 1 {per_ms}")
    if per_ms > 500:
        serve(driver, per_ms - 501)
        assert claim(driver) == {}
        serve(driver, 1)
    assert [*claim(driver)] == ["t1"]
    driver.write(*(f"RAFTKV.TASK.CANCEL t{number}" for number in range(6)))
    driver.run("RAFTKV.LEASE.REVOKE 1")
    serve(driver, 3000)
    assert len(task_rows(driver)) == 1  # the declaration


def test_an_unstarted_task_frees_its_slot_after_the_period_has_changed():
    driver = with_backlog("LIMIT 1 PER 1000")
    fence = claim(driver)["t0"]
    driver.write("RAFTKV.TASK.LIMITS 1 q f 1 5000", f"RAFTKV.TASK.RELEASE t0 {fence} UNSTARTED")
    assert [*claim(driver)] == ["t0"]


def test_a_declaration_concerns_only_the_adjustable_tasks_of_its_name_and_scope():
    driver = with_leases()
    for number in range(2):
        enqueue(driver, f"own{number}", "LIMIT 1")
        enqueue(driver, f"name{number}", "LIMIT 1 ADJUSTABLE", name="g")
        enqueue(driver, f"scope{number}", "LIMIT 1 SCOPE other ADJUSTABLE")
    driver.run("RAFTKV.TASK.LIMITS 1 q f 9 0")
    assert [*claim(driver, names="f g")] == ["own0", "name0", "scope0"]


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_worker_without_a_limit_lifts_none(has_ended):
    driver = with_backlog("LIMIT 1")
    driver.run("RAFTKV.TASK.LIMITS 2 q f 1 0")
    if has_ended:
        driver.run("RAFTKV.LEASE.REVOKE 2")
    driver.run("RAFTKV.TASK.LIMITS 1 q f 0 0")
    assert [*claim(driver)] == ["t0"]


@pytest.mark.parametrize("own", [1, 3])
def test_a_limit_that_nobody_requests_any_longer_leaves_the_tasks_their_own(own):
    driver = with_backlog(f"LIMIT {own}")
    driver.write("RAFTKV.TASK.LIMITS 2 q f 2 0", "RAFTKV.LEASE.REVOKE 2", "RAFTKV.TASK.LIMITS 1 q f 0 0")
    assert len(claim(driver)) == own


def test_the_strictest_request_holds_until_its_lease_has_ended():
    """The lowest limit and the longest period, in whichever order the workers repeat their requests."""
    driver = with_backlog("LIMIT 9 PER 10", 9)
    loose, strict = "RAFTKV.TASK.LIMITS 1 q f 4 1000", "RAFTKV.TASK.LIMITS 2 q f 2 500"
    driver.write(loose, strict, loose)
    assert len(claim(driver)) == 2
    serve(driver, 600)
    for request in (strict, loose):
        driver.run(request)
        assert claim(driver) == {}
    driver.write("RAFTKV.LEASE.REVOKE 2", loose)
    assert len(claim(driver)) == 2
    assert driver.run(strict).code == "NOLEASE"


def test_a_declaration_continues_with_the_keys_that_the_last_one_left(monkeypatch):
    monkeypatch.setattr("raftkv.kv.coordination.tasks.SLOTS_PER_DECLARATION", 4)
    driver = with_leases()
    for key in "abcde":
        for number in range(3):
            enqueue(driver, f"{key}{number}", f"LIMIT 1 KEY {key} ADJUSTABLE")
    assert [driver.run("RAFTKV.TASK.LIMITS 1 q f 2 0") for _ in range(4)] == [1, 1, 0, 0]
    assert sorted(claim(driver, count=99)) == [f"{key}{number}" for key in "abcde" for number in range(2)]
