"""Corrupt entries inside a log: what is known about them, and that a repair succeeds or changes nothing."""

import copy
import itertools
import random
from collections.abc import Callable

import pytest

from raftkv.codec.wal_record import RECORD_HEADER_BYTES
from raftkv.errors import Corrupt, DiskFull, InvariantBroken, LogCorrupt, StorageError
from raftkv.raft.types import Entry, EntryId, EntryKind, HardState, Index, SnapshotMeta
from raftkv.sim.env.disk import Crashed, SimDisk, Survival
from raftkv.storage.wal.corrupt_log import CorruptLog
from raftkv.storage.wal.hard_state import HARD_STATE_PATH, SLOT_BYTES
from raftkv.storage.wal.manifest import load_manifest
from raftkv.storage.wal.replay import LOG_DIRECTORY, MANIFEST_PATH
from raftkv.storage.wal.segment import MIN_SEGMENT_BYTES, segment_path
from raftkv.storage.wal.wal import LogWrite, Wal, WalSettings
from tests.storage.wal.corrupt_logs import FOUR, corrupt_bytes, log_of, places
from tests.storage.wal.log_model import SMALL, Driver, LogModel, continue_and_check, entries, entry, observed, same_log
from tests.storage.wal.repair import answers, repair_from_model

FIRST = "wal/000000000001.log"
SECOND = "wal/000000000002.log"


def but_hard_state(disk: SimDisk) -> dict[str, bytes]:
    """All files but the one that every start writes again."""
    return {path: content for path, content in disk.files().items() if path != HARD_STATE_PATH}


def needed(driver: Driver) -> list[tuple[Index, int | None]]:
    """The corrupt entries of the log, as far as they are known; that nothing is changed by asking."""
    before = but_hard_state(driver.disk)
    with pytest.raises(LogCorrupt):
        Wal.open(driver.disk, SMALL)
    log = CorruptLog.open(driver.disk, SMALL)
    found = [(corrupt.index, corrupt.term) for corrupt in log.needed]
    log.close()
    assert but_hard_state(driver.disk) == before
    return found


MANY = (entries(1, 2), entries(3, 8), entries(9, 10))


@pytest.mark.parametrize("index", [1, 2, 3, 4])
@pytest.mark.parametrize("header", [False, True])
def test_one_corrupt_entry_is_known_and_repaired(index: Index, header: bool) -> None:
    """Whether the payload or the header of the record is corrupt, it is known which entry it was; with that the log is
    as before."""
    driver = log_of(*FOUR)
    whole = but_hard_state(driver.disk)
    corrupt_bytes(driver, index, header=header)
    assert needed(driver) == [(index, 1)]
    repair_from_model(driver.disk, driver.acked)
    assert but_hard_state(driver.disk) == whole
    driver.open()
    continue_and_check(driver)


@pytest.mark.parametrize("bad", [bad for count in (1, 2, 3) for bad in itertools.combinations(range(3, 9), count)])
def test_corrupt_headers_in_a_batch_are_accounted_for(bad: tuple[Index, ...]) -> None:
    """Whichever headers of a group are lost, the records around them leave only one row of indices."""
    driver = log_of(*MANY)
    whole = but_hard_state(driver.disk)
    for index in bad:
        corrupt_bytes(driver, index, header=True)
    found = needed(driver)
    assert [index for index, _ in found] == list(bad)
    repair_from_model(driver.disk, driver.acked)
    assert but_hard_state(driver.disk) == whole


def test_corruption_does_not_gather_in_the_hard_state_while_the_log_is_corrupt() -> None:
    """Found by the simulator: a node in repair was started again and again, and in each life another slot of its
    term was corrupted."""
    driver = log_of(*FOUR)
    corrupt_bytes(driver, 2)
    for offset in (5, SLOT_BYTES + 5):
        driver.disk.flip(HARD_STATE_PATH, offset)
        CorruptLog.open(driver.disk, SMALL).close()
        assert len({driver.disk.content(HARD_STATE_PATH)[at : at + SLOT_BYTES] for at in (0, SLOT_BYTES)}) == 1


