"""The search for a backup's last write, which a starting node compares with its own log."""

import pytest

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.restore import later_runs
from raftkv.backup.restore.later_runs import LastWrite, find_uploaded_write
from tests.backup.continuous.model import Cluster
from tests.backup.samples import PASSPHRASE


def found(cluster, passphrase=None):
    return find_uploaded_write(Catalog(cluster.bucket.root, passphrase).logs[cluster.log])


def write_of(segment):
    return LastWrite(segment.last, segment.clock_ms)


def test_the_newest_write_is_found():
    cluster = Cluster()
    *_, last = cluster.segments(3)
    assert found(cluster) == write_of(last)


@pytest.mark.parametrize("limit", [2, 3])
def test_the_search_passes_damaged_segments_up_to_its_limit(monkeypatch, limit):
    monkeypatch.setattr(later_runs, "_MAX_ENTRIES_SEARCHED", limit)
    cluster = Cluster()
    intact, *damaged = cluster.segments(3)
    for segment in damaged:
        cluster.bucket.corrupt(segment)
    assert found(cluster) == (write_of(intact) if limit > len(damaged) else None)


def test_the_search_ends_at_an_archived_segment():
    cluster = Cluster()
    *_, last = cluster.segments(2)
    cluster.bucket.archived.add(cluster.bucket.path_of(last))
    assert found(cluster) is None


def test_the_search_ends_at_a_segment_with_another_passphrase():
    cluster = Cluster(key=PASSPHRASE)
    [last] = cluster.segments(1)
    assert found(cluster, PASSPHRASE) == write_of(last)
    assert found(cluster, b"another " + PASSPHRASE) is None
