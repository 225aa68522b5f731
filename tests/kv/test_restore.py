"""The state of a restored cluster issues no number again, and honours nothing that was held before."""

import ast
import re
from importlib import import_module
from pathlib import Path

import pytest

from raftkv import kv
from raftkv.errors import BackupError
from raftkv.kv.restore import COUNTER_NAMES, begin_restored_state
from tests.kv.driver import START_MS, Driver, empty_store, rows_of

NOW_US = START_MS * 1000


def restored(rows, now_us=NOW_US):
    store = empty_store()
    store.write(dict(rows))
    begin_restored_state(store, now_us, b"configuration")
    return Driver(store)


def issue(driver, name):
    """Return a new lease id, lock token, task fence, registry revision and key revision."""
    [lease] = driver.write("RAFTKV.LEASE.GRANT 60000")
    [token, _], _, [attempt], revision, _, [key_revision] = driver.write(
        f"RAFTKV.LOCK.ACQUIRE {name} {lease}",
        f"RAFTKV.TASK.ENQUEUE {name} {name} job arguments",
        f"RAFTKV.TASK.CLAIM {lease} 1 1 {name} job",
        f"RAFTKV.REGISTRY.PUT {name} value LEASE {lease}",
        "SET key value",
        "RAFTKV.REVISIONS key",
    )
    return lease, token, attempt[1], revision, key_revision


def test_no_number_repeats_after_any_restore():
    """That holds for a backup from before the first lock, and for the same backup restored twice."""
    live = Driver()
    live.write("SET key old")
    unused = rows_of(live.store)
    issue(live, "a")
    used = rows_of(live.store)
    issued = [issue(live, "b")]
    for second, rows in enumerate((used, used, unused)):
        driver = restored(rows, NOW_US + second * 1_000_000)
        issued += [issue(driver, "c"), issue(driver, "d")]
    for numbers in zip(*issued, strict=True):
        assert list(numbers) == sorted(set(numbers))
        assert numbers[-1] < 2**53


def test_an_old_watch_learns_that_it_missed_changes():
    """Every position from before the restore is compacted, and a new watch works."""
    live = Driver()
    [first] = live.write("RAFTKV.REGISTRY.PUT a 1")
    driver = restored(rows_of(live.store))
    for since in (first - 1, first, first + 50):
        assert getattr(driver.write(f"RAFTKV.REGISTRY.HISTORY {since} a")[0], "code", None) == "COMPACTED"
    [[revision, _, [entry]]] = driver.write("RAFTKV.REGISTRY.RANGE a")
    assert entry[:2] == [b"a", b"1"]
    _, [_, [event]] = driver.write("RAFTKV.REGISTRY.PUT a 2", f"RAFTKV.REGISTRY.HISTORY {revision} a")
    assert event[:2] == [b"a", b"2"]


def test_leases_and_sessions_end():
    """Holders and waiters lose their lock, leased keys go, and a running task is queued again without a crash."""
    live = Driver()
    lease, token, fence, _, _ = issue(live, "a")
    live.write("RAFTKV.LEASE.GRANT 60000", f"RAFTKV.LOCK.ACQUIRE a {lease + 1}", f"RAFTKV.SESSION {'0' * 32}")
    driver = restored(rows_of(live.store))
    renewed, holders, keys, task, *refused = driver.write(
        f"RAFTKV.LEASE.RENEW {lease} {lease + 1}",
        "RAFTKV.LOCK.HOLDERS a",
        "RAFTKV.REGISTRY.RANGE a",
        "RAFTKV.TASK.SHOW a",
        f"RAFTKV.LOCK.CHECK a {token}",
        f"RAFTKV.TASK.CHECK a {fence}",
        f"RAFTKV.ONCE {'0' * 32} 1 0 INCR n",
    )
    assert (renewed, holders[1:], keys[2]) == ([0, 0], [0, []], [])
    assert (task[b"state"], task[b"crashes"]) == (b"queued", 0)
    assert [failure.code for failure in refused] == ["LOCKLOST", "TASKLOST", "NOSESSION"]


def test_every_counter_jumps_even_if_the_backup_lacks_it():
    """A counter that a module draws from must be listed in `COUNTER_NAMES`."""
    drawn = set()
    for path in Path(kv.__file__).parent.rglob("*.py"):
        for name in re.findall(r"\bincrement\(changes, ([^):]+)\)", path.read_text("utf-8")):
            module = import_module(
                ".".join(("raftkv.kv", *path.relative_to(Path(kv.__file__).parent).with_suffix("").parts))
            )
            drawn.add(getattr(module, name) if name.isidentifier() else ast.literal_eval(name))
    assert drawn == set(COUNTER_NAMES)


def test_a_clock_behind_an_earlier_restore_is_refused():
    """The numbers would otherwise go back."""
    with pytest.raises(BackupError, match="clock"):
        restored(rows_of(restored([]).store), NOW_US - 1)
