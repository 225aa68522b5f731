"""Cleanup is tied to the writes that cause it: no stale index row stays, and no writer outruns it."""

import random

import pytest

from raftkv.kv.apply import expiry, index_sweep
from raftkv.kv.coordination import expiry as timers
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import Failure
from raftkv.kv.rows.databases import space_of_value
from raftkv.kv.rows.encoding import DEBT_ROW, HASH, SWEEP_ROW, decode_value
from raftkv.kv.state import keyspace
from raftkv.kv.state_machine import ApplyPhase, KvMachine
from raftkv.kv.types.collection import decode_collection
from tests.kv.database_requests import apply
from tests.kv.driver import Driver, batch, group, rows_of

FORMS = [
    "set {0} 1", "mset {0} 1 {1} 2", "getset {0} 1", "set {0} 1 xx", "setnx {0} 1", "set {0} 1 keepttl", "append {0} 1",
    "setex {0} 900 1", "expire {0} 800", "expire {0} 700", "pexpire {0} 2", "persist {0}", "del {0}", "rename {0} {1}",
    "copy {0} {1} replace", "move {0} 2", "bitop not {0} {1}", "swapdb 0 1",
]  # fmt: skip
COLLECTIONS = ["hset {0} f 1", "hexpire {0} 600 fields 1 f", "sadd {0} 1", "sunionstore {0} {1}", "sort {0} store {1}"]


def check_indexes_are_exact(driver):
    """The expiry indexes list each TTL that lies ahead, and nothing else."""
    rows, expected = rows_of(driver.store), set()
    for name, row in rows:
        if space := space_of_value(name):
            key, value = space.key_of(name), decode_value(row)
            if value.expiry_ms:
                expected.add(space.expiry_key(value.expiry_ms, key))
            if value.type == HASH and (due_ms := decode_collection(key, value).first):
                expected.add(space.field_expiry_key(due_ms, key))
    assert {name for name, _ in rows if name.startswith((b"x", b"y", b"nx", b"ny"))} == expected


def check_a_restarting_replica_agrees(driver):
    """It also has notifications on, so it takes no fast path."""
    other = Driver()
    for length in range(1, len(driver.log) + 1):
        other = Driver(other.store)
        other.machine.local.notification_flags = "AE"
        other.follow(driver.log[:length])
    assert other.machine.digest == driver.machine.digest


def write_randomly(driver, rng, forms):
    """Apply one entry."""
    driver.now_ms += 1
    apply(driver, *(f"{rng.choice('001')} " + rng.choice(forms).format(*rng.sample("abcd", 2)) for _ in range(5)))


def finish_sweep(driver):
    """Apply the empty batches that an idle leader would propose."""
    for _ in range(20):
        if driver.store.get(SWEEP_ROW) is not None:
            assert driver.machine.next_expiry_ms <= driver.now_ms + index_sweep.INTERVAL_MS
            driver.pass_ms(index_sweep.INTERVAL_MS)
    assert driver.store.get(SWEEP_ROW) is None


@pytest.mark.long
@pytest.mark.parametrize("forms", [FORMS, FORMS + COLLECTIONS], ids=["strings", "collections"])
def test_no_write_leaves_a_stale_index_row(forms):
    """That holds with and without collections, which make a SET read its key anyway."""
    driver, rng = Driver(), random.Random(0)
    for _ in range(200):
        write_randomly(driver, rng, forms)
        check_indexes_are_exact(driver)
    check_a_restarting_replica_agrees(driver)


def test_a_run_of_sets_removes_the_old_ttls():
    """The fast path and the overwrite filter both notice a TTL."""
    driver = Driver()
    for _ in range(12):
        driver.write(*(f"set k{n} v" for n in range(100)))
        check_indexes_are_exact(driver)
        driver.write(*(f"expire k{n} 900" for n in range(10)))
    check_a_restarting_replica_agrees(driver)


def test_looking_for_the_ttls_of_long_values_leaves_the_event_loop(monkeypatch):
    """No limit counts those reads, because earlier releases did not make them."""
    driver = Driver(version=5)  # a long string is one row
    driver.write("setrange a 1000000 x", "expire a 900")
    monkeypatch.setattr(cost_limits, "MAX_STEPS", 1)
    machine = KvMachine(driver.store, steps_per_slice=200)
    payload = batch([group(bytes(16), 1, ["mset a 1 a 2"])], driver.now_ms)
    assert ApplyPhase.COMPUTE in [*machine.apply_in_slices(2, 1, payload)]
    assert driver.read("get a") == b"2"


@pytest.mark.long
def test_the_upgrade_deletes_the_stale_rows_of_older_versions(monkeypatch):
    """The sweep takes several steps, with writes and flushes between them."""
    monkeypatch.setattr(index_sweep, "_ROWS_PER_MS", 1)
    driver, rng = Driver(version=3), random.Random(0)
    apply(driver, "3 setex k 900 v", "3 hset h f v", "3 hexpire h 900 fields 1 f")
    for _ in range(100):
        write_randomly(driver, rng, ["set {0} 1", "expire {0} 900"])
    assert driver.store.count(b"x", b"y") > 50
    driver.version = 4
    for _ in range(10):
        write_randomly(driver, rng, [*FORMS, *COLLECTIONS, "flushdb"])
    finish_sweep(driver)
    check_indexes_are_exact(driver)
    check_a_restarting_replica_agrees(driver)


