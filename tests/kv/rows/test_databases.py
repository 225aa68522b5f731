"""Databases in the state machine: their keys stay apart, and flushing, swapping and expiring leave no row behind."""

import random

import pytest

from raftkv.kv.commands.table import decode_applied, encode_commands
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.replies import NO_ARRAY, OK, Failure
from raftkv.kv.rows.encoding import COLLECTIONS_ROW
from raftkv.kv.state_machine import KvMachine
from tests.kv.database_requests import apply, parsed, read
from tests.kv.driver import Driver, rows_of


def key_rows(driver):
    """Return the names of all rows of values and elements, and of the counts of collections."""
    return [name for name, _ in rows_of(driver.store) if name.startswith((b"k", b"nk", b"e", COLLECTIONS_ROW))]


def step(rng, model):
    """Draw a write, apply it to `model` (a dict of keys for each database), and return it."""
    database, other = rng.sample((0, 1, 15), 2)
    keys, key = model[database], rng.choice("ab")
    match rng.randrange(12):
        case 0:
            keys.clear()
            return f"{database} FLUSHDB"
        case 1 if rng.random() < 0.3:
            for each in model.values():
                each.clear()
            return f"{database} FLUSHALL"
        case 2:
            model[database], model[other] = model[other], keys
            return f"{rng.randrange(16)} SWAPDB {database} {other}"
        case 3 | 4:
            if key in keys and key not in model[other]:
                model[other][key] = keys.pop(key)
            return f"{database} MOVE {key} {other}"
        case 5:
            if key in keys:
                model[other]["a"] = keys[key]
            return f"{database} COPY {key} a DB {other} REPLACE"
        case 6 | 7:
            keys[key] = b"%d" % rng.randrange(99)
            return f"{database} SET {key} {keys[key].decode()}"
        case _:
            if not isinstance(keys.get(key), bytes):
                keys[key] = [*keys.get(key, ()), b"%d" % database]
            return f"{database} RPUSH {key} {database}"


@pytest.mark.parametrize("seed", range(3))
def test_databases_behave_like_separate_dicts(seed):
    """Also within one entry, around transactions that are rolled back, and after a restart."""
    rng, driver, model = random.Random(seed), Driver(), {0: {}, 1: {}, 15: {}}
    for _ in range(60):
        undone = [parsed(step(rng, {number: {} for number in model})) for _ in range(4)]
        failing = Transaction(
            (), encode_commands([*undone, parsed("0 SETRANGE big 0 x"), parsed("0 RAFTKV.LOCK.CHECK l 1")])
        )
        replies = apply(driver, step(rng, model), failing, *(step(rng, model) for _ in range(rng.randrange(5))))
        assert isinstance(replies[1], Failure)
        if rng.random() < 0.2:
            driver.machine = KvMachine(driver.store)
        for database, keys in model.items():
            assert sorted(read(driver, f"{database} KEYS *")) == sorted(key.encode() for key in keys)
            assert sorted(read(driver, f"{database} SCAN 0")[1]) == sorted(key.encode() for key in keys)
            assert driver.machine.view().read(parsed(f"{database} DBSIZE")) == len(keys)
            for key, value in keys.items():
                line = f"GET {key}" if isinstance(value, bytes) else f"LRANGE {key} 0 -1"
                assert read(driver, f"{database} {line}") == value
    apply(driver, *(f"{database} FLUSHDB" for database in rng.sample(list(model), 3)))
    assert key_rows(driver) == []


def test_keys_and_fields_expire_in_their_own_database():
    """Also after a swap and a restart, and their rows are deleted."""
    driver = Driver()
    apply(driver, "1 SET k v PX 10", "2 SET k v", "3 HSET h f v", "3 HPEXPIRE h 20 FIELDS 1 f", "0 SWAPDB 0 3")
    driver.machine = KvMachine(driver.store)
    assert driver.machine.next_expiry_ms == driver.now_ms + 11
    driver.pass_ms(30)
    assert [read(driver, f"{database} DBSIZE") for database in range(4)] == [0, 0, 1, 0]
    assert len(key_rows(driver)) == 1
    assert (driver.machine.next_expiry_ms, driver.machine.local.expired) == (None, 1)


@pytest.mark.parametrize(
    ("write", "aborts"),
    [
        (["1 SET k w"], True),
        (["1 FLUSHDB"], True),
        (["0 FLUSHALL"], True),
        (["0 SWAPDB 1 2"], True),
        (["1 MOVE k 3"], True),
        (["1 SET new v", "1 DEL new"], True),
        (["0 SET k w", "2 DEL k", "2 SET new v", "0 FLUSHDB", "2 FLUSHDB", "0 SWAPDB 0 2"], False),
    ],
)
def test_a_watch_sees_only_its_database(write, aborts):
    """The key in database 2 has the same revision as the watched one."""
    driver = Driver()
    apply(driver, "1 SET k v", "2 SET k v")
    old, new = read(driver, "1 RAFTKV.REVISIONS k new")
    apply(driver, *write)
    assert apply(driver, f"1 RAFTKV.EXEC 2 k {old} new {new} 3 SET done 1") == [NO_ARRAY if aborts else [OK]]
    assert (read(driver, "1 EXISTS done"), read(driver, "0 EXISTS done")) == (not aborts, 0)


def test_a_session_command_runs_in_its_database_once():
    """Sessions themselves are shared by all databases."""
    driver, session = Driver(), "0" * 32
    once = f"5 RAFTKV.ONCE {session} 1 0 INCR n"
    assert apply(driver, f"5 RAFTKV.SESSION {session}", once, once) == [OK, 1, 1]
    assert (read(driver, "5 GET n"), read(driver, "0 GET n")) == (b"1", None)


def test_coordination_commands_are_the_same_in_every_database():
    """They are logged as in database 0, and no flush affects them."""
    assert parsed("7 RAFTKV.LEASE.GRANT 5000") == parsed("0 RAFTKV.LEASE.GRANT 5000")
    driver = Driver()
    apply(driver, "7 RAFTKV.REGISTRY.PUT k v", "7 SET k v", "7 FLUSHDB", "7 FLUSHALL")
    assert "b'v'" in repr(read(driver, "2 RAFTKV.REGISTRY.RANGE k"))


def test_a_wrapper_holds_only_a_data_command_of_version_2():
    """A peer cannot nest wrappers or name a database that does not exist."""
    wrapped = parsed("1 SET k v")
    kind = type(wrapped)
    assert decode_applied(encode_commands([wrapped]), 2) == [wrapped]
    assert decode_applied(encode_commands([wrapped]), 1) is None
    for malformed in (kind(16, wrapped.command), kind(1, wrapped), kind(1, Transaction((), b"\x90"))):
        assert decode_applied(encode_commands([malformed]), 2) is None


def test_a_transaction_counts_and_scans_only_its_database():
    """It sees stored keys and its own writes, also after it has swapped or flushed the database."""
    driver = Driver()
    apply(driver, "0 set zero 1", "1 set stored 1", "2 set two 1")
    looks = ["1 dbsize", "1 keys *", "1 scan 0"]
    for write, keys in (
        ("1 set own 1", [b"own", b"stored"]),
        ("1 swapdb 1 0", [b"zero"]),
        ("2 move two 1", [b"two", b"zero"]),
        ("1 flushdb", []),
    ):
        [replies] = apply(driver, Transaction((), encode_commands([*map(parsed, (write, *looks))])))
        _, count, found, (cursor, scanned) = replies
        assert (count, sorted(found), cursor, sorted(scanned)) == (len(keys), keys, b"0", keys)
    assert read(driver, "0 exists own stored") == 2