def test_corruption_at_the_place_where_the_log_begins_does_not_matter() -> None:
    """Found by the simulator: of the entry up to which the log was cut nothing counts any more, its term in the log
    included."""
    driver = log_of((entry(1, 1), entry(2, 2), entry(3, 2)))
    driver.open()
    driver.compact(2)
    driver.seal()
    driver.disk.crash(Survival.LOST)
    for path, offset in (place for name, place in places(driver).items() if name.index < 3):
        driver.disk.flip(path, offset + 9)
    wal = Wal.open(driver.disk, SMALL)
    assert (wal.begin.index, wal.begin.term, wal.last_index, wal.term_at(3)) == (2, 2, 3, 2)


def test_a_batch_of_which_only_its_record_is_left_is_repaired() -> None:
    """Count and last entry of the group say what it held; the terms in between are not known, and are not made up."""
    driver = log_of(entries(1, 2), (entry(3, 1), entry(4, 2), entry(5, 4)), entries(6, 6, 4))
    whole = but_hard_state(driver.disk)
    path, offset = places(driver)[EntryId(3, 1)]
    driver.disk.overwrite(path, offset, random.Random(2).randbytes(3 * 72))
    assert needed(driver) == [(3, None), (4, None), (5, 4)]
    log = CorruptLog.open(driver.disk, SMALL)
    assert [corrupt.anchor for corrupt in log.needed] == [EntryId(5, 4)] * 3
    assert [log.term_at(index) for index in range(1, 7)] == [1, 1, None, None, 4, 4]
    log.close()
    repair_from_model(driver.disk, driver.acked)
    assert but_hard_state(driver.disk) == whole


def test_an_entry_that_is_not_the_one_that_was_written_is_not_taken() -> None:
    """What a sound header says is compared at once; without one, the checksum of the group is, and nothing is
    written."""
    driver = log_of(*FOUR)
    right = driver.acked.entries[1]
    [place] = [where for entry_id, where in places(driver).items() if entry_id.index == 2]
    wrong = Entry(2, 1, EntryKind.BATCH, b"x" * len(right.payload))
    for header in (False, True):
        driver.disk.flip(place[0], place[1] + (5 if header else RECORD_HEADER_BYTES + 3))
        before = but_hard_state(driver.disk)
        log = CorruptLog.open(driver.disk, SMALL)
        [corrupt] = log.needed
        assert log.accepts(corrupt, right)
        assert not log.accepts(corrupt, entry(3))
        assert not log.accepts(corrupt, entry(2, 2))
        assert log.accepts(corrupt, wrong) == header
        for other in (
            wrong,
            Entry(2, 1, EntryKind.NOOP, right.payload),
            Entry(2, 1, EntryKind.BATCH, right.payload + b"x"),
        ):
            assert log.repair({corrupt: other}) == [corrupt]
        assert log.needed == (corrupt,)
        log.close()
        assert but_hard_state(driver.disk) == before


def test_part_of_a_batch_is_not_written() -> None:
    """A group is written when all of its corrupt entries are there; other groups do not wait for it."""
    driver = log_of(*MANY)
    for index in (1, 4, 6):
        corrupt_bytes(driver, index)
    log = CorruptLog.open(driver.disk, SMALL)
    found = answers(log, driver.acked)
    fourth = next(corrupt for corrupt in log.needed if corrupt.index == 4)
    del found[fourth]
    assert log.repair(found) == []
    assert [corrupt.index for corrupt in log.needed] == [4, 6]
    log.close()
    repair_from_model(driver.disk, driver.acked)
    driver.open()
    driver.check()


