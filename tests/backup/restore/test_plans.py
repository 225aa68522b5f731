"""Which state a restore reaches in one log, and when it refuses."""

from unittest.mock import patch

import pytest
from msgspec.structs import replace

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.full.pages import pages_of
from raftkv.backup.full.retention import BackupSet, name_of
from raftkv.backup.history.protocol import Place, Time
from raftkv.backup.restore.source import select
from raftkv.errors import BackupError
from raftkv.server.recovery.backups import backup_holding
from tests.backup.continuous.model import Bucket, Cluster
from tests.backup.samples import PASSPHRASE
from tests.kv.driver import Driver


def test_a_new_cluster_is_restored_before_its_first_full_backup():
    cluster = Cluster()
    cluster.segments(40)
    assert cluster.bucket.restored() == cluster.state


def test_a_new_leader_uploads_what_its_predecessor_had_not():
    cluster = Cluster()
    [last] = cluster.segments(1)
    cluster.write()
    cluster.branch = None
    assert cluster.upload().parent == last.id
    assert cluster.bucket.restored() == cluster.state


def test_every_moment_since_the_oldest_full_backup_is_restored():
    cluster, states = Cluster(), {}
    for number in range(30):
        cluster.write(100_000)
        if number >= 14:
            states[cluster.bucket.now_ms] = cluster.state
        if number % 7 == 0:
            cluster.back_up(keep=3)
        if number % 3 == 2:
            cluster.upload()
    for time_ms, state in states.items():
        for moment in Time(time_ms), Time(time_ms + 99_999), Place(state[0]):
            assert cluster.bucket.restored(moment) == state
    with pytest.raises(BackupError, match="--at 16"):
        cluster.bucket.restored(Place(5))


def test_a_moment_between_two_segments_is_shown_as_the_time_of_the_last_write_before_it():
    cluster = Cluster()
    cluster.segments(1)
    cluster.back_up()
    cluster.segments(3)
    written_ms = cluster.bucket.now_ms
    cluster.segments(1)
    [replay] = select(Catalog(cluster.bucket.root, None), Time(written_ms + 500), None, pytest.fail).replays()
    assert backup_holding(replay).until_ms == written_ms


def test_a_position_inside_an_entry_is_restored():
    cluster = Cluster()
    cluster.segments(2)
    restored = Driver(cluster.bucket.replay(Place(3, 1))[1])
    assert restored.read("MGET time writes") == [b"%d" % cluster.bucket.now_ms, b"2"]


@pytest.mark.parametrize("damage", [Bucket.lose, Bucket.tear, Bucket.corrupt])
def test_a_bad_segment_is_an_error_that_names_the_last_reachable_moment(damage):
    cluster = Cluster()
    _, good, bad, _ = cluster.segments(4)
    damage(cluster.bucket, bad)
    for moment in None, Time(bad.clock_ms), Place(bad.last):
        with pytest.raises(BackupError, match=f"--at {good.last}$"):
            cluster.bucket.restored(moment)
    assert cluster.bucket.restored(Place(good.last))[0] == good.last


def test_only_a_torn_last_segment_is_a_warning():
    cluster, warnings = Cluster(), []
    _, before, last = cluster.segments(3)
    cluster.bucket.corrupt(last)
    with pytest.raises(BackupError, match="checksum"):
        cluster.bucket.restored()
    cluster.bucket.tear(last)
    assert cluster.bucket.restored(warnings=warnings)[0] == before.last
    assert len(warnings) == 1
    cluster.bucket.lose(before)
    with pytest.raises(BackupError, match="missing"):
        cluster.bucket.restored()


def test_a_time_warns_if_only_the_last_segment_before_it_had_a_wrong_clock():
    cluster, warnings = Cluster(), []
    cluster.segments(1)
    cluster.write()
    with patch.object(cluster, "entries", return_value=cluster.entries()._replace(offset_ms=-7_200_000)):
        wrong = cluster.upload()
    cluster.segments(1)
    cluster.bucket.restored(Time(wrong.clock_ms + 1), warnings=warnings)
    assert len(warnings) == 1