@pytest.mark.parametrize("flush_steps", [keyspace._FLUSH_STEPS, 10], ids=["small", "large"])
def test_a_flush_leaves_no_stale_index_row(monkeypatch, flush_steps):
    """Its keys may be stored or written in the same entry, and a sweep of version 4 may be in progress."""
    monkeypatch.setattr(keyspace, "_FLUSH_STEPS", flush_steps)
    monkeypatch.setattr(index_sweep, "_ROWS_PER_MS", 1)
    driver, rng = Driver(version=4), random.Random(0)
    apply(driver, *(f"{4 + n // 30} setex k{n} 900 v" for n in range(40)), "5 flushdb")
    driver.version = 5
    for _ in range(30):
        for _ in range(3):
            write_randomly(driver, rng, [*FORMS, *COLLECTIONS * 2, "flushdb"])
        apply(driver, "3 setex k 900 v", "3 hset h f v", "3 hexpire h 900 fields 1 f", f"{rng.choice('123')} flushdb")
        finish_sweep(driver)
        check_indexes_are_exact(driver)
    check_a_restarting_replica_agrees(driver)


@pytest.mark.parametrize(("flush_steps", "entries"), [(keyspace._FLUSH_STEPS, 0), (0, 1)], ids=["small", "large"])
def test_a_flush_does_not_check_the_keys_of_other_databases(monkeypatch, flush_steps, entries):
    """Checking them would take four entries."""
    monkeypatch.setattr(keyspace, "_FLUSH_STEPS", flush_steps)
    driver = Driver()
    apply(driver, *(f"2 setex k{n} 900 v" for n in range(1000)), "1 setex k 900 v")
    apply(driver, "1 flushdb")
    for _ in range(entries):
        driver.pass_ms(index_sweep.INTERVAL_MS)
    assert driver.store.get(SWEEP_ROW) is None
    check_indexes_are_exact(driver)


def test_a_flush_during_a_sweep_is_swept_too():
    """Its rows lie before the cursor."""
    driver = Driver(version=4)
    apply(driver, "1 setex k 100 v", "2 hset h f v", "2 hexpire h 100 fields 1 f")
    apply(driver, *(f"3 setex k{n} 900 v" for n in range(30)), "2 flushdb")
    driver.pass_ms(1)
    apply(driver, "1 flushdb")
    finish_sweep(driver)
    check_indexes_are_exact(driver)


WRITERS = {
    "keys": ["0 set {} v px 1"],
    "long values": ["0 setrange {} 20000 v", "0 pexpire {} 1"],
    "collections": ["1 rpush {} a b", "1 pexpire {} 1"],
    "fields": ["0 hset h {} v", "0 hpexpire h 1 fields 1 {}"],
    "hashes": ["0 hset {} f v", "0 hpexpire {} 1 fields 1 f"],
    "leases": ["0 raftkv.lease.grant 100"],
    "flushes": ["1 setex {} 900 v", "1 flushdb"],
}


@pytest.mark.parametrize("kind", WRITERS)
def test_cleanup_keeps_pace_with_writers(kind):
    """Each entry writes ten times what the fixed amount of cleanup deletes."""
    driver, sizes = Driver(), []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(expiry.delete_due, "__defaults__", (2,))
        patch.setattr(expiry, "MAX_BYTES", 30_000)
        patch.setattr(timers, "MAX_ROWS_PER_BATCH", 4)
        patch.setattr(index_sweep, "_ROWS_PER_MS", 0)
        patch.setattr(keyspace, "_FLUSH_STEPS", 0)
        for entry in range(18):
            driver.now_ms += 200
            replies = apply(driver, *(form.format(f"k{entry}:{n}") for n in range(20) for form in WRITERS[kind]))
            assert Failure not in map(type, replies)
            sizes.append(sum(not name.startswith(b"d") for name, _ in rows_of(driver.store)))
        check_a_restarting_replica_agrees(driver)
    assert max(sizes[9:]) <= max(sizes[:9])
    driver.pass_ms(200)
    assert driver.store.get(DEBT_ROW) is None


def test_no_limit_refuses_the_cleanup_of_a_debt(monkeypatch):
    """Long keys are charged as work, and a refusal outside a command would stop every replica."""
    monkeypatch.setattr(cost_limits, "MAX_WORK", 2 * expiry.MAX_PER_BATCH)
    driver = Driver()
    for entry in range(2):
        driver.write(*(f"set {entry}{n:0600} v px 1" for n in range(2 * expiry.MAX_PER_BATCH)))
        driver.now_ms += 2
    driver.groups()
    assert driver.machine.next_expiry_ms is None