def test_intact_entries_can_be_read() -> None:
    """Around the corrupt entries the log serves other nodes."""
    driver = log_of(*MANY)
    corrupt_bytes(driver, 4)
    corrupt_bytes(driver, 6, header=True)
    log = CorruptLog.open(driver.disk, SMALL)
    assert [found.index for found in log.read(1, 99, 1 << 20)] == [1, 2, 3, 5, 7, 8, 9, 10]
    assert log.read(3, 5, 1) == [driver.acked.entries[2]]
    assert log.read(4, 4, 1 << 20) == []
    assert (log.last_index, log.term) == (10, 1)
    log.close()


def test_a_corrupt_entry_that_was_overwritten_does_not_hide_the_one_that_is_live() -> None:
    """Of a group in repair, the entries that no longer count are asked for, and those that took their places are
    given."""
    driver = log_of(entries(1, 2), entries(3, 5), entries(4, 6, 2))
    corrupt_bytes(driver, 3)
    corrupt_bytes(driver, 4, 1)
    log = CorruptLog.open(driver.disk, SMALL)
    assert [(corrupt.index, corrupt.term) for corrupt in log.needed] == [(3, 1), (4, 1)]
    assert [found.id for found in log.read(3, 6, 1 << 20)] == [EntryId(4, 2), EntryId(5, 2), EntryId(6, 2)]
    assert [log.term_at(index) for index in (3, 4)] == [1, 2]
    log.close()


def test_corruption_in_what_was_overwritten_does_not_stop_the_node() -> None:
    """An entry that another leader has overwritten is of no use; its corruption is noted, and stays."""
    driver = log_of(entries(1, 2), entries(3, 5), entries(4, 6, 2))
    corrupt_bytes(driver, 4, 1)
    corrupt_bytes(driver, 5, 1, header=True)
    wal = driver.open()
    assert len(wal.skipped_corruption) == 1
    assert FIRST in wal.skipped_corruption[0]
    continue_and_check(driver)


def test_corruption_before_the_beginning_of_the_log_does_not_stop_the_node() -> None:
    """What was compacted away is of no use, though it is still in the file."""
    driver = log_of(*MANY)
    driver.open()
    driver.compact(5)
    driver.wal.close()
    for index in (2, 4):
        corrupt_bytes(driver, index)
    assert len(driver.open().skipped_corruption) == 2
    continue_and_check(driver)


def test_corruption_in_a_batch_with_dead_and_living_entries_is_repaired_with_all_of_them() -> None:
    """The checksum covers the whole WAL batch, so its overwritten entries are needed too."""
    driver = log_of(*MANY)
    whole = copy.deepcopy(driver.acked)
    driver.open()
    driver.compact(5)
    driver.wal.close()
    for index in (4, 7):
        corrupt_bytes(driver, index)
    assert needed(driver) == [(4, 1), (7, 1)]
    repair_from_model(driver.disk, whole)
    driver.open()
    driver.check()


@pytest.mark.parametrize("header", [False, True])
def test_a_corrupt_reset_stops_the_node(header: bool) -> None:
    """No other node has the record of an installed snapshot."""
    driver = Driver(SimDisk(random.Random(1)))
    driver.open()
    driver.write(LogWrite(1, HardState(4, None), SnapshotMeta(20, 3), entries(21, 22, 4), 20))
    driver.write(LogWrite(2, None, None, entries(23, 23, 4), 21))
    driver.seal()
    driver.disk.crash(Survival.LOST)
    corrupt_bytes(driver, 20, 3, header=header)
    with pytest.raises(Corrupt) as caught:
        Wal.open(driver.disk, SMALL)
    assert not isinstance(caught.value, LogCorrupt)


def test_corruption_without_a_known_checksum_stops_the_node_or_makes_the_tail_uncertain() -> None:
    """A bad last group without a seal is not known to have been durable, so it is not repaired but judged as before."""
    driver = log_of(*FOUR, sealed=False)
    corrupt_bytes(driver, 4)
    assert driver.open().uncertain_through == 4


Repair = Callable[[CorruptLog, LogModel], None]


def _repair(log: CorruptLog, model: LogModel) -> None:
    log.repair(answers(log, model))


def _begin_after(log: CorruptLog, model: LogModel) -> None:
    log.compact_to(SnapshotMeta(7, model.term_at(7) or 0))


