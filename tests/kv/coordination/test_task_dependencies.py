"""Tasks that wait for other tasks."""

import json
import random

import pytest

from raftkv.kv.acl import rules
from raftkv.kv.acl.check import denial
from raftkv.kv.acl.owners import StoredOwners
from raftkv.kv.acl.users import User
from raftkv.kv.commands.table import needed_version, parse_request
from raftkv.kv.coordination import task_dependencies
from raftkv.kv.restore import begin_restored_state
from raftkv.node.router.users.long_checks import MAX_INLINE_STEPS, steps_to_check
from tests.kv.coordination.steps import Database, claim, enqueue, serve, state_of, task_rows
from tests.kv.driver import Driver, arguments

FINISHED = ("done", "failed", "cancelled")


def with_a_lease(**options):
    driver = Driver(**options)
    driver.run("RAFTKV.LEASE.GRANT 100000000")
    return driver


def after(parents):
    return "AFTER " + json.dumps([*parents], separators=(",", ":"))


def add(driver, task_id, parents=(), options=""):
    """Enqueue a task whose name is its id, so that it can be claimed by itself."""
    return enqueue(driver, task_id, f"KEEP 1000 {after(parents) if parents else ''} {options}", name=task_id)


def end(driver, task_id, verb="COMPLETE"):
    driver.run(f"RAFTKV.TASK.{verb} {task_id} {claim(driver, names=task_id)[task_id]} outcome")


def show(driver, task_id, *fields):
    task = driver.run(f"RAFTKV.TASK.SHOW {task_id}")
    return tuple(task[field.encode()] for field in fields)


def test_a_child_is_queued_after_its_last_parent():
    driver = with_a_lease()
    for task_id, parents in [("a", ""), ("b", ""), ("c", "aba")]:
        add(driver, task_id, parents)
    for parent, left in [("a", 2), ("b", 1)]:
        assert show(driver, "c", "state", "due_ms", "waiting_for") == (b"scheduled", None, left)
        assert (driver.run("RAFTKV.TASK.RETRY c"), claim(driver, names="c")) == (0, {})
        end(driver, parent)
        serve(driver, 1)
    add(driver, "late", "ab")
    assert [*claim(driver, names="c late")] == ["c", "late"]


@pytest.mark.parametrize(
    ("how", "error"), [("FAIL", b"its parent a failed"), ("CANCEL", b"its parent a was cancelled")]
)
def test_a_failure_reaches_the_descendants_once_all_their_parents_have_finished(how, error):
    driver = with_a_lease()
    for task in [("a",), ("b",), ("c", "ab", "RETRIES 5"), ("d", "c"), ("cleanup", "d", "EVENIFFAILED")]:
        add(driver, *task)
    end(driver, "a", how) if how == "FAIL" else driver.run("RAFTKV.TASK.CANCEL a")
    serve(driver, 10)
    assert state_of(driver, "c") == "scheduled"
    end(driver, "b")
    serve(driver, 10)
    assert show(driver, "c", "state", "attempts", "error") == (b"failed", 0, error)
    assert (state_of(driver, "d"), state_of(driver, "cleanup")) == ("failed", "queued")


def test_an_unknown_parent_fails_a_task_for_good():
    """So there is no cycle."""
    driver = with_a_lease()
    for task in [("known",), ("a", ["known", "b"], "EVENIFFAILED"), ("b",), ("c", "c")]:
        assert add(driver, *task) == 1
    end(driver, "b")
    driver.write("RAFTKV.TASK.RETRY a", "RAFTKV.TASK.RETRY c")
    assert (state_of(driver, "a"), state_of(driver, "c")) == ("failed", "failed")
    assert b"parent b " in show(driver, "a", "error")[0]


def test_a_waiting_child_waits_for_a_parent_that_is_retried():
    """Also if its other parent has finished just before, so that the first one's edge is not pending yet."""
    driver = with_a_lease()
    for task in [("a",), ("z",), ("c", "az")]:
        add(driver, *task)
    end(driver, "z", "FAIL")
    serve(driver, 1)
    driver.run("RAFTKV.TASK.RETRY z")
    serve(driver, 1)
    assert show(driver, "c", "waiting_for") == (2,)
    end(driver, "z", "FAIL")
    serve(driver, 1)
    end(driver, "a")
    driver.run("RAFTKV.TASK.RETRY z")
    serve(driver, 1)
    assert show(driver, "c", "state", "waiting_for") == (b"scheduled", 1)
    end(driver, "z")
    serve(driver, 1)
    assert state_of(driver, "c") == "queued"