def test_a_torn_segment_after_a_gap_names_the_gap():
    cluster = Cluster()
    [before] = cluster.segments(1)
    cluster.write()
    cluster.purge()
    cluster.bucket.tear(cluster.upload())
    with pytest.raises(BackupError, match=f"has a gap.*--at {before.last}"):
        cluster.bucket.restored()


def test_a_gap_is_an_error_until_a_full_backup_covers_it():
    cluster = Cluster()
    [before] = cluster.segments(1)
    cluster.write()
    cluster.write()
    cluster.purge()
    cluster.upload()
    assert cluster.audit().gap
    with pytest.raises(BackupError, match=f"gap.*--at {before.last}"):
        cluster.bucket.restored()
    cluster.back_up()
    cluster.segments(1)
    assert cluster.bucket.restored() == cluster.state
    with pytest.raises(BackupError):
        cluster.bucket.restored(Time(before.clock_ms + 1500))


@pytest.mark.parametrize("after_gap", [Cluster.back_up, Cluster.upload])
def test_the_last_millisecond_before_a_gap_is_restored_with_a_warning(after_gap):
    cluster, warnings = Cluster(), []
    [last] = cluster.segments(1)
    state = cluster.state
    assert cluster.bucket.restored(Time(last.clock_ms), warnings=warnings) == state
    assert not warnings
    cluster.write(after_ms=0)
    cluster.write()
    cluster.purge()
    after_gap(cluster)
    assert cluster.bucket.restored(Time(last.clock_ms), warnings=warnings) == state
    [warning] = warnings
    assert f"after entry {last.last}" in warning


def test_a_replay_with_another_digest_is_refused():
    cluster = Cluster()
    cluster.write()
    cluster.records[0] = replace(cluster.records[0], digest=b"x" * 16)
    cluster.upload()
    with pytest.raises(BackupError, match="digest"):
        cluster.bucket.restored()


def test_an_unreadable_backup_is_an_error_only_if_it_may_be_newer():
    cluster, warnings = Cluster(), []
    cluster.segments(1)
    cluster.write()
    cluster.bucket.files[f"bucket/{name_of(cluster.back_up())}/manifest.json"] = b"?"
    with pytest.raises(BackupError, match="newest state"):
        cluster.bucket.restored()
    cluster.segments(1)
    assert cluster.bucket.restored(warnings=warnings) == cluster.state
    assert warnings


def test_a_failed_upload_is_deleted_only_if_it_is_torn():
    cluster = Cluster()
    cluster.upload()
    files = cluster.bucket.files
    for length, kept in (10, 0), (None, 1):

        def fail(path, length=length):
            files[path] = files[path][:length]
            raise OSError

        before = len(files)
        with patch.object(cluster.bucket, "on_write", fail), pytest.raises(BackupError):
            cluster.segments(1)
        assert len(files) == before + kept


@pytest.mark.long
def test_a_new_passphrase_gets_a_new_full_backup():
    cluster = Cluster()
    cluster.back_up()
    cluster.segments(2)
    cluster.key, cluster.branch = PASSPHRASE, None
    cluster.segments(1)
    assert cluster.audit().gap
    cluster.back_up()
    cluster.segments(1)
    assert cluster.bucket.restored(key=PASSPHRASE) == cluster.state
    for key in None, b"another long passphrase":
        with pytest.raises(BackupError, match="--key-file"):
            cluster.bucket.restored(key=key)


@pytest.mark.long
def test_a_position_before_a_new_passphrase_stays_restorable():
    cluster = Cluster()
    cluster.back_up()
    cluster.segments(2)
    before = cluster.state
    cluster.key, cluster.branch = PASSPHRASE, None
    cluster.segments(1)
    assert cluster.bucket.restored(Place(before[0])) == before
    with pytest.raises(BackupError, match="--key-file"):
        cluster.bucket.restored(Place(cluster.state[0]))


def test_a_backup_from_before_the_first_batch_is_not_the_newest_although_its_wall_clock_was_ahead():
    cluster = Cluster()
    first = replace(cluster.source, clock_ms=0, created_ms=cluster.bucket.now_ms + 7_200_000)
    BackupSet(cluster.bucket.root, "raftkv", cluster.id, first.origin).add(first, pages_of(cluster.driver.store), None)
    cluster.segments(1)
    cluster.back_up()
    cluster.segments(1)
    assert cluster.bucket.restored() == cluster.state
