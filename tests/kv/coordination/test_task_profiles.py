"""Claims through profiles."""

import random
from collections import Counter

import pytest

from raftkv.kv.commands.table import needed_version, parse_request
from raftkv.kv.coordination import rows, task_profiles
from raftkv.kv.replies import NO_ARRAY
from tests.kv.coordination.steps import serve, write
from tests.kv.driver import Driver, arguments
from tests.node.router.harness import RouterHarness

SERVED = ("1 q f", "2 q r f g", "2 r q g f", "1 r g h")


def worker(driver, served):
    lease = driver.run("RAFTKV.LEASE.GRANT 100000000")
    return lease, driver.run(f"RAFTKV.TASK.SERVE {lease} {served}")


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_a_take_is_a_claim_and_limits_hold_whatever_happens(seed):
    """Two machines get the same random history, one with TAKE and one with CLAIM. In the end no row is left."""
    rng, taking, claiming = random.Random(seed), Driver(), Driver()
    workers, attempts = [], []

    def both(line):
        reply = taking.run(line)
        assert claiming.run(line) == reply
        return reply

    for step in range(400):
        choice, task_id = rng.random(), rng.randint(max(step - 30, 0), step)
        if len(workers) < 3:
            served = rng.choice(SERVED)
            claiming.run("RAFTKV.LEASE.GRANT 100000000")
            workers.append((*worker(taking, served), served))
        if choice < 0.4:
            options = f"PRIORITY {rng.randint(0, 1)} RETRIES 1 KEEP 1000{rng.choice(('', ' LIMIT 2 KEY k'))}"
            both(f"RAFTKV.TASK.ENQUEUE {step} {rng.choice('qr')} {rng.choice('fgh')} {len(options)} {options}")
        elif choice < 0.6:
            (lease, profile, served), count = rng.choice(workers), rng.randint(1, 3)
            reply = taking.run(f"RAFTKV.TASK.TAKE {lease} {count} {profile.decode()}")
            assert reply == claiming.run(f"RAFTKV.TASK.CLAIM {lease} {count} {served}")
            attempts += () if reply == NO_ARRAY else reply
            running = {each[b"id"] for each in both("RAFTKV.TASK.LIST STATE running")[1]}
            limited = {each[0]: each[2] for each in attempts if each[0] in running and int(each[4]) > 40}
            assert max(Counter(limited.values()).values(), default=0) <= 2
        elif choice < 0.8 and attempts:
            task_id, fence, *_ = attempts.pop(rng.randrange(len(attempts)))
            ending = rng.choice(("COMPLETE {} r", "FAIL {} e", "FAIL {} e CRASHED", "RELEASE {}", "POSTPONE {} e"))
            both("RAFTKV.TASK." + ending.format(f"{task_id.decode()} {fence}"))
        elif choice < 0.92:
            both("RAFTKV.TASK." + rng.choice(("CANCEL {}", "RETRY {}", "DELETE {} queued")).format(task_id))
        elif choice < 0.96:
            both(f"RAFTKV.LEASE.REVOKE {workers.pop(0)[0]}")
        else:
            for driver in (taking, claiming):
                serve(driver, 600)
    taking.write(*(f"RAFTKV.LEASE.REVOKE {lease}" for lease, *_ in workers))
    lease, profile = worker(taking, "2 q r f g h")
    serve(taking, 3000)
    while (reply := taking.run(f"RAFTKV.TASK.TAKE {lease} 100 {profile.decode()}")) != NO_ARRAY:
        taking.write(*(f"RAFTKV.TASK.COMPLETE {each[0].decode()} {each[1]} r" for each in reply))
    taking.run(f"RAFTKV.LEASE.REVOKE {lease}")
    serve(taking, 1000)
    assert list(taking.store.scan(rows.ORDERED + b"I", rows.ORDERED + b"Z")) == []
    assert list(taking.store.scan(rows.TASK_DATABASES, rows.prefix_end(rows.TASK_DATABASES))) == []


