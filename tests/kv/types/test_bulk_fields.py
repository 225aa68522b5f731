"""Setting the fields of a hash in bulk has exactly the effects and the costs of setting them one by one."""

import pytest

from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.state.keyspace import NAME_SHIFT, Changes
from tests.kv.driver import Driver, rows_of

LONG = "x" * (LONG_BYTES + 1)
LONG_NAME = "n" * (1 << NAME_SHIFT)
ENTRIES = {
    "new and old": ["HSET h a 3 c 4 d 5", "HSCAN h 0", "HLEN h"],
    "written before": ["HDEL h a", "HSET h c 1", "HSET h a 3 c 4"],
    "long old value": ["HSET h a 3 long 4"],
    "long name": [f"HSET h a 3 {LONG_NAME} 4"],
    "flushed": ["FLUSHALL", f"HSET h long {LONG} a 3 b 4"],
    "deleted": ["HSET h c 3 d 4", "DEL h"],
}


def outcome(monkeypatch, entry):
    driver, entries, begin = Driver(), [], Changes.__init__
    driver.write(f"HSET h a 1 b 2 long {LONG}")
    with monkeypatch.context() as patch:
        patch.setattr(Changes, "__init__", lambda changes, *a, **k: entries.append(changes) or begin(changes, *a, **k))
        replies = driver.write(*ENTRIES[entry])
    costs = [(one.budget.total_steps, one.read_bytes, one._changed_again, [*one.rows]) for one in entries]
    return replies, costs, rows_of(driver.store), driver.machine.digest


@pytest.mark.parametrize("entry", ENTRIES)
def test_the_bulk_path_changes_nothing(entry):
    with pytest.MonkeyPatch.context() as patch:
        in_bulk = outcome(patch, entry)
        patch.setattr(Changes, "try_put_fields", lambda changes, collection, rows: False)
        assert outcome(patch, entry) == in_bulk


def test_short_fields_take_the_bulk_path(monkeypatch):
    driver = Driver()
    driver.write(f"HSET h a 1 long {LONG}")
    monkeypatch.delattr(Changes, "put_element")
    assert driver.write("HSET h a 2 b 3 c 4") == [2]