def _truncate(log: CorruptLog, model: LogModel) -> None:
    log.truncate_at_corruption()


def _reset(log: CorruptLog, model: LogModel) -> None:
    log.reset_to(SnapshotMeta(20, 3))


def _corrupt_log() -> Driver:
    """A log over two segments, with a long group, corrupt in both."""
    driver = log_of(
        entries(1, 2), entries(3, 6, 1, 600), entries(7, 8, 1, 900), entries(9, 9, 2, 900), entries(10, 11, 2, 300)
    )
    assert SECOND in but_hard_state(driver.disk)
    for index in (4, 5):
        corrupt_bytes(driver, index)
    corrupt_bytes(driver, 6, header=True)
    return driver


LARGE = WalSettings(segment_bytes=64 << 10)


def _little_space(disk: SimDisk) -> None:
    """Leave room for the smallest segment and a manifest, and for no segment of `LARGE`."""
    disk.capacity_bytes = sum(map(len, disk.files().values())) + MIN_SEGMENT_BYTES + 4096


def crashes(way: Repair, *, little_space: bool = False) -> list[Driver]:
    """The log after a crash at every operation of `way`, with every fate of what was not durable."""
    found: list[Driver] = []
    for survival in Survival:
        for operation in itertools.count(1):
            driver = _corrupt_log()
            log = CorruptLog.open(driver.disk, LARGE if little_space else SMALL)
            if little_space:
                _little_space(driver.disk)
            driver.disk.crash_at(driver.disk.operations + operation)
            try:
                way(log, driver.acked)
            except Crashed:
                driver.disk.capacity_bytes = None
                driver.disk.crash(survival)
                found.append(driver)
            else:
                break
    assert len(found) >= 2 * len(Survival)
    return found


def test_a_crash_while_entries_are_written_again_leaves_corruption_or_none() -> None:
    """At any operation, with every fate of what was not synced: the log is whole, or can be repaired again."""
    for driver in crashes(_repair):
        try:
            driver.open()
        except LogCorrupt:
            repair_from_model(driver.disk, driver.acked)
            driver.open()
        driver.check()
        continue_and_check(driver)


def test_a_crash_while_the_log_is_begun_after_the_state_changes_all_or_nothing() -> None:
    """The corruption is there or no longer counts, and the entries after the state are there."""
    for driver in crashes(_begin_after):
        try:
            driver.open()
        except LogCorrupt:
            log = CorruptLog.open(driver.disk, SMALL)
            _begin_after(log, driver.acked)
            assert log.needed == ()
            log.close()
            driver.open()
        found = observed(driver.wal)
        assert found.begin == SnapshotMeta(7, 1)
        assert found.entries == driver.acked.entries[7:]
        assert driver.wal.uncertain_through is None


@pytest.mark.parametrize("little_space", [False, True])
def test_truncating_at_the_corruption_is_atomic(little_space: bool) -> None:
    """The corruption is there, or the log ends before it and the node is suspect up to its old end."""
    for driver in crashes(_truncate, little_space=little_space):
        try:
            driver.open()
        except LogCorrupt:
            log = CorruptLog.open(driver.disk, SMALL)
            log.truncate_at_corruption()
            assert log.needed == ()
            log.close()
            driver.open()
        assert observed(driver.wal).entries == driver.acked.entries[:2]
        assert driver.wal.uncertain_through == 11
        assert driver.wal.hard_state == driver.acked.hard_state
        driver.acked = driver.doing = observed(driver.wal)
        continue_and_check(driver)


@pytest.mark.parametrize("little_space", [False, True])
def test_a_crash_while_the_log_is_reset_changes_all_or_nothing(little_space: bool) -> None:
    """The corruption is there, or an empty log begins where it should; what the node has promised in its hard state stays."""
    for driver in crashes(_reset, little_space=little_space):
        try:
            driver.open()
        except LogCorrupt:
            log = CorruptLog.open(driver.disk, SMALL)
            _reset(log, driver.acked)
            assert log.needed == ()
            log.close()
            driver.open()
        wal = driver.wal
        assert (wal.begin, wal.last_index, wal.uncertain_through) == (SnapshotMeta(20, 3), 20, None)
        assert wal.hard_state == driver.acked.hard_state
        driver.acked = driver.doing = observed(wal)
        continue_and_check(driver)


