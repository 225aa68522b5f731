"""The write-back cache keeps the guarantees of a store while it drains, fails and is read by other threads."""

import itertools
import random
import sys
import threading
from contextlib import closing, suppress
from pathlib import PurePosixPath

import pytest

from raftkv.errors import Busy, DiskFull
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore
from raftkv.storage.state import write_back
from raftkv.storage.state.rocksdb import RocksStore
from raftkv.storage.state.write_back import CacheLimits, WriteBackStore
from raftkv.support.threads import current

ALL = (b"", b"\xff")
SMALL = CacheLimits(dirty_rows=12, dirty_bytes=2_000, read_bytes=3_000)


class Inner(ModelStore):
    """A model store that counts its batches, and raises `error` instead of writing while that is set."""

    batches = 0
    error = None

    def __init__(self, rng=None, refusals=0.0):
        self.disk = SimDisk(random.Random(0))
        super().__init__(self.disk, "store", rng, refusals)

    def write(self, writes, clear=()):
        if self.error is not None:
            raise self.error
        super().write(writes, clear)
        self.batches += 1


def check_against_a_dict(seed):
    """Run random operations. Reads must match a dict, and the inner store must always hold a prefix of the batches."""
    rng = random.Random(seed)
    inner = Inner(rng, refusals=0.3)
    store = WriteBackStore(inner, SMALL)
    states, readers = [{}], []

    def key():
        return b"%02d" % rng.randrange(30)

    for step in range(600):
        rows, (start, end), action = states[-1], sorted((key(), key())), rng.random()
        expected = sorted(row for row in rows.items() if start <= row[0] < end)
        if action < 0.5:
            sizes = (0, 1, 1, 1, 1, 20, 60)
            writes = {key(): rng.choice((None, b"%d" % step * rng.choice(sizes))) for _ in range(rng.randrange(8))}
            clear = [(start, end)] if rng.random() < 0.05 else []
            with suppress(Busy):
                store.write(writes, clear) if rng.random() < 0.8 else store.prepare(writes, clear)()
                kept = dict(rows.items() - expected) if clear else rows
                states.append({name: row for name, row in (kept | writes).items() if row is not None})
        elif action < 0.7:
            limit, backwards = rng.choice((None, 0, 1, 3)), rng.random() < 0.5
            scan = store.scan(start, end, limit=limit, backwards=backwards)
            readers.append((scan, (expected[::-1] if backwards else expected)[:limit]))
        elif action < 0.75:
            readers.append((_read_view(store.view(), start, end), [len(expected), rows.get(start), *expected]))
        elif action < 0.78:
            assert store.count(start, end) == len(expected)
        elif action < 0.8:
            store.flush()
            assert dict(ModelStore(inner.disk, "store").scan(*ALL)) == rows
        elif action < 0.82:
            store.checkpoint(PurePosixPath(f"copy-{step}"))
            assert dict(ModelStore(inner.disk, f"copy-{step}").scan(*ALL)) == rows
        elif readers:
            reader, result = readers.pop(rng.randrange(len(readers)))
            assert list(reader) == result
        _check_local_reads(store, states[-1], *sorted((key(), key())))
        assert [store.get(start), store.get(end)] == [states[-1].get(start), states[-1].get(end)]
        stored = dict(inner.scan(*ALL))
        assert stored in states
        del states[: states.index(stored)]


def _check_local_reads(store, rows, start, end):
    """They must not need the store's lock, so it is held meanwhile."""
    expected = sorted(row for row in rows.items() if start <= row[0] < end)
    current.reads_locally = True
    try:
        with store._lock:
            assert [store.get(start), store.get(end)] == [rows.get(start), rows.get(end)]
            assert (list(store.scan(start, end)), store.count(start, end)) == (expected, len(expected))
    finally:
        current.reads_locally = False


def _read_view(view, start, end):
    with closing(view):
        yield view.count(start, end)
        yield view.get(start)
        yield from view.scan(start, end)