def test_a_failed_child_is_decided_again_only_when_it_is_retried():
    driver = with_a_lease()
    add(driver, "a")
    end(driver, "a", "FAIL")
    add(driver, "b", "a")
    for retried, expected in [("b", "failed"), ("a", "failed"), ("b", "scheduled")]:
        assert driver.run(f"RAFTKV.TASK.RETRY {retried}") == 1
        serve(driver, 1)
        assert state_of(driver, "b") == expected


def test_a_parent_is_kept_until_every_child_is_done_or_forgotten():
    driver = with_a_lease()
    for task in [("a",), ("b", "a"), ("c", "a")]:
        add(driver, *task)
    end(driver, "a")
    serve(driver, 2000)
    end(driver, "b")
    end(driver, "c", "FAIL")
    serve(driver, 999)
    assert (show(driver, "a", "result", "due_ms"), add(driver, "a")) == ((b"outcome", None), 0)
    serve(driver, 2)
    assert task_rows(driver) == []


def test_a_deleted_parent_is_cancelled_and_goes_with_its_child():
    driver = with_a_lease()
    for task in [("a", "", "LIMIT 1 KEY k"), ("b", "a"), ("next", "", "LIMIT 1 KEY k")]:
        add(driver, *task)
    assert driver.write("RAFTKV.TASK.DELETE a queued", "RAFTKV.TASK.DELETE a cancelled") == [1, 0]
    end(driver, "next")
    serve(driver, 1)
    assert (state_of(driver, "a"), driver.run("RAFTKV.TASK.DELETE b failed")) == ("cancelled", 1)
    serve(driver, 1)
    assert state_of(driver, "a") is None


def test_many_children_are_decided_in_several_batches(monkeypatch):
    monkeypatch.setattr(task_dependencies, "EDGES_PER_TIMER", 2)
    driver = with_a_lease()
    add(driver, "a")
    for task_id in "bcdef":
        add(driver, task_id, "a")
    end(driver, "a")
    for expected in (2, 4, 5):
        driver.pass_ms(1)
        assert driver.run("RAFTKV.TASK.COUNTS")[b"q"][b"queued"] == expected


def test_finishing_a_parent_reads_as_many_rows_with_many_siblings_as_with_two(monkeypatch):
    def reads(count):
        driver, seen = with_a_lease(), []
        driver.write(*(f"RAFTKV.TASK.ENQUEUE p{each} q p{each} x" for each in range(count)))
        add(driver, "child", [f"p{each}" for each in range(count)])
        get = driver.store.get
        monkeypatch.setattr(driver.store, "get", lambda row: seen.append(row) or get(row))
        end(driver, "p0")
        serve(driver, 1)
        return len(seen)

    assert reads(100) == reads(2)


def test_a_parent_is_of_the_same_database_or_from_before_version_9():
    driver = with_a_lease(version=8)
    add(driver, "shared")
    driver.version = 9
    first, second = Database(driver, 0), Database(driver, 1)
    add(first, "own")
    add(second, "stranger", ["own"])
    for each in (first, second):
        add(each, "child", ["shared"])
    assert state_of(second, "stranger") == "failed"
    end(first, "own")
    end(first, "shared")
    serve(driver, 2000)
    for each in (first, second):
        assert state_of(each, "shared") == "done"
        end(each, "child")
    serve(driver, 1000)
    assert task_rows(driver) == []


def test_a_restored_cluster_continues_a_graph_and_a_period():
    driver = with_a_lease()
    for task in [("a", "", "LIMIT 1 PER 500 KEY k"), ("b", "a", "LIMIT 1 PER 500 KEY k")]:
        add(driver, *task)
    end(driver, "a")
    begin_restored_state(driver.store, driver.now_ms * 1000, b"configuration")
    driver = Driver(driver.store)
    lease = driver.run("RAFTKV.LEASE.GRANT 100000")
    for wait_ms, expected in [(499, []), (1, ["b"])]:
        serve(driver, wait_ms)
        assert [*claim(driver, lease, names="b")] == expected