def test_a_reset_keeps_an_uncertain_tail() -> None:
    """A bad last group may have been acknowledged, whatever the state holds."""
    driver = log_of(*FOUR[:3], entries(4, 6), sealed=False)
    path, offset = places(driver)[EntryId(4, 1)]
    corrupt_bytes(driver, 2)
    driver.disk.flip(path, offset + RECORD_HEADER_BYTES)
    log = CorruptLog.open(driver.disk, SMALL)
    log.reset_to(SnapshotMeta(5, 2))
    log.close()
    assert driver.open().uncertain_through == 6


@pytest.mark.parametrize("way", [_truncate, _reset])
def test_a_full_disk_leaves_the_log_and_takes_nothing_more(way: Repair) -> None:
    """When there is space for a segment and none for the manifest, the segment goes again: it is tried more than
    once."""
    driver = _corrupt_log()
    log = CorruptLog.open(driver.disk, SMALL)
    before = driver.disk.files()
    driver.disk.capacity_bytes = sum(map(len, before.values())) + SMALL.segment_bytes
    for _ in range(2):
        with pytest.raises(DiskFull):
            way(log, driver.acked)
        assert driver.disk.files() == before
    driver.disk.capacity_bytes = None
    way(log, driver.acked)
    log.close()
    driver.open()


@pytest.mark.parametrize("way", [_truncate, _reset])
def test_a_disk_without_space_for_a_whole_segment_is_enough(way: Repair) -> None:
    """The log goes on in the smallest segment, is opened with that, and comes to its usual length when there is space
    again."""
    driver = _corrupt_log()
    driver.settings = LARGE
    log = CorruptLog.open(driver.disk, LARGE)
    _little_space(driver.disk)
    way(log, driver.acked)
    log.close()
    listed = load_manifest(driver.disk, MANIFEST_PATH).segments[-1]
    assert listed.capacity == len(driver.disk.content(segment_path(LOG_DIRECTORY, listed.id))) == MIN_SEGMENT_BYTES
    wal = driver.open()
    driver.acked = driver.doing = observed(wal)
    last = wal.last_index
    with pytest.raises(DiskFull):
        driver.write(LogWrite(9, None, None, entries(last + 1, last + 1, 3, MIN_SEGMENT_BYTES)))
    driver.disk.capacity_bytes = None
    driver.write(LogWrite(9, None, None, entries(last + 1, last + 1, 3, MIN_SEGMENT_BYTES)))
    assert load_manifest(driver.disk, MANIFEST_PATH).segments[-1].capacity == LARGE.segment_bytes
    continue_and_check(driver)


@pytest.mark.parametrize("legible", [False, True])
def test_ambiguous_last_batch_is_uncertain_too(legible: bool) -> None:
    """A log with corruption in the middle may end in a group that cannot be judged: giving up what is behind the corruption gives
    that up as well."""
    driver = log_of(*FOUR[:3], entries(4, 6), sealed=False)
    path, offset = places(driver)[EntryId(4, 1)]
    corrupt_bytes(driver, 2)
    driver.disk.flip(path, offset + (RECORD_HEADER_BYTES if legible else -40))
    log = CorruptLog.open(driver.disk, SMALL)
    assert log.last_index == 3
    log.truncate_at_corruption()
    log.close()
    assert driver.open().uncertain_through == 6


