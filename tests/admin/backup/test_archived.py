"""A store's lifecycle rule has archived old files. They are still listed, but cannot be read."""

import pytest

from raftkv.admin.backup.listing import list_backups
from raftkv.admin.backup.rollback import Rollback
from raftkv.backup.history.protocol import Time
from raftkv.backup.restore.automatic import find_newest
from raftkv.backup.stores.location import no_warning
from raftkv.errors import BackupError
from tests.backup.continuous.model import Claimant, Cluster, heir_of
from tests.kv.driver import empty_store


def running(cluster, *, has_log=True):
    cluster.back_up(has_log=has_log)
    cluster.segments(2 if has_log else 0)
    return cluster


def archive(cluster):
    cluster.bucket.archived |= {path for path in cluster.bucket.files if f"-{cluster.id[:8]}" in path}


def assert_start_is_refused(bucket):
    with pytest.raises(BackupError, match="newest state"):
        find_newest(bucket.root, None, "raftkv", no_warning)


@pytest.mark.parametrize("has_log", [True, False])
def test_an_earlier_run_is_skipped_with_a_note_and_kept(has_log):
    first = running(Cluster(), has_log=has_log)
    bucket, then, warnings = first.bucket, Time(first.bucket.now_ms), []
    second = running(heir_of(first))
    archive(first)
    third = running(heir_of(second))
    third.back_up(keep_in_line=1)
    assert bucket.restored(warnings=warnings) == third.state
    assert [first.log in warning for warning in warnings] == [True]
    listing = list_backups(bucket.root, None)
    assert ([log.state for log in listing.logs], listing.warnings) == (["continued", "newest"], warnings)
    assert not third.fork()
    Rollback(bucket.root, None, empty_store()).commit(None, bucket.now_ms * 1000)
    with pytest.raises(BackupError, match="archived"):
        bucket.restored(then)
    bucket.archived.clear()
    assert bucket.restored(then) == first.state


def test_a_run_that_may_be_the_newest_is_an_error():
    for has_log in True, False:
        first = running(Cluster())
        archive(running(heir_of(first), has_log=has_log))
        assert_start_is_refused(first.bucket)
        archive(first)
        assert_start_is_refused(first.bucket)


def test_an_earlier_run_that_wrote_on_is_an_error():
    for has_log in True, False:
        first = running(Cluster(), has_log=has_log)
        running(heir_of(first))
        first.write()
        running(first, has_log=has_log)
        archive(first)
        assert_start_is_refused(first.bucket)


def test_the_late_segment_of_a_fenced_run_is_skipped():
    fenced = Claimant()
    header = Rollback(fenced.bucket.root, None, empty_store()).commit(None, fenced.bucket.now_ms * 1000)
    fenced.segments(1)
    archive(fenced)
    assert fenced.bucket.restored()[0] == header.source.index


def test_old_segments_of_the_newest_log_are_not_needed():
    cluster = Cluster()
    bucket = cluster.bucket
    bucket.archived = set(map(bucket.path_of, cluster.segments(2)))
    cluster.segments(1)
    cluster.back_up(has_log=False)  # so that the segments stay
    cluster.segments(2)
    assert bucket.restored() == bucket.restored(Time(bucket.now_ms)) == cluster.state
    assert list_backups(bucket.root, None).logs[0].periods[-1].end.index == cluster.state[0]
