"""Several logs in one location: the line of descent, and retention along it."""

import pytest

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.times import log_at
from raftkv.backup.history.protocol import Place, Time
from raftkv.errors import BackupError
from tests.backup.continuous.model import Cluster, assert_refused, heir_of, running


def test_unrelated_clusters_are_refused():
    first = running(Cluster())
    assert_refused(first, running(Cluster(first.bucket)))


def test_two_restores_of_one_ancestor_are_refused():
    first = running(Cluster())
    assert_refused(running(heir_of(first)), running(heir_of(first)))


def test_an_ancestor_that_wrote_on_is_refused_and_kept():
    first = running(Cluster())
    heir = heir_of(first)
    first.segments(1)
    assert_refused(first, running(heir, keep_in_line=1))


def test_the_restore_of_an_earlier_moment_continues_the_line():
    first = running(Cluster())
    ended_ms = first.bucket.now_ms
    heir = running(heir_of(running(heir_of(first, Place(2)))))
    assert heir.bucket.restored() == heir.state
    assert heir.bucket.restored(Time(ended_ms)) == heir.bucket.restored(Place(3)) == first.state


def test_an_heir_without_a_full_backup_is_not_skipped():
    first = running(Cluster())
    heir_of(first).upload()
    with pytest.raises(BackupError, match=f"--log {first.log}"):
        first.bucket.restored()


@pytest.mark.long
def test_a_hundred_restores_keep_only_the_newest_backups():
    cluster = running(Cluster())
    for _ in range(100):
        heir_of(cluster).session()  # it is killed after writing its header
        assert cluster.bucket.restored() == cluster.state
        cluster = running(heir_of(cluster), keep_in_line=3)
    assert len(cluster.bucket.root.names()) == 6
    assert len(cluster.ancestors) == 3


def test_ancestors_are_kept_without_restore_if_empty():
    first = running(Cluster())
    heir_of(first).back_up(keep=1)
    assert first.bucket.restored(log=first.log) == first.state


def test_a_time_in_a_deleted_run_gives_a_warning():
    first, warnings = running(Cluster()), []
    ended_ms = first.bucket.now_ms
    heir = running(heir_of(first, Place(2)), keep_in_line=1)
    logs = Catalog(heir.bucket.root, None).logs
    assert log_at(logs, logs[heir.log], Time(ended_ms), warnings.append).name == heir.log
    assert "deleted" in warnings[0]