@pytest.mark.parametrize("seed", range(6))
def test_the_cache_behaves_like_a_dict(seed, monkeypatch):
    """Scans and views that are read later, drains and refused writes all leave the right rows."""
    if seed % 2:
        monkeypatch.setattr(write_back, "_MAX_INSERTED_NAMES", 2)
    check_against_a_dict(seed)


def test_hot_rows_do_not_reach_the_inner_store():
    """Neither overwrites nor reads and short scans between them cause a drain."""
    inner = Inner()
    store = WriteBackStore(inner, SMALL)
    for number in range(1_000):
        store.write({b"%d" % (number % 5): b"%d" % number})
        assert next(store.scan(b"%d" % (number % 5), b"9")) == (b"%d" % (number % 5), b"%d" % number)
    assert inner.batches == 0


def test_scattered_writes_are_drained_in_short_steps():
    """Filling the cache gains nothing for them. It is used in full again once the writes concentrate."""
    inner = Inner()
    store = WriteBackStore(inner, CacheLimits(dirty_rows=80))
    for number in range(400):
        store.write({b"%d" % number: b""})
    assert inner.batches == 29
    for number in range(1_000):
        store.write({b"%d" % (number % 50): b""})
    assert inner.batches == 33


@pytest.mark.parametrize("value_bytes", [0, 200, 20_000])
def test_memory_is_bounded(value_bytes):
    """Neither writes nor reads of many keys, present or missing, take the cache much beyond its limits."""
    store = WriteBackStore(Inner(), SMALL)
    for number in range(300):
        store.write({b"%d" % number: bytes(value_bytes)})
        assert len(store._dirty) <= SMALL.dirty_rows + 1
        assert write_back._size(store._dirty) <= SMALL.dirty_bytes
        assert len(store._cached) < 50
    for number in range(600):
        assert store.get(b"%d" % number) == (bytes(value_bytes) if number < 300 else None)
        assert len(store._cached) < 50
        assert write_back._size(store._cached) <= SMALL.dirty_bytes + SMALL.read_bytes


def test_scans_do_not_keep_stepping_over_deletions():
    """A queue that is polled from its head has its deletions drained long before the cache is full."""
    store = WriteBackStore(Inner())
    for number in range(500):
        store.write({b"%03d" % number: None, b"%03d" % (number + 1): b""})
        assert list(store.scan(*ALL, limit=1)) == [(b"%03d" % (number + 1), b"")]
        assert len(store._dirty) < 20


@pytest.mark.parametrize("drain", ["flush", "view", "reclaim"])
def test_a_full_disk_loses_no_row_and_fails_the_next_write(drain):
    """Only a failed write makes the replica reopen its store, so the cache must not absorb that one."""
    inner = Inner()
    store = WriteBackStore(inner)
    store.write({b"a": b"1"})
    inner.error = DiskFull("full")
    if drain == "flush":
        with pytest.raises(DiskFull):
            store.flush()
    elif drain == "view":
        assert store.view().get(b"a") == b"1"
    else:
        store.reclaim(urgent=True)
    with pytest.raises(DiskFull):
        store.write({b"a": b"2"})
    assert (store.get(b"a"), list(store.scan(*ALL))) == (b"1", [(b"a", b"1")])


def test_deletions_reach_the_inner_store_without_a_flush():
    """Space is freed only there: at once if it is short or few rows are dirty, when writes pause, and after 50 polls."""
    for urgent, busy, others, most_polls in ((True, 1, 5, 1), (False, 0, 0, 1), (False, 0, 5, 2), (False, 1, 5, 50)):
        inner = Inner()
        inner.write({b"a": b"1"})
        store = WriteBackStore(inner, SMALL)
        store.write({b"a": None} | {b"%d" % number: b"" for number in range(others)})
        for _ in range(most_polls):
            if busy:
                store.write({b"b": b""})
            store.reclaim(urgent=urgent)
        assert inner.get(b"a") is None


