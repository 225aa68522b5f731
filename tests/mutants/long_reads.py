"""Mutants of the kept row counts, and of a view's quick iterators."""

from contextlib import closing

from raftkv.storage.state import rocksdb
from raftkv.storage.state.row_counts import RowCounts
from tests.mutants.directories import InTempDirectory
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.storage.state import test_row_counts, test_views


def a_range_deletion_is_counted(path):
    with closing(rocksdb.RocksStore(path / "state")) as store:
        test_row_counts.test_a_range_deletion_lowers_the_count(store)


def a_corrupt_block_is_reported(path):
    test_views.test_a_long_scan_of_a_view_reports_a_corrupt_block(path, 1)


def _in_directory(check):
    return Checks((InTempDirectory(check.__name__, check),))


@plant("range-deletion-drops-the-count", by=_in_directory(a_range_deletion_is_counted))
def counts_survive_range_deletions(patch):
    """DBSIZE still counts the keys that FLUSHDB has deleted."""
    writing = RowCounts.writing
    patch.setattr(RowCounts, "writing", lambda counts, writes, clear: writing(counts, writes, ()))


@plant("quick-iterator-end-confirmed", by=_in_directory(a_corrupt_block_is_reported))
def quick_iterators_are_trusted(patch):
    """A corrupt block shortens a reply without an error."""
    column = rocksdb.RocksView.column
    patch.setattr(rocksdb.RocksView, "column", lambda view, start, end, count, part: column(view, start, end, 0, part))
