"""WAL corruption for chaos runs: which byte is flipped, which are spared, and that a node detects exactly that entry."""

import random
from pathlib import Path

import pytest

from raftkv.errors import LogCorrupt, StorageError
from raftkv.raft.types import Entry, EntryKind, SnapshotMeta
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.storage.wal.wal import LogWrite, Wal
from raftkv_cli.chaos.corruption import can_corrupt, corrupt, has_uncertain_tail
from tests.cli.chaos.written_log import SETTINGS, contents, written


@pytest.mark.parametrize("choice", range(12))
def test_one_byte_of_a_closed_segment_is_corrupted_and_detected(tmp_path: Path, choice: int) -> None:
    """Exactly one byte differs afterwards, before the newest segment, and the node names its record and finds that it must have that entry
    again."""
    written(tmp_path, 60).close()
    before = contents(tmp_path)
    flip = corrupt(tmp_path, random.Random(choice))
    assert flip is not None
    after = contents(tmp_path)
    [name] = [name for name in before if before[name] != after[name]]
    assert name != max(name for name in before if name.endswith(".log"))
    assert sum(one != other for one, other in zip(before[name], after[name], strict=True)) == 1
    assert flip.file == f"wal/{name}"
    with pytest.raises(LogCorrupt, match=f"^{flip.file} at offset {flip.offset}: "):
        Wal.open(OsDisk(tmp_path), SETTINGS)
    log = CorruptLog.open(OsDisk(tmp_path), SETTINGS)
    assert [(one.file, one.offset, one.index) for one in log.needed] == [(flip.file, flip.offset, flip.index)]
    log.close()


def test_a_log_of_one_segment_is_spared(tmp_path: Path) -> None:
    """There is no closed segment, so nothing may be corrupted, and nothing does."""
    written(tmp_path, 5).close()
    before = contents(tmp_path)
    assert not can_corrupt(tmp_path)
    assert corrupt(tmp_path, random.Random(1)) is None
    assert contents(tmp_path) == before


def test_entries_that_do_not_count_are_spared(tmp_path: Path) -> None:
    """What was forgotten may still stand in a closed segment: its corruption would prove nothing."""
    wal = written(tmp_path, 60)
    assert can_corrupt(tmp_path)
    wal.compact(SnapshotMeta(40, 1))
    wal.close()
    for choice in range(20):
        directory = tmp_path / str(choice)
        (directory / "wal").mkdir(parents=True)
        for path, data in contents(tmp_path).items():
            (directory / "wal" / path).write_bytes(data)
        flip = corrupt(directory, random.Random(choice))
        assert flip is not None
        assert flip.index > 40


@pytest.mark.long
def test_a_batch_with_earlier_corruption_is_spared(tmp_path: Path) -> None:
    """The state has made the first corruption good, which still stands there: a node that finds the second in the same group would name the
    first."""
    wal = written(tmp_path, 20)
    group = tuple([Entry(index, 1, EntryKind.BATCH, f"together {index} ".encode() * 8) for index in range(21, 31)])
    wal.write([LogWrite(21, None, None, group, 20)])
    for index in range(31, 90):
        wal.write([LogWrite(index, None, None, (Entry(index, 1, EntryKind.BATCH, b"alone " * 20),), index - 1)])
    wal.compact(SnapshotMeta(25, 1))
    wal.close()
    [segment] = [path for path in (tmp_path / "wal").glob("*.log") if b"together 22 " in path.read_bytes()]
    flipped = bytearray(segment.read_bytes())
    flipped[flipped.index(b"together 22 ")] ^= 1
    segment.write_bytes(flipped)
    before, indices = contents(tmp_path), set()
    for choice in range(60):
        flip = corrupt(tmp_path, random.Random(choice))
        assert flip is not None
        indices.add(flip.index)
        with pytest.raises(LogCorrupt, match=f"^{flip.file} at offset {flip.offset}: "):
            Wal.open(OsDisk(tmp_path), SETTINGS)
        (tmp_path / flip.file).write_bytes(before[Path(flip.file).name])
    assert min(indices) > 30


def test_an_already_corrupt_log_is_spared(tmp_path: Path) -> None:
    """It waits for its repair."""
    written(tmp_path, 60).close()
    assert corrupt(tmp_path, random.Random(1)) is not None
    before = contents(tmp_path)
    assert not can_corrupt(tmp_path)
    assert corrupt(tmp_path, random.Random(2)) is None
    assert contents(tmp_path) == before


def test_a_suspect_node_is_known_by_its_manifest(tmp_path: Path) -> None:
    """A node that gave up corrupt entries lacks something until it knows again what it may have promised."""
    written(tmp_path, 60).close()
    assert not has_uncertain_tail(tmp_path)
    corrupt(tmp_path, random.Random(1))
    log = CorruptLog.open(OsDisk(tmp_path), SETTINGS)
    log.truncate_at_corruption()
    log.close()
    assert has_uncertain_tail(tmp_path)
    wal = Wal.open(OsDisk(tmp_path), SETTINGS)
    wal.clear_uncertain_tail()
    wal.close()
    assert not has_uncertain_tail(tmp_path)


def test_a_directory_without_a_log_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(StorageError):
        can_corrupt(tmp_path)