def test_erasing_waits_for_the_dirty_deletions(monkeypatch):
    """The inner store rewrites its files only once it knows of every earlier deletion, also after a stall."""
    inner, erased = Inner(), []
    inner.write({b"secret": b"1"})
    monkeypatch.setattr(inner, "erase_deleted", lambda: erased.append(inner.get(b"secret")))
    store = WriteBackStore(inner)
    store.write({b"secret": None})
    store.erase_deleted()
    for inner.error in (Busy("stall"), None):
        assert store.erasing
        store.reclaim(urgent=False)
    assert (erased, store.erasing) == ([None], False)


def test_dirty_rows_count_towards_the_size():
    """The quota covers them."""
    store = WriteBackStore(Inner())
    store.write({b"a": bytes(999)})
    assert (store.size_bytes(), store.estimated_rows()) == (1_000, 1)


def test_a_read_that_a_write_overtakes_is_not_cached():
    """Another thread may write between a reader's lookup in the inner store and its update of the cache."""

    class Overtaken(Inner):
        def get(self, key):
            row = super().get(key)
            store.write({key: b"new"})
            return row

    store = WriteBackStore(Overtaken())
    assert [store.get(b"a"), store.get(b"a")] == [None, b"new"]


def test_other_threads_read_and_flush_while_one_writes(tmp_path):
    """Every scan sees whole batches, and no read goes back in time."""
    names, done, failures = [b"%d" % number for number in range(5)], threading.Event(), []

    def read():
        newest = b""
        while not done.is_set():
            seen = [newest, store.get(b"0"), *{row for _, row in store.scan(b"0", b"9")}, newest := store.get(b"4")]
            if len(seen) != 4 or seen != sorted(seen):
                failures.append(seen)

    def flush():
        while not done.wait(0.01):
            store.flush()

    interval = sys.getswitchinterval()
    with closing(WriteBackStore(RocksStore(tmp_path / "store"), SMALL)) as store:
        store.write(dict.fromkeys(names, b""))
        threads = [threading.Thread(target=work) for work in (read, flush)]
        sys.setswitchinterval(1e-5)
        try:
            for thread in threads:
                thread.start()
            for number in range(2_000):
                with suppress(Busy):
                    store.write({**dict.fromkeys(names, b"%05d" % number), b"new%d" % number: b""})
        finally:
            done.set()
            sys.setswitchinterval(interval)
            for thread in threads:
                thread.join()
    assert not failures


def _interrupted(read, store, step):
    """Call `read`, and raise where a signal handler could for the `step`th time. Return whether that happened."""
    steps = itertools.count()

    def profile(frame, event, function):
        is_lock = getattr(function, "__self__", None) is store._lock  # no program can guard the edges of `with`
        in_cache = frame.f_code.co_filename == write_back.__file__
        if event in ("call", "c_return") and in_cache and not is_lock and next(steps) == step:
            raise KeyboardInterrupt

    sys.setprofile(profile)
    try:
        read(store)
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    return False


def check_interrupted_reads(read=lambda store: list(store.scan(*ALL))):
    """Interrupt `read` at each step in turn. Scans and the next drain must still have every row."""
    rows = dict.fromkeys((b"c", b"a", b"d", b"b"), b"1")
    for step in itertools.count():
        store = WriteBackStore(Inner())
        store.write(rows)
        if not _interrupted(read, store, step):
            break
        assert list(store.scan(*ALL)) == sorted(rows.items())
        store.flush()
        assert dict(store.inner.scan(*ALL)) == rows
    assert step > 0


@pytest.mark.parametrize("max_inserted_names", [2, 256])
@pytest.mark.parametrize(
    "read",
    [lambda store: list(store.scan(*ALL)), lambda store: store.count(*ALL), lambda store: store.get(b"none")],
    ids=["scan", "count", "get"],
)
def test_an_interrupted_read_loses_no_row(read, max_inserted_names, monkeypatch):
    """The main thread of an embedding program reads the store, and Ctrl-C or an alarm may stop it anywhere."""
    monkeypatch.setattr(write_back, "_MAX_INSERTED_NAMES", max_inserted_names)
    check_interrupted_reads(read)
