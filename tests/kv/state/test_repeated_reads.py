"""A kept reply to a read of a collection equals a fresh one, and costs the same."""

import random
import tracemalloc

import pytest

from raftkv.codec.resp import encode_reply
from raftkv.kv.commands.table import needed_version, parse_request
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.reads.leaderless import WithoutExpired
from raftkv.kv.reads.unless_expired import UnlessExpired
from raftkv.kv.state import repeated_reads
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from tests.kv.collection_requests import READS, fresh_replies, random_write
from tests.kv.driver import Driver, arguments


def parsed(request):
    return parse_request(arguments(request))


def outcome(machine, command):
    """Return the encoded reply, which distinguishes -0 from 0, and the hits, misses and bytes that the read counts."""
    local = machine.local
    local.lookups = local.misses = machine.read_bytes = 0
    try:
        reply = encode_reply(machine.read(command), 3)
    except TooSlowForLoop:
        return "slow"
    assert not machine.faults
    return reply, local.lookups, local.misses, machine.read_bytes


def compare_under_random_writes(seed):
    rng = random.Random(seed)
    driver = Driver(version=rng.choice([MACHINE_VERSION] * 9 + [*range(1, MACHINE_VERSION)]))
    driver.machine = machine = KvMachine(driver.store, bucket_rows=rng.choice((4, 128)))
    reads = [*map(parsed, READS)]
    for _ in range(60):
        driver.version = min(MACHINE_VERSION, driver.version + (rng.random() < 0.1))
        driver.now_ms += rng.choice((0, 0, 1, 3))
        writes = [random_write(rng) for _ in range(rng.choice((1, 2, 5, 12)))]
        if writes := [write for write in writes if needed_version(parsed(write)) <= driver.version]:
            driver.write(*writes)
        for read in reads:
            command = (
                rng.choice((WithoutExpired, UnlessExpired))(read, driver.now_ms + 4) if rng.random() < 0.2 else read
            )
            with fresh_replies():
                fresh = outcome(machine, command)
            for _ in range(rng.choice((1, 3))):
                assert outcome(machine, command)[:3] == fresh[:3], (command, writes)


@pytest.mark.long
@pytest.mark.sample(3)
@pytest.mark.parametrize("seed", range(20))
def test_kept_replies_equal_fresh_ones_after_any_entry(seed):
    compare_under_random_writes(seed)


@pytest.fixture
def driver():
    driver = Driver()
    driver.write("HSET h a 1 b 2", "SADD s a b", "RPUSH l a b", "ZADD z 1 a 2 b", "XADD x 1-1 a b")
    return driver


@pytest.mark.parametrize("read", ["HGETALL h", "SMEMBERS s", "LRANGE l 0 -1", "ZRANGE z 0 -1", "XRANGE x - +"])
def test_the_second_reply_is_kept_and_charged_like_the_first(driver, read):
    first, second, third = (driver.read(read) for _ in range(3))
    assert first is not second
    assert second is third
    with fresh_replies():
        fresh = outcome(driver.machine, parsed(read))
    assert outcome(driver.machine, parsed(read)) == fresh


@pytest.mark.parametrize(
    "change", ["PFADD p new", "SETRANGE p 9000 x", "SETBIT p 50000 1", "APPEND p x", "PFMERGE p q"]
)
def test_the_count_of_a_dense_value_follows_each_change(driver, change):
    driver.write([b"SET", b"p", b"HYLL" + bytes(12_300)], "PFADD q a")
    assert [driver.read("PFCOUNT p") for _ in range(3)] == [0] * 3
    driver.write(change)
    assert driver.read("PFCOUNT p") != 0


def test_a_changed_collection_is_kept_again_once_it_stays_the_same(driver):
    driver.read("LRANGE l 0 -1"), driver.read("LRANGE l 0 -1")
    driver.write("LSET l 0 c")
    first, second, third = (driver.read("LRANGE l 0 -1") for _ in range(3))
    assert first == third == [b"c", b"b"]
    assert first is not second
    assert second is third


@pytest.mark.parametrize(("expiry", "left"), [("PEXPIRE h 5", {}), ("HPEXPIRE h 5 FIELDS 1 a", {b"b": b"2"})])
def test_what_has_expired_is_hidden_before_it_is_deleted(driver, expiry, left):
    driver.write(expiry)
    assert [driver.read("HGETALL h") for _ in range(3)] == [{b"a": b"1", b"b": b"2"}] * 3
    assert driver.machine.read(WithoutExpired(parsed("HGETALL h"), driver.now_ms + 6)) == left


def test_a_poll_with_a_moving_bound_displaces_no_reply(driver, monkeypatch):
    monkeypatch.setattr(repeated_reads, "MAX_BYTES", 1_000)
    _, kept = (driver.read("ZRANGE z 0 -1") for _ in range(2))
    for now in range(100):
        driver.read(f"ZRANGEBYSCORE z -inf {now}")
    assert driver.read("ZRANGE z 0 -1") is kept


def test_long_arguments_count_towards_the_limit(driver, monkeypatch):
    monkeypatch.setattr(repeated_reads, "MAX_BYTES", 100_000)
    tracemalloc.start()
    try:
        for number in range(100):
            for _ in range(2):
                driver.read(f"ZRANGEBYLEX z [{number:020000} +")
        held_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert held_bytes < 500_000
