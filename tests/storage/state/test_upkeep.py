"""What keeps an old store like a new one: a short MANIFEST, cheap checkpoints, and no garbage at the quota."""

import errno
import os
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import PurePath

import pytest

from raftkv.errors import StorageError
from raftkv.kv.rows.databases import SPACES
from raftkv.kv.rows.encoding import STATE_LAYOUT, STATE_ROW
from raftkv.storage.state import blob_files, checkpoints, reclaim, rocksdb
from raftkv.storage.state.rocksdb import RocksStore, StoreSettings
from raftkv.storage.usage import used_bytes

QUOTA = 4 << 20
WITH_BLOBS = {STATE_ROW: STATE_LAYOUT.pack(1, 1, 1, 0, 0, 3, bytes(16))}


@pytest.fixture
def store(tmp_path):
    with closing(RocksStore(tmp_path / "live", StoreSettings(quota_bytes=QUOTA))) as opened:
        opened.write(WITH_BLOBS)
        yield opened


def settle(store, urgent=False):
    store.reclaim(urgent=urgent)
    if (thread := store._reclaimer._thread) is not None:
        thread.join(60)


@pytest.mark.long
def test_the_manifest_stays_short(store):
    """Each flush adds the first and the last key of its table."""
    for _ in range(40):
        store.write({b"k" * 40_000: b"v"})
        store.flush()
    store.close()
    assert sum(file.stat().st_size for file in store.path.glob("MANIFEST*")) < 2 * rocksdb.MANIFEST_BYTES


@pytest.mark.long
def test_erasing_leaves_no_name_of_a_deleted_key(store):
    """The MANIFEST had it as the bound of a table, and RocksDB's log as that of a compaction. Other rows stay."""
    for name in (b"\0first@example.org", b"zlast@example.org"):
        store.write({name: b"v"})
        store._database.compact_range(name, name)
        store.write({name: None})
        store.erase_deleted()
        settle(store)
        content = b"".join(file.read_bytes() for file in store.path.iterdir())
        assert name not in content
        assert name.hex().upper().encode() not in content
    assert dict(store.scan(b"", b"\xff" * 99)) == WITH_BLOBS
    assert store.size_bytes() < QUOTA // 4


@pytest.mark.long
def test_a_checkpoint_of_a_busy_store_is_at_the_position_that_it_returns(store, tmp_path):
    """Writes, flushes and compactions continue meanwhile."""

    def write(number):
        store.write({STATE_ROW: b"%d" % number, b"k%d" % number: os.urandom(20_000)})
        store.flush() if number % 3 else store._database.compact_range(None, None)

    write(1)
    with ThreadPoolExecutor(1) as pool:
        writes = pool.map(write, range(2, 20))
        rows = [store.checkpoint(PurePath(f"copy{number}")) for number in range(4)]
        list(writes)
    for number, row in enumerate(rows):
        with closing(RocksStore(tmp_path / f"copy{number}")) as copy:
            assert (copy.get(STATE_ROW), copy.count(b"k", b"l")) == (row, int(row))


def check_a_checkpoint_has_exactly_the_files_that_it_needs(path, patch, lost="0*.sst"):
    link_files, attempts = checkpoints.link_files, []

    def racing(source, target):
        link_files(source, target)
        attempts.append(target)
        if len(attempts) == 1:
            next(target.glob(lost)).unlink()

    patch.setattr(checkpoints, "link_files", racing)
    with closing(RocksStore(path / "live")) as store:
        patch.delattr(rocksdb.rocksdict, "Checkpoint")
        store.write(WITH_BLOBS | {b"k": bytes(20_000)})
        (store.path / "999999.sst").touch()
        store.checkpoint(PurePath("copy"))
    assert sorted(file.suffix for file in (path / "copy").glob("[0-9]*")) == [".blob", ".sst"]


@pytest.mark.parametrize("lost", ["0*.sst", "*.blob"])
def test_a_checkpoint_has_exactly_the_files_that_it_needs(tmp_path, monkeypatch, lost):
    """One was deleted too early, and another is unfinished. RocksDB's checkpoint, which holds the GIL, is not used."""
    check_a_checkpoint_has_exactly_the_files_that_it_needs(tmp_path, monkeypatch, lost)


def test_a_checkpoint_needs_no_hard_links(store, monkeypatch):
    """RocksDB makes it then."""

    def unsupported(source, target):
        raise OSError(errno.EXDEV, "cross-device link")

    monkeypatch.setattr(os, "link", unsupported)
    assert store.checkpoint(PurePath("copy")) == WITH_BLOBS[STATE_ROW]


def test_a_checkpoint_takes_little_space(store, tmp_path):
    """Its hard links count once."""
    store.write({b"k": os.urandom(1 << 20)})
    store.checkpoint(PurePath("copy"))
    assert used_bytes(tmp_path) >> 20 == 1


def test_an_unknown_list_of_blob_files_is_an_error(store, monkeypatch):
    """It must not pass for an empty one."""
    store.write({b"k": bytes(20_000)})
    store.flush()
    monkeypatch.setattr(blob_files, "_LISTED", re.compile("another format"))
    with pytest.raises(StorageError):
        blob_files.list_blob_files(store._database)


@pytest.mark.long
@pytest.mark.parametrize("size", [4_000, 40_000])
def test_only_live_data_exhausts_the_quota(store, size):
    """Data of 80% is overwritten twice, and then grows."""
    tenth = QUOTA // 10 // size

    def fits(part):
        store.write({b"k%d-%d" % (number, part): os.urandom(size) for number in range(tenth)})
        before = store.size_bytes() < QUOTA + store.quota_slack_bytes()
        settle(store)
        return before

    for step in range(24):
        assert fits(step % 8)
        assert store.size_bytes() < QUOTA
    assert not all(fits(part) for part in range(8, 11))


def test_shrinking_a_row_makes_room(store, monkeypatch):
    """Removing elements from a packed collection deletes no row."""
    monkeypatch.setattr(reclaim, "CHECK_SECONDS", 0)
    monkeypatch.setattr(reclaim, "_URGENT_PAUSE_FACTOR", 0)
    for size in (QUOTA, 1):
        store.write({SPACES[0].values + b"key": os.urandom(size)})
        settle(store, urgent=True)
    assert store.size_bytes() < QUOTA // 4


def test_large_batches_do_not_pile_up_in_memtables(tmp_path):
    """RocksDB itself would accept one such batch for each memtable."""
    batch_bytes = 4 << 20
    store = RocksStore(tmp_path / "store", StoreSettings(memtable_bytes=64 << 10, memtables=6))
    with closing(store):
        for number in range(6):
            write = store.prepare({b"%d" % number: os.urandom(batch_bytes)})
            assert store._database.property_int_value("rocksdb.cur-size-all-mem-tables") < batch_bytes
            write()
