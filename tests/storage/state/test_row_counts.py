"""A store keeps the counts that its views are asked for, at a bounded cost."""

import random
from contextlib import closing
from unittest.mock import Mock

import pytest

from raftkv.errors import StorageError
from raftkv.storage.state import rocksdb
from raftkv.storage.state.rocksdb import RocksStore

KEYS = [b"k%04d" % number for number in range(2_000)]


@pytest.fixture
def store(tmp_path):
    with closing(RocksStore(tmp_path / "store")) as opened:
        yield opened


@pytest.fixture
def scans(monkeypatch):
    """The ranges whose rows were visited in order to count them."""
    found, count = [], rocksdb._Iterator.count
    monkeypatch.setattr(rocksdb._Iterator, "count", lambda rows, *bounds: found.append(bounds) or count(rows, *bounds))
    return found


def counted(store):
    with closing(store.view()) as view:
        return view.count(b"k", b"l")


@pytest.mark.parametrize("seed", range(3))
def test_old_and_new_views_count_the_rows_that_they_scan(store, scans, seed):
    rng, views, counts = random.Random(seed), [], 0
    for _ in range(600):
        choice = rng.random()
        if choice < 0.4:
            names = [rng.choice([b"j", b"k", b"l"]) + rng.randbytes(1) for _ in range(rng.choice([1, 5, 5, 200]))]
            clear = [(b"k" + bytes([rng.randrange(128)]), b"k\x80")] if choice < 0.01 else []
            store.write({name: rng.choice([None, b"", b"v"]) for name in names}, clear)
        elif choice < 0.65:
            views.append(store.view())
        elif views:
            view, bounds = rng.choice(views[-3:]), rng.choice([(b"k", b"l"), (b"j", b"k")])
            assert view.count(*bounds) == len([*view.scan(*bounds)])
            counts += 1
    for view in views:
        view.close()
    assert 2 < len(scans) < counts // 2


def test_a_count_survives_writes_while_clients_ask_for_it(store, scans):
    for number in range(20):
        store.write(dict.fromkeys(KEYS[100 * number : 100 * number + 100], b"v") | {KEYS[0]: None})
        assert counted(store) == 100 * number + 99
    assert len(scans) == 1


@pytest.mark.parametrize(("value", "most_lookups"), [(b"v", 500), (bytes(256 << 10), 8)], ids=["short", "long"])
def test_writes_stop_looking_up_rows_once_that_has_cost_as_much_as_counting(store, value, most_lookups):
    store.write(dict.fromkeys(KEYS, b"v") | dict.fromkeys(KEYS[:20], value))
    counted(store)
    store._counts._get = lookup = Mock(wraps=store.get)
    for _ in range(100):
        store.write(dict.fromkeys(KEYS[:20], b"w"))
    assert 0 < lookup.call_count <= most_lookups
    assert counted(store) == len(KEYS)


def test_a_write_that_fails_after_taking_effect_leaves_no_wrong_count(store, monkeypatch):
    database = store._database

    def write(*arguments):
        database.write(*arguments)
        raise Exception("IO error")

    assert counted(store) == 0
    monkeypatch.setattr(store, "_database", Mock(wraps=database, write=write))
    with pytest.raises(StorageError):
        store.write({KEYS[0]: b"v"})
    assert counted(store) == 1


def test_an_unreadable_row_does_not_fail_the_write_that_replaces_it(store):
    assert counted(store) == 0
    store._counts._get = Mock(side_effect=StorageError("a block is corrupt"))
    store.write({KEYS[0]: b"v"})
    assert counted(store) == 1


def test_a_range_deletion_lowers_the_count(store):
    store.write(dict.fromkeys(KEYS[:10], b"v"))
    assert counted(store) == 10
    store.write({KEYS[0]: b"v"}, [(b"a", KEYS[5])])
    assert counted(store) == 6