def test_a_log_that_ends_before_its_beginning_is_reset() -> None:
    """When the first corrupt group holds the beginning of the log, nothing of it is left but that beginning."""
    driver = log_of(*MANY)
    driver.open()
    driver.compact(5)
    driver.wal.close()
    corrupt_bytes(driver, 7)
    log = CorruptLog.open(driver.disk, SMALL)
    log.truncate_at_corruption()
    log.close()
    wal = driver.open()
    assert (wal.begin.index, wal.last_index, wal.uncertain_through) == (5, 5, 10)
    driver.acked = driver.doing = observed(wal)
    continue_and_check(driver)


def test_a_log_whose_first_batch_wrote_over_forgotten_entries_is_reset() -> None:
    """The first group that is left is corrupt, and took the place of entries that went with the segments before it:
    nothing follows the beginning of the log, whatever was there before that group."""
    driver = Driver(SimDisk(random.Random(1)))
    driver.open()
    driver.write(LogWrite(1, HardState(2, "n1"), None, entries(1, 4, size=500)))
    driver.write(LogWrite(2, None, None, entries(3, 3, term=2, size=2_500)))
    driver.write(LogWrite(3, None, None, entries(4, 5, term=2)))
    assert (places(driver)[EntryId(4, 1)][0], places(driver)[EntryId(3, 2)][0]) == (FIRST, SECOND)
    driver.compact(2)
    driver.seal()
    driver.disk.crash(Survival.LOST)
    assert not driver.disk.exists(FIRST)
    corrupt_bytes(driver, 3, term=2)
    log = CorruptLog.open(driver.disk, SMALL)
    log.truncate_at_corruption()
    log.close()
    wal = driver.open()
    assert (wal.begin, wal.last_index, wal.uncertain_through) == (SnapshotMeta(2, 1), 2, 5)
    driver.acked = driver.doing = observed(wal)
    continue_and_check(driver)


def test_entries_overwritten_by_a_corrupt_batch_do_not_return() -> None:
    """The log may begin at an entry of the corrupt group: then those that the group has replaced would contradict it."""
    driver = log_of(entries(1, 4), entries(3, 5, 2))
    driver.open()
    driver.compact(3)
    driver.wal.close()
    corrupt_bytes(driver, 5, 2)
    log = CorruptLog.open(driver.disk, SMALL)
    log.truncate_at_corruption()
    log.close()
    wal = driver.open()
    assert (wal.begin.index, wal.begin.term, wal.last_index, wal.uncertain_through) == (3, 2, 3, 5)
    driver.acked = driver.doing = observed(wal)
    continue_and_check(driver)


def test_a_log_does_not_begin_after_a_state_that_it_contradicts() -> None:
    """A state with another term at its last entry, or beyond the log's end, or before its beginning, does not stand for
    the log."""
    driver = log_of(*FOUR)
    corrupt_bytes(driver, 2)
    log = CorruptLog.open(driver.disk, SMALL)
    for meta in (SnapshotMeta(3, 2), SnapshotMeta(5, 1), SnapshotMeta(0, 0)):
        log.compact_to(meta)
        assert log.begin == SnapshotMeta()
    log.close()


def test_an_intact_log_is_not_truncated() -> None:
    """Nothing is ended when there is no corruption."""
    driver = log_of(*FOUR)
    log = CorruptLog.open(driver.disk, SMALL)
    with pytest.raises(InvariantBroken):
        log.truncate_at_corruption()
    with pytest.raises(InvariantBroken):
        log.reset_to(SnapshotMeta(20, 3))
    log.close()
    assert same_log(observed(driver.open()), driver.acked)


def test_a_failed_sync_of_a_repaired_batch_is_not_taken_for_success() -> None:
    """The error goes up, and the node stops; after the crash of the machine the corruption may be back, and is repaired
    again."""
    driver = _corrupt_log()
    log = CorruptLog.open(driver.disk, SMALL)
    found = answers(log, driver.acked)
    driver.disk.fail_at(driver.disk.operations + 2, StorageError("cannot sync: Input/output error"))
    with pytest.raises(StorageError):
        log.repair(found)
    driver.disk.crash(Survival.LOST)
    repair_from_model(driver.disk, driver.acked)
    driver.open()
    driver.check()
