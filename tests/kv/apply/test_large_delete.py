"""Deleting very many small collections in one entry changes a bounded number of element rows."""

import pytest

from raftkv.kv.commands.generic import Delete
from raftkv.kv.rows.encoding import ELEMENTS
from raftkv.kv.state import keyspace
from raftkv.kv.state.keyspace import Changes
from tests.kv.driver import Driver, rows_of

KEYS = [f"set{number}" for number in range(40)]
MEMBERS = " ".join(map(str, range(20)))


@pytest.fixture(autouse=True)
def few_rows_are_many(monkeypatch):
    """Lower the threshold so that small inputs reach it."""
    monkeypatch.setattr(keyspace, "_MANY_ROWS", 100)


def filled(version):
    """A state with a small set at each of the keys."""
    driver = Driver(version=version)
    driver.write(*[f"sadd {key} {MEMBERS}" for key in KEYS])
    return driver


@pytest.mark.parametrize(("version", "element_rows", "ranges"), [(1, 800, 0), (2, 100, 35)])
def test_later_collections_are_deleted_as_ranges(version, element_rows, ranges):
    """Version 1 is frozen, and deletes every row."""
    driver = filled(version)
    changes = Changes(driver.store, 2, driver.now_ms, version, len(KEYS))
    assert Delete(tuple(key.encode() for key in KEYS)).apply(changes) == len(KEYS)
    assert (sum(name.startswith(ELEMENTS) for name in changes.rows), len(changes.ranges)) == (element_rows, ranges)


def test_no_element_is_left_behind():
    """Also of a collection that the same entry changes before, and creates again after."""
    driver = filled(2)
    last = KEYS[-1]
    replies = driver.write(f"sadd {last} before", "del " + " ".join(KEYS), f"sadd {last} after", f"scard {last}")
    assert replies == [1, len(KEYS), 1, 1]
    assert sum(name.startswith(ELEMENTS) for name, _ in rows_of(driver.store)) == 1
