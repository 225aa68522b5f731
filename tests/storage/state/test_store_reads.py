"""The cost of reads in a store with many short rows, measured in bytes read rather than time."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from raftkv.errors import StorageError
from raftkv.storage.state.rocksdb import RocksStore

ROWS = 600_000
READS = 100
MOST_BYTES = 1 << 20

_COUNTERS = Path("/proc/self/io")


def shown(directory: Path) -> set[str]:
    """What RocksDB says of its options in its own log, of which it writes a new one whenever it opens the database."""
    lines = (directory / "LOG").read_text("utf-8", "replace").splitlines()
    return {line.strip() for line in lines if line.strip().startswith(("filter_policy:", "capacity :", "block_size:"))}


def test_a_store_that_is_opened_again_reads_as_a_new_one(tmp_path: Path) -> None:
    """The filter and the cache are there after a restart too. Without the filter, a read of a row that is not in a file
    unpacks the block where it would be, which may hold a long value."""
    found: list[set[str]] = []
    for _ in range(3):
        store = RocksStore(tmp_path / "live")
        store.write({b"k": b"v"})
        store.flush()
        store.close()
        found.append(shown(tmp_path / "live"))
    assert "filter_policy: bloomfilter" in found[0]
    assert found == [found[0]] * 3


@pytest.mark.long
def test_a_store_is_closed_after_what_another_thread_does_with_it(tmp_path: Path) -> None:
    """A state is given up for a snapshot while it is being flushed: closing it waits, and neither fails."""
    store = RocksStore(tmp_path / "live")
    store.write({b"%d" % number: random.Random(number).randbytes(1 << 20) for number in range(16)})
    begun = threading.Event()

    def flush() -> None:
        begun.set()
        store.flush()

    with ThreadPoolExecutor(1) as threads:
        flushing = threads.submit(flush)
        begun.wait()
        store.close()
        with suppress(StorageError):  # when it came too late, it says so
            flushing.result()


def bytes_read() -> int:
    """How many bytes this process has read from files, the page cache included."""
    return next(int(line.split()[1]) for line in _COUNTERS.read_text().splitlines() if line.startswith("rchar"))


@pytest.mark.long
@pytest.mark.skipif(not _COUNTERS.exists(), reason="the system does not count what a process reads")
def test_filters_and_indexes_stay_in_memory(tmp_path: Path) -> None:
    """Reads of rows, and of rows that are not there, do not fetch the whole filter or index of a large file again each
    time."""
    rng = random.Random(1)
    names = [rng.randbytes(8) for _ in range(ROWS)]
    store = RocksStore(tmp_path / "live")
    for start in range(0, ROWS, 50_000):
        store.write({b"k" + name: b"" for name in names[start : start + 50_000]})
    store.flush()
    store._database.compact_range(None, None)

    def read_some() -> None:
        for name in names[:READS]:
            assert store.get(b"k" + name) == b""
            assert store.get(b"l" + name) is None
            assert store.get(b"k" + name + b"x") is None

    read_some()
    before = bytes_read()
    read_some()
    read = bytes_read() - before
    store.close()
    assert read < MOST_BYTES


@pytest.mark.long
@pytest.mark.skipif(not _COUNTERS.exists(), reason="the system does not count what a process reads")
def test_a_long_value_is_not_read_by_every_walk_that_ends_before_it(tmp_path: Path) -> None:
    """The elements of a collection may stand in a newer file than the long value behind them, which the store looks at
    for each walk."""
    store = RocksStore(tmp_path / "live")
    store.write({b"k": random.Random(1).randbytes(8 << 20)})
    store.flush()
    store.write({b"e1": b"", b"e2": b""})
    assert list(store.scan(b"e", b"f")) == [(b"e1", b""), (b"e2", b"")]
    before = bytes_read()
    for _ in range(READS):
        assert next(store.scan(b"e", b"f")) == (b"e1", b"")
    read = bytes_read() - before
    store.close()
    assert read < MOST_BYTES
