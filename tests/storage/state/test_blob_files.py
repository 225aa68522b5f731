"""Large values are kept in blob files from version 3 on, and those get the same care as the tables."""

import itertools
import locale
import os
import random
import subprocess
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from raftkv.backup.history.spans import STATE, Span
from raftkv.errors import StateDamaged
from raftkv.kv.rows.encoding import STATE_LAYOUT, STATE_ROW
from raftkv.kv.rows.store import Store, Writes
from raftkv.storage.state import reclaim
from raftkv.storage.state.blob_files import MIN_VALUE_BYTES, list_blob_files
from raftkv.storage.state.rocksdb import RocksStore, StoreSettings
from tests.storage.state.directories import fill, rocks

FILES = 6
PER_FILE = 4
KEYS = [b"k%08d" % number for number in range(FILES * PER_FILE)]


def position(version: int) -> Writes:
    """The position row of a state at `version`."""
    return {STATE_ROW: STATE_LAYOUT.pack(1, 1, 1, 0, 0, version, bytes(16))}


def large(keys: Iterable[bytes], salt: bytes = b"") -> Writes:
    """Incompressible values of the least size that makes a blob."""
    return {key: random.Random(key + salt).randbytes(MIN_VALUE_BYTES) for key in keys}


def load(store: Store, version: int = 3) -> None:
    """Flush `KEYS` into `FILES` files, each with keys from the whole range."""
    for first in range(FILES):
        store.write(position(version) | large(KEYS[first::FILES]))
        store.flush()


def blobs(path: Path) -> list[Path]:
    """The blob files in `path`, oldest first."""
    return sorted(path.glob("*.blob"))


def values_on_disk(store: RocksStore, *, urgent: bool = False) -> int:
    """Let the store reclaim all that it wants to, and return the size of its blob files in values."""
    for _ in range(3):
        assert store.reclaim(urgent=urgent)
        if (thread := store._reclaimer._thread) is not None:
            thread.join(30)
    return sum(file.stat().st_size for file in blobs(store.path)) // MIN_VALUE_BYTES


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RocksStore]:
    """A loaded store with many small rows too, whose reclaimer never pauses and has thresholds to match."""
    monkeypatch.setattr(reclaim, "MIN_BYTES", MIN_VALUE_BYTES)
    monkeypatch.setattr(reclaim, "MIN_GARBAGE_BYTES", 2 * MIN_VALUE_BYTES)
    with closing(RocksStore(tmp_path / "state")) as opened:
        opened._reclaimer._clock = map(pow, itertools.repeat(100.0), itertools.count(1)).__next__
        opened.write({b"e%d" % number: b"" for number in range(200)})
        load(opened)
        assert values_on_disk(opened) == len(KEYS)
        yield opened


# When blob files begin.


@pytest.mark.parametrize("version", [1, 2])
def test_an_older_state_gets_blob_files_only_when_its_version_rises(tmp_path: Path, version: int) -> None:
    """Until then, neither a flush nor a compaction nor a restart makes one, so that a rollback finds none."""
    for _ in range(2):
        with closing(RocksStore(tmp_path / "state")) as store:
            store.write(position(version) | large(KEYS))
            values_on_disk(store, urgent=True)
            assert not blobs(store.path)
    with closing(RocksStore(store.path)) as store:
        store.prepare(position(3))()
        assert values_on_disk(store, urgent=True) == len(KEYS)
        assert dict(store.scan(b"k", b"l")) == large(KEYS)


def test_a_reopened_store_keeps_using_blob_files_for_large_values(store: RocksStore) -> None:
    """It needs no new position for that, and its size includes them."""
    store.close()
    with closing(RocksStore(store.path)) as again:
        again.write({**large([b"large"]), b"smaller": os.urandom(MIN_VALUE_BYTES - 1)})
        again.flush()
        assert values_on_disk(again) == len(KEYS) + 1
        assert again.size_bytes() // MIN_VALUE_BYTES == len(KEYS) + 2
        assert dict(again.scan(b"k", b"l", backwards=True)) == large(KEYS)


# Freeing space.


def test_deleted_values_free_their_space_among_many_small_rows(store: RocksStore) -> None:
    """The deleted rows are few, and no file is deleted whole."""
    store.write(dict.fromkeys(KEYS[:18]))
    assert values_on_disk(store) <= 7
    assert dict(store.scan(b"k", b"l")) == large(KEYS[18:])
    store.write({}, [(KEYS[18], b"l")])
    assert values_on_disk(store) == 0