def test_a_take_reads_as_many_rows_with_many_busy_lanes_as_with_two(monkeypatch):
    """Neither the names that a worker knows nor those with a backlog add to it."""

    def reads(count):
        driver, seen = Driver(), []
        names, queues = (" ".join(f"{letter}{each}" for each in range(count)) for letter in "fq")
        lease, profile = worker(driver, f"{count} {queues} {names}")
        driver.write(*(f"RAFTKV.TASK.ENQUEUE {each} q{each % count} f{each % count} x" for each in range(2 * count)))
        get, scan = driver.store.get, driver.store.scan
        monkeypatch.setattr(driver.store, "get", lambda row: seen.append(row) or get(row))
        monkeypatch.setattr(driver.store, "scan", lambda *bounds: (seen.append(row) or row for row in scan(*bounds)))
        assert driver.run(f"RAFTKV.TASK.TAKE {lease} 1 {profile.decode()}")[0][0] == b"0"
        return len(seen)

    assert reads(200) <= reads(2) + 2


def test_profiles_are_bounded_and_belong_to_their_leases():
    """A lease serves one, and a queue is in a few."""
    driver = Driver()
    found = [worker(driver, f"1 q f{each}")[1] for each in range(task_profiles.MAX_PER_QUEUE + 1)]
    assert found[-1].code == driver.run("RAFTKV.TASK.SERVE 1 1 r f").code == "ERR"
    assert driver.run("RAFTKV.TASK.SERVE 1 1 q f0") == found[0]
    assert [driver.run(f"RAFTKV.TASK.TAKE {lease} 1 {found[0].decode()}").code for lease in (2, 99)] == ["NOLEASE"] * 2


def test_only_a_worker_that_can_run_a_task_is_woken():
    """Also when the task was waiting for a slot."""
    node = RouterHarness()
    node.lead()
    write(node, "SET k v")
    for lease, name in ((1, "other"), (2, "f")):
        node.router.open(lease + 1, "")
        write(node, "RAFTKV.LEASE.GRANT 5000")
        [profile] = write(node, f"RAFTKV.TASK.SERVE {lease} 1 q {name}")
        assert write(node, f"RAFTKV.TASK.BTAKE 0 {lease} 5 {profile.decode()}", connection=lease + 1) == []
    write(node, "RAFTKV.TASK.ENQUEUE a q unknown x LIMIT 1 KEY k", "RAFTKV.TASK.ENQUEUE b q f x LIMIT 1 KEY k")
    assert node.answers(3) == []
    write(node, "RAFTKV.TASK.CANCEL a")
    write(node, "SET k v")  # commits the attempt of the woken worker
    assert (node.answers(2), node.answers(3)[0][0][0]) == ([], b"b")


def test_blocked_workers_are_answered_when_the_last_lease_of_their_profile_ends():
    node = RouterHarness()
    node.lead()
    write(node, "SET k v")
    for lease in (1, 2):
        node.router.open(lease + 1, "")
        write(node, "RAFTKV.LEASE.GRANT 5000")
        [profile] = write(node, f"RAFTKV.TASK.SERVE {lease} 1 q f")
        assert write(node, f"RAFTKV.TASK.BTAKE 0 {lease} 5 {profile.decode()}", connection=lease + 1) == []
    write(node, "RAFTKV.LEASE.REVOKE 1", "RAFTKV.LEASE.REVOKE 2")
    for connection in (2, 3):
        write(node, "SET k v")  # commits the attempt of the woken worker
        assert [str(reply).count("NOLEASE") for reply in node.answers(connection)] == [1]


def test_a_completion_needs_the_version_of_its_writes():
    """Otherwise a follow-up task with a limit would enter a log that older nodes apply."""
    request = "RAFTKV.TASK.COMPLETE a 1 r 7 RAFTKV.TASK.ENQUEUE b q f x {} 1"
    assert [needed_version(parse_request(arguments(request.format(word)))) for word in ("RETRIES", "LIMIT")] == [2, 3]
