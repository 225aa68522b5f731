"""Limits count what a command asks for: packing a collection never gets a transaction refused."""

import random

import pytest

from raftkv.kv.commands.table import encode_commands
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import Failure
from raftkv.kv.state.keyspace import BUCKET_ROWS, Changes
from raftkv.kv.types import conversion
from raftkv.sim.checkers.ranks import check_indexes
from tests.kv.database_requests import apply, parsed
from tests.kv.driver import Driver

LONG = "x" * 80
FULL = [
    "hset h " + " ".join(f"f{n} {n:020}" for n in range(512)),
    "hset wide " + " ".join(f"{n:064} {n:064}" for n in range(128)),
    "sadd s " + " ".join(map(str, range(512))),
    "zadd z " + " ".join(f"{n} {n:040}" for n in range(128)),
]
"""Collections that just fit their rows."""

REQUESTS = [
    f"hset h url {LONG}", "hset h f1 1", "hincrby h new 1", "hsetnx wide new 1", "hdel h f1 a b c d e f g",
    "hmget h a b c d e f g", "hget wide a", "hgetall h", "hkeys wide", "hscan h 0", "hrandfield h", "hlen wide",
    "hexpire h 9 fields 1 f1", "expire wide 9", "rename h other", "exists h wide z", "type wide", "dbsize", "del wide",
    "set wide v", "sadd s text", "smove s other 1", "spop s", "srandmember s", "sintercard 1 s limit 1", "smembers s",
    "sscan s 0", "object encoding s", "zadd z 1 new", "zincrby z 1 new", "zpopmin z", "zrange z 0 0", "zscan z 0",
    "zrandmember z", "zintercard 1 z limit 1", "zremrangebyrank z 0 0", "sunionstore other s", "zunionstore other 1 z",
]  # fmt: skip


def filled(version):
    """Return a driver that has the `FULL` collections."""
    driver = Driver(version=version)
    driver.write(*FULL)
    return driver


def transaction(*requests):
    """Return EXEC of `requests`."""
    return Transaction((), encode_commands([parsed(f"0 {request}") for request in requests]))


def costs(driver, request):
    """Return what `request` counts towards each limit of a transaction."""
    changes = Changes(driver.store, 9, driver.now_ms, driver.version, len(FULL))
    [reply] = transaction(request).apply(changes)
    assert not isinstance(reply, Failure)
    return changes.budget.steps, changes.budget.worked, changes.budget._held_bytes


@pytest.mark.long
def test_no_command_counts_more_than_in_an_earlier_release():
    """Version 2 had a row for each element, and version 3 charged for packing."""
    *released, current = map(filled, (2, 3, 4))
    for request in REQUESTS:
        for old in released:
            pairs = list(zip(costs(current, request), costs(old, request), strict=True))
            assert all(now <= before for now, before in pairs), (request, old.version, pairs)


def test_a_large_transaction_postpones_conversions():
    """It converts only what it doubles. The next small write that changes a collection converts it."""
    driver = filled(4)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(conversion, "MANY_ROWS", 0)
        assert apply(driver, transaction(f"hset h url {LONG}", "sadd s a", "zadd z 1 a")) == [[1, 1, 1]]
        assert driver.write("sadd s a", "zadd z 1 a", "copy z copy") == [0, 0, 1]
        assert driver.store.count(b"e", b"f") == 0
        assert driver.read("object encoding h") == b"hashtable"
        apply(driver, transaction(*(f"hset wide {n} v" for n in range(129))))
        assert driver.store.count(b"e", b"f") == 257
    driver.write("hset h f1 1", "sadd s b")
    assert driver.store.count(b"e", b"f") == 257 + 513 + 514


@pytest.mark.long
def test_an_oversized_row_behaves_like_element_rows(monkeypatch):
    """Version 2 gives the same replies, the rank indexes stay right, and deleting the keys leaves no row."""
    monkeypatch.setattr(conversion, "MANY_ROWS", 0)
    forms = [
        "zadd z {0} m{0} 3 n{0}", "zincrby z 7 m{0}", "zpopmax z", "zrank z m{0}", "zrange z 120 140", "zcount z {0} 200",
        "zrangebyscore z 0 +inf limit 129 3", "copy z y replace", "zrevrank y m{0}", "zadd y 1 {0}", "zinter 2 y z",
        "hset h n{0} " + LONG, "hdel h f{0}", "hget h n{0}", "hexpire h 9 fields 1 n{0}", "hlen h", "sadd s m{0} 1",
        "srem s {0}", "sort s alpha limit 500 20",
    ]  # fmt: skip
    rows, packed, rng = filled(2), filled(4), random.Random(0)
    for number in range(24):
        monkeypatch.setattr(conversion, "MANY_ROWS", 0 if number < 16 else 50_000)
        command = transaction(*(rng.choice(forms).format(rng.randrange(30)) for _ in range(20)))
        assert apply(packed, command) == apply(rows, command)
        check_indexes(packed.store, BUCKET_ROWS)
    packed.write("del h s y z")
    assert packed.store.count(b"e", b"f") == 0


def test_layout_work_fills_an_entry_and_has_a_limit_of_its_own(monkeypatch):
    """So a pipeline is still deferred, and no command runs without a bound."""
    driver = filled(4)
    changes = Changes(driver.store, 9, 0, 4, len(FULL))
    transaction("hset h f1 1").apply(changes)
    assert changes.budget.load >= 512 * 20 >> 8
    monkeypatch.setattr(cost_limits, "MAX_LAYOUT_STEPS", 1_000)
    refused, accepted = apply(driver, transaction(*["spop s"] * 10), transaction("spop s"))
    assert (type(refused), len(accepted), driver.read("scard s")) == (Failure, 1, 511)