def test_overwritten_values_free_their_space(store: RocksStore) -> None:
    """One value of each file stays alive, which would keep all of the files."""
    for salt in (b"a", b"b", b"c"):
        store.write(large(KEYS[FILES:], salt))
        store.flush()
        assert values_on_disk(store) <= len(KEYS) * 3 // 2
    assert dict(store.scan(b"k", b"l")) == large(KEYS[:FILES]) | large(KEYS[FILES:], b"c")


@pytest.mark.long
def test_garbage_is_collected_before_it_fills_the_quota(store: RocksStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a quota, this much would stay."""
    monkeypatch.setattr(reclaim, "MIN_GARBAGE_BYTES", 1 << 30)
    quota = len(KEYS) * 3 // 2
    store.close()
    with closing(RocksStore(store.path, StoreSettings(quota_bytes=quota * MIN_VALUE_BYTES))) as limited:
        limited._reclaimer._clock = store._reclaimer._clock
        for first in range(3, len(KEYS), 3):
            limited.write(large(KEYS[first : first + 3], b"again"))
            limited.flush()
            assert values_on_disk(limited) + 3 < quota


def test_a_little_garbage_stays_until_space_is_short(store: RocksStore) -> None:
    """Then only the files up to the last one with garbage are rewritten."""
    before = blobs(store.path)
    store.write({KEYS[1]: None})
    values_on_disk(store)
    assert blobs(store.path) == before
    assert values_on_disk(store, urgent=True) == len(KEYS) - 1
    assert set(before) & set(blobs(store.path)) == set(before[2:])


@pytest.fixture
def decimal_comma(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """The process has a locale that writes 0,5."""
    source, before = tmp_path / "comma.txt", locale.setlocale(locale.LC_NUMERIC)
    source.write_text('LC_NUMERIC\ndecimal_point ","\nthousands_sep "."\ngrouping 3\nEND LC_NUMERIC\n')
    monkeypatch.setenv("LOCPATH", str(tmp_path))
    try:
        subprocess.run(["localedef", "-c", "-i", source, tmp_path / "comma"], capture_output=True, check=False)
        locale.setlocale(locale.LC_NUMERIC, "comma")
    except OSError, locale.Error:
        pytest.skip("localedef cannot build a locale")
    yield
    locale.setlocale(locale.LC_NUMERIC, before)


@pytest.mark.usefixtures("decimal_comma")
def test_blob_files_are_emptied_under_a_decimal_comma(store: RocksStore) -> None:
    """RocksDB parses its options by the process's locale."""
    store.write({KEYS[0]: None})
    store.erase_deleted()
    values_on_disk(store)
    assert not any(file.garbage_bytes for file in list_blob_files(store._database))


@pytest.mark.long
def test_erasing_leaves_no_trace_of_a_value(store: RocksStore) -> None:
    """Neither of a deleted one nor of an overwritten one."""
    traces = [value[100:200] for value in large(KEYS[-2:]).values() if value]

    def found() -> list[bool]:
        return [any(trace in file.read_bytes() for file in store.path.glob("0*")) for trace in traces]

    store.write({KEYS[-1]: None, KEYS[-2]: b"short"})
    assert all(found())
    store.erase_deleted()
    values_on_disk(store)
    assert not store.erasing
    assert not any(found())


def test_a_nearly_full_disk_is_collected_a_file_at_a_time(store: RocksStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """Moving all values at once would need as much free space as they take."""
    store._reclaimer._free_bytes = lambda: 8 * MIN_VALUE_BYTES
    before, left = {file.name for file in blobs(store.path)}, []
    compact = store._reclaimer._compact

    def counted() -> None:
        compact()
        left.append(sum(file.name in before for file in list_blob_files(store._database)))

    monkeypatch.setattr(store._reclaimer, "_compact", counted)
    store.write(dict.fromkeys(KEYS[:FILES]))
    assert values_on_disk(store, urgent=True) == len(KEYS) - FILES
    assert left == list(range(FILES, -1, -1))


def test_too_many_small_files_are_merged(store: RocksStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every flush may add one, and none has garbage."""
    monkeypatch.setattr(reclaim, "SPARE_FILES", FILES - 1)
    assert values_on_disk(store) == len(KEYS)
    assert len(blobs(store.path)) == 1


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_frees_space(store: RocksStore, tmp_path: Path) -> None:
    """It works with its own copy of RocksDB."""
    if not (child := os.fork()):
        left = 100
        try:
            own = RocksStore(tmp_path / "child")
            load(own)
            own.write(dict.fromkeys(KEYS[1:]))
            left = values_on_disk(own, urgent=True)
        finally:
            os._exit(left)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1


# Copies and damage.


@pytest.mark.long
def test_a_snapshot_carries_the_blob_files(tmp_path: Path) -> None:
    """The receiver reads them, and adds its own."""
    with closing(rocks(tmp_path / "a")[0]) as sender, closing(rocks(tmp_path / "b")[0]) as receiver:
        load(sender.store)
        fill(sender.store, 5)
        checkpoint = sender.checkpoint()
        staging = receiver.stage(checkpoint.name, checkpoint.meta, checkpoint.files)
        for file, offset, size in staging.missing():
            staging.write(file, offset, checkpoint.read(file, offset, size))
        staging.finish()
        installed = receiver.install(staging)
        assert dict(installed.scan(b"k", b"l")) == large(KEYS)
        installed.write(large([b"more"]))
        installed.flush()
        assert len(blobs(tmp_path / "b" / "state" / receiver.generation)) == FILES + 1


def test_the_history_counts_and_shares_blob_files(store: RocksStore, tmp_path: Path) -> None:
    """Its checkpoint keeps the values after the store has dropped them."""
    path = tmp_path / f"1-1-{'0' * 32}"
    path.mkdir()
    store.checkpoint(path / STATE)
    store.write({}, [(b"k", b"l")])
    assert values_on_disk(store) == 0
    span = Span(path)
    assert sum(span.tables.values()) // MIN_VALUE_BYTES == len(KEYS)
    span.copy_state(tmp_path / "copy")
    assert {file.stat().st_nlink for file in blobs(tmp_path / "copy")} == {2}
    with closing(RocksStore(tmp_path / "copy")) as copy:
        assert dict(copy.scan(b"k", b"l")) == large(KEYS)


def flip(file: Path) -> None:
    """Change one bit of the first value in place."""
    offset = 1_000
    with file.open("r+b") as opened:
        byte = os.pread(opened.fileno(), 1, offset)[0]
        os.pwrite(opened.fileno(), bytes([byte ^ 1]), offset)


def truncate(file: Path) -> None:
    """Cut off the second half."""
    os.truncate(file, file.stat().st_size // 2)


@pytest.mark.parametrize("damage", [flip, truncate, Path.unlink])
def test_a_damaged_blob_file_is_never_read(store: RocksStore, damage: Callable[[Path], None]) -> None:
    """No kind of read takes the value for absent, or returns other bytes."""
    damage(blobs(store.path)[0])
    with closing(store.view()) as view:
        for rows in (store, view):
            with pytest.raises(StateDamaged):
                rows.get(KEYS[0])
            with pytest.raises(StateDamaged):
                rows.count(b"k", b"l")
            for backwards in (False, True):
                with pytest.raises(StateDamaged):
                    list(rows.scan(b"k", b"l", backwards=backwards))


@pytest.mark.long
def test_a_collection_does_not_launder_a_damaged_value(store: RocksStore) -> None:
    """It would get a new checksum in its new file."""
    flip(blobs(store.path)[0])
    store.write({KEYS[FILES]: None})
    values_on_disk(store, urgent=True)
    with pytest.raises(StateDamaged):
        store.write({b"later": b""})
    with pytest.raises(StateDamaged):
        store.get(KEYS[0])
    with pytest.raises(StateDamaged):
        store.close()


@pytest.mark.parametrize("damage", [truncate, Path.unlink])
def test_a_store_with_an_incomplete_blob_file_does_not_open(store: RocksStore, damage: Callable[[Path], None]) -> None:
    """It is left closed, so that it can be set aside."""
    store.close()
    damage(file := blobs(store.path)[-1])
    for _ in range(2):
        with pytest.raises(StateDamaged, match=file.name):
            RocksStore(store.path)


@pytest.mark.parametrize("damage", [flip, truncate])
def test_a_damaged_blob_file_is_never_offered(tmp_path: Path, damage: Callable[[Path], None]) -> None:
    """The first checkpoint finds it."""
    with closing(rocks(tmp_path)[0]) as state:
        load(state.store)
        damage(blobs(tmp_path / "state" / state.generation)[0])
        with pytest.raises(StateDamaged):
            state.checkpoint()


@pytest.mark.long
def test_a_blob_file_that_changes_between_checkpoints_is_damaged(tmp_path: Path) -> None:
    """Even where no read looks: in a value that has been deleted."""
    with closing(rocks(tmp_path)[0]) as state:
        load(state.store)
        state.store.write({KEYS[0]: None})
        state.checkpoint().discard()
        flip(blobs(tmp_path / "state" / state.generation)[0])
        with pytest.raises(StateDamaged, match="has changed"):
            state.checkpoint()
