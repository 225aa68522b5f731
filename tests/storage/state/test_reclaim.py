"""The space of deleted rows returns to the file system while the store is open."""

import itertools
import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftkv.storage.state import reclaim
from raftkv.storage.state.rocksdb import RocksStore, StoreSettings

ROWS = 40
ROW_BYTES = 16 << 10
KEYS = [b"k%08d" % number for number in range(ROWS)]


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RocksStore]:
    """A store with `ROWS` flushed rows, whose reclaimer never pauses."""
    monkeypatch.setattr(reclaim, "MIN_BYTES", ROW_BYTES)
    with closing(RocksStore(tmp_path / "state")) as opened:
        opened._reclaimer._clock = map(pow, itertools.repeat(100.0), itertools.count(1)).__next__
        opened.write({key: random.Random(key).randbytes(ROW_BYTES) for key in KEYS})
        opened.flush()
        yield opened


def rows_on_disk(store: RocksStore, *, urgent: bool) -> int:
    """Let the store reclaim space, and return the size of its files in rows."""
    assert store.reclaim(urgent=urgent)
    if (thread := store._reclaimer._thread) is not None:
        thread.join(30)
    return sum(file.stat().st_size for file in store.path.glob("*.sst")) // ROW_BYTES


def test_a_flushed_database_frees_its_space(store: RocksStore) -> None:
    """No later write is needed."""
    store.write({}, [(b"k", b"l")])
    assert rows_on_disk(store, urgent=False) == 0


def test_deleting_half_of_the_rows_frees_their_space(store: RocksStore) -> None:
    """Fewer are not worth rewriting the rest."""
    store.write(dict.fromkeys(KEYS[:5]))
    assert rows_on_disk(store, urgent=False) == ROWS
    store.write(dict.fromkeys(KEYS[5:20]))
    assert rows_on_disk(store, urgent=False) == ROWS - 20
    assert store.count(b"k", b"l") == ROWS - 20


def test_a_shortage_frees_overwritten_rows_and_then_every_deleted_one(store: RocksStore) -> None:
    """Discarded replies are no reason to compact again."""
    store.write(dict.fromkeys(KEYS[:10], b"short"))
    assert rows_on_disk(store, urgent=True) == ROWS - 10
    store.write({KEYS[-1]: None})
    assert rows_on_disk(store, urgent=True) == ROWS - 11
    last = store._reclaimer._thread
    store.write({b"r" + bytes(24): None})
    store.reclaim(urgent=True)
    assert store._reclaimer._thread is last


def test_a_store_closes_during_a_compaction(store: RocksStore) -> None:
    """It can be opened again at once, and the closed one starts nothing."""
    store.reclaim(urgent=True)
    store.close()
    store.reclaim(urgent=False)
    store.reclaim(urgent=True)
    assert not store._reclaimer.running
    with closing(RocksStore(store.path)) as again:
        assert again.count(b"k", b"l") == ROWS


@pytest.mark.parametrize("urgent", [False, True])
@pytest.mark.parametrize(
    ("writes", "clear", "is_large"),
    [
        ({KEYS[0]: None, b"missing": None}, [], False),
        ({}, [(KEYS[0], KEYS[1])], False),
        (dict.fromkeys(KEYS[:2]), [], True),
        ({}, [(KEYS[0], KEYS[2])], True),
        ({b"large": None}, [], True),
    ],
)
def test_only_a_large_deletion_ends_the_pause(tmp_path: Path, writes, clear, is_large: bool, urgent: bool) -> None:
    """It is measured in bytes. A small one waits until the pause is over, and so does the one after a large one."""
    with closing(RocksStore(tmp_path / "state", StoreSettings(quota_bytes=(ROWS + 5) * ROW_BYTES))) as store:
        reclaimer, now = store._reclaimer, [0.0]
        compact = reclaimer._compact

        def compact_slowly() -> None:
            compact()
            now[0] += 100

        def compacts_after(seconds: float) -> bool:
            store.flush()
            now[0] += seconds
            began = now[0]
            rows_on_disk(store, urgent=urgent)
            return now[0] > began

        reclaimer._clock, reclaimer._compact = lambda: now[0], compact_slowly
        sizes = dict.fromkeys(KEYS, ROW_BYTES) | {b"large": 4 * ROW_BYTES}
        store.write({key: random.Random(key).randbytes(size) for key, size in sizes.items()})
        assert compacts_after(reclaim.CHECK_SECONDS)
        store.write(writes, clear)
        assert compacts_after(reclaim.CHECK_SECONDS) == is_large
        store.write({b"missing": None})
        assert not compacts_after(reclaim.CHECK_SECONDS)
        assert is_large or compacts_after(100 * (reclaim._URGENT_PAUSE_FACTOR if urgent else reclaim._PAUSE_FACTOR))