@pytest.mark.parametrize(
    "options",
    [
        *("AFTER a", "AFTER [1]", 'AFTER [""]', 'AFTER ["\\ud800"]', after(["a" * 201])),
        *("AFTER [] DELAY 1", "AFTER [] AT 1", "EVENIFFAILED", "PER 1", "LIMIT 1 PER 0"),
        pytest.param(after(["a"] * 10_001), id="too many"),
    ],
)
def test_invalid_options_are_refused(options):
    assert enqueue(Driver(), "a", options).code == "ERR"


@pytest.mark.parametrize("options", [after("a"), "LIMIT 1 PER 5"])
def test_parents_and_periods_need_version_9(options):
    assert needed_version(parse_request(arguments(f"RAFTKV.TASK.ENQUEUE b q f x {options}"))) == 9


def test_a_user_must_be_allowed_to_read_the_queues_of_the_parents():
    """A long list of them is checked off the event loop."""
    driver = Driver()
    driver.write(*(f"RAFTKV.TASK.ENQUEUE {queue} {queue} f x" for queue in ("readable", "secret")))
    user = rules.apply(User(b"u"), [b"on", b"+@all", b"~q", b"%R~readable"])
    owners = StoredOwners(driver.machine.read, 0)

    def request(*parents):
        return arguments(f"RAFTKV.TASK.ENQUEUE child q f x {after(parents)}")

    assert denial(user, request("readable", "of-the-same-commit"), owners) is None
    assert denial(user, request("readable", "secret"), owners).object == b"secret"
    assert denial(user, request("secret")) is not None
    assert steps_to_check(user, request("a")) < MAX_INLINE_STEPS < steps_to_check(user, request(*["a"] * 5_000))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_no_task_passes_a_parent_or_is_left_behind_whatever_happens(seed, monkeypatch):
    monkeypatch.setattr(task_dependencies, "EDGES_PER_TIMER", 2)
    rng, driver, parents, running = random.Random(seed), with_a_lease(), {}, {}
    lenient = set()

    def listed():
        return {task[b"id"].decode(): task for task in driver.run("RAFTKV.TASK.LIST COUNT 1000")[1]}

    for step in range(400):
        choice, known = rng.random(), {name: task[b"state"].decode() for name, task in listed().items()}
        assert all(set(parents[name]) <= known.keys() for name, state in known.items() if state != "done")
        recent = sorted(known, key=int)[-8:]
        if choice < 0.25 or not known:
            parents[str(step)] = rng.sample(recent, min(rng.randint(0, 3), len(recent)))
            options = rng.choice(("", "LIMIT 2", "LIMIT 2 PER 5")) + f" KEEP 1000 PRIORITY {rng.randint(0, 1)} "
            options += after(parents[str(step)])
            if rng.random() < 0.3:
                lenient.add(str(step))
            enqueue(driver, step, options + " EVENIFFAILED" * (str(step) in lenient))
        elif choice < 0.45:
            running |= (claimed := claim(driver, count=2))
            assert all(known[parent] == "done" for name in claimed.keys() - lenient for parent in parents[name])
        elif choice < 0.65 and running:
            verb, (name, fence) = rng.choice(("COMPLETE", "COMPLETE", "FAIL")), running.popitem()
            driver.run(f"RAFTKV.TASK.{verb} {name} {fence} outcome")
        elif choice < 0.85:
            name = rng.choice(recent)
            driver.run(
                "RAFTKV.TASK." + rng.choice((f"CANCEL {name}", *[f"RETRY {name}"] * 3, f"DELETE {name} {known[name]}"))
            )
        else:
            serve(driver, rng.choice((1, 1, 600)))
    serve(driver, 100)
    for name, task in (known := listed()).items():
        if task[b"state"] == b"scheduled":
            assert (
                0
                < task[b"waiting_for"]
                == sum(known[each][b"state"].decode() not in FINISHED for each in parents[name])
            )
    for _ in parents:  # each round finishes a task, if one is left
        running |= claim(driver, count=100)
        driver.write(*(f"RAFTKV.TASK.COMPLETE {name} {fence} r" for name, fence in running.items()), "SET k v")
        running.clear()
        serve(driver, 10)
    serve(driver, 1200)
    assert task_rows(driver) == []
