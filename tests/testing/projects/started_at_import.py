"""Tests of an application whose import starts a node, with the remedies that the guide on testing gives."""

import queue

import app
import pytest


@pytest.fixture
def lock(cluster):
    yield app.lock
    if app.lock.owned():
        app.lock.release()


@pytest.mark.parametrize("key", ["first", "second"])
def test_each_test_starts_empty_with_a_free_lock_and_sees_its_first_change(lock, key):
    assert not app.items
    assert lock.acquire(blocking=False)
    changes = queue.SimpleQueue()
    with app.items.on_change(changes.put):
        app.items[key] = 1
        assert changes.get(timeout=60).key == key
