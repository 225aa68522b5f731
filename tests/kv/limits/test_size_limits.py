"""Ordinary sizes fit the limits of version 2, version 1 keeps its own, and transactions can count and scan keys."""

import random

import pytest

from raftkv.kv.algorithms import sampling, sorting
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import OK, Failure
from raftkv.kv.rows import digest
from tests.kv.driver import Driver, arguments, lower_limits


def atomically(driver, *requests):
    """Apply `requests` as one transaction, and return its reply."""
    words = [word for request in map(arguments, requests) for word in (b"%d" % len(request), *request)]
    return driver.write([b"raftkv.exec", b"0", *words])[0]


@pytest.mark.long
def test_a_transaction_counts_and_scans_its_own_writes():
    """DBSIZE, KEYS, SCAN and RANDOMKEY agree with a model through writes, flushes, expiry and rollbacks."""
    rng, driver, model = random.Random(1), Driver(), set()
    driver.write("set expired 1 px 5")
    driver.now_ms += 10
    for _ in range(40):
        requests, states = [], []
        for _ in range(12):
            key, choice = b"k%d" % rng.randrange(40), rng.random()
            if choice < 0.03:
                requests.append("flushall")
                model = set()
            else:
                requests.append([b"set", key, b"v"] if choice < 0.65 else [b"del", key])
                model = model | {key} if choice < 0.65 else model - {key}
            requests += ["dbsize", "keys k*", "scan 0 count 100", "randomkey"]
            states.append(model)
        replies = atomically(driver, *requests)
        for number, state in enumerate(states):
            count, found, (cursor, scanned), drawn = replies[5 * number + 1 : 5 * number + 5]
            assert (count, sorted(found), cursor, sorted(scanned)) == (len(state), sorted(state), b"0", sorted(state))
            assert drawn in (state or {None})


def test_a_scan_does_not_see_a_transaction_that_was_undone(monkeypatch):
    """The rows that follow a rollback in the same entry are found, and the undone ones are not."""
    driver = Driver()
    driver.write([b"rpush", b"long", *[b"x"] * 30])
    lower_limits(monkeypatch, elements=20)
    refused, replies = driver.write(
        "raftkv.exec 0 3 set a 1 3 set b 1 1 dbsize 4 lrange long 0 -1", "raftkv.exec 0 3 set c 1 3 set d 1 2 keys ?"
    )
    assert "more than 20 elements" in refused.message
    assert sorted(replies[2]) == [b"c", b"d"]


def test_counting_too_many_keys_undoes_the_transaction(monkeypatch):
    """The error names the limit, and the write before DBSIZE is not applied."""
    driver = Driver()
    driver.write(*[f"set k{number} v" for number in range(30)])
    lower_limits(monkeypatch, elements=20)
    assert "more than 20 elements" in atomically(driver, "set new 1", "dbsize").message
    assert driver.read("exists new") == 0


def test_version_1_keeps_its_limits():
    """Its entries refuse what release 0.1.0 refuses, in the same words."""
    old, new = Driver(version=1), Driver()
    assert atomically(old, "set a 1", "dbsize", "keys *") == [
        OK,
        Failure("ERR", "the number of keys cannot be told inside of a transaction"),
        Failure("ERR", "the keys cannot be visited inside of a transaction"),
    ]
    assert "longer than 8388608 bytes" in old.run(f"setrange s {8 << 20} x").message
    assert new.run(f"setrange s {8 << 20} x") == (8 << 20) + 1


def test_popping_from_a_large_set_costs_what_is_popped(monkeypatch):
    """SPOP visits its members and a bounded number of others, however large the set is."""
    driver, members = Driver(), [b"%d" % number for number in range(2000)]
    driver.write([b"sadd", b"s", *members])
    monkeypatch.setattr(sampling, "MAX_SKIPPED", 100)
    lower_limits(monkeypatch, elements=400)
    popped = driver.run("spop s 300").members
    assert len(set(popped)) == 300
    assert sorted(popped + driver.run("smembers s").members) == sorted(members)


@pytest.mark.parametrize("text", ["lpop l 20", "copy l other", "sort l alpha store other"])
def test_the_bytes_of_visited_elements_are_limited(monkeypatch, text):
    """A command that would hold too many bytes fails without effect."""
    driver = Driver()
    driver.write([b"rpush", b"l", *[bytes(400)] * 20])
    monkeypatch.setattr(cost_limits, "MAX_VISITED_BYTES", 4000)
    assert "more than 4000 bytes of elements" in driver.run(text).message
    assert (driver.read("llen l"), driver.read("exists other")) == (20, 0)


def test_the_digest_of_many_rows_does_not_depend_on_how_they_are_joined(monkeypatch):
    """Replicas of release 0.1.0 join them all at once."""
    rows = {b"%d" % number: b"v" * number if number % 3 else None for number in range(100)}
    whole = digest.advance(digest.EMPTY, b"entry", (), rows)
    monkeypatch.setattr(digest, "_JOINED_PARTS", 7)
    assert digest.advance(digest.EMPTY, b"entry", (), rows) == whole


@pytest.mark.parametrize("reverse", [False, True])
def test_sorting_in_runs_is_stable(monkeypatch, reverse):
    """The order of equal items is that of `sorted`, on which the replies of SORT depend."""
    monkeypatch.setattr(sorting, "RUN_ITEMS", 7)
    items = random.Random(2).sample(range(100), 100)
    expected = sorted(items, key=lambda item: item % 5, reverse=reverse)
    assert sorting.sorted_in_runs(items, key=lambda item: item % 5, reverse=reverse) == expected
