"""Views of a store with many deleted rows."""

import random
from contextlib import closing
from unittest.mock import Mock

import pytest

from raftkv.errors import StateDamaged
from raftkv.kv.rows.store import ROW_KEYS, ROW_VALUES
from raftkv.storage.state.rocksdb import RocksStore

KEYS = [b"k%04d" % number for number in range(300)]


@pytest.mark.parametrize("by_range", [False, True])
@pytest.mark.parametrize("written", [False, True])
def test_a_view_walks_over_deleted_rows_only_a_few_times(tmp_path, by_range, written):
    """Each seek of an unbounded iterator may walk over all of them, so the seeks must not grow with the reads."""
    with closing(RocksStore(tmp_path / "store")) as store:
        store.write(dict.fromkeys([b"a", *KEYS], b"v"))
        store.write(*(({}, [(b"k", b"l")]) if by_range else (dict.fromkeys(KEYS),)))
        with closing(store.view()) as view:
            view._rows._raw, view._points = Mock(wraps=view._rows._raw), Mock(wraps=view._points)
            if written:
                store.write(dict.fromkeys(KEYS, b"later"))
            assert not any(view.get(key) for key in reversed(KEYS))
            assert not any([*view.scan(key, key + b"z")] for key in reversed(KEYS))
            assert view._rows._raw.seek.call_count + view._points.seek.call_count <= 10 * written
            assert view.get(b"a") == b"v"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_a_view_keeps_its_rows_among_deleted_and_later_ones(tmp_path, seed):
    """Neither the limit on tombstones nor a remembered gap hides a row, however often that is overwritten afterwards."""
    rng, rows, views = random.Random(seed), {}, []
    with closing(RocksStore(tmp_path / "store")) as store:
        for step in range(40):
            start, end = sorted(rng.sample(KEYS, 2))
            writes = {key: rng.choice([None, None, b"", b"%d" % step]) for key in rng.sample(KEYS, 120)}
            store.write(writes, [(start, end)])
            rows = {key: value for key, value in rows.items() if not start <= key < end} | writes
            if step % 5 == 4:
                views.append((store.view(), rows))
            if step == 12 * seed:
                store.flush()
        for view, rows in views:
            with closing(view):
                for at in rng.sample(range(len(KEYS) - 3), 200):
                    assert view.get(KEYS[at]) == rows.get(KEYS[at])
                    expected = [(key, rows[key]) for key in KEYS[at : at + 3] if rows.get(key) is not None]
                    assert sorted(view.scan(KEYS[at], KEYS[at + 3], backwards=at % 2)) == expected


def test_an_iterator_keeps_its_bound_alive(tmp_path):
    """RocksDB has only a pointer into it."""

    class Bound(bytes):
        def __del__(self):
            freed.append(True)

    freed = []
    with closing(RocksStore(tmp_path / "store")) as store:
        store.write(dict.fromkeys([b"a", b"b", b"c"], b"v"))
        rows = store._iterator(Bound(b"c")).rows(b"a", b"z", None, False)
        assert (next(rows)[0], freed) == (b"a", [])
        assert ([key for key, _ in rows], freed) == ([b"b"], [True])


@pytest.mark.parametrize("part", [None, ROW_KEYS, ROW_VALUES])
def test_a_long_scan_of_a_view_reports_a_corrupt_block(tmp_path, part):
    rng = random.Random(0)
    with closing(RocksStore(tmp_path / "store")) as store:
        store.write({b"k%04d" % number: rng.randbytes(100) for number in range(3_000)})
        store.flush()
        [table] = store.path.glob("*.sst")
        with table.open("r+b") as file:
            file.seek(table.stat().st_size // 2)
            file.write(bytes(64))
        with closing(store.view()) as view, pytest.raises(StateDamaged):
            list(view.scan(b"k", b"l") if part is None else view.column(b"k", b"l", 3_000, part))
