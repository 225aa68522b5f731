"""Mutants of the cleanup that is tied to writes."""

from functools import partial

from raftkv.kv import cleanup_debt, index_sweep, overwrite_filter, set_runs
from tests.kv import test_cleanup
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant

_SETS = Checks((test_cleanup.test_a_run_of_sets_removes_the_old_ttls,))


@plant("overwrite-filter", by=_SETS)
def the_filter_misses_ttls(patch):
    """A SET deletes the old index row only on replicas whose filter is incomplete."""
    patch.setattr(overwrite_filter, "EXPIRY_FIELD", slice(0))
    patch.setattr(overwrite_filter, "NO_EXPIRY", b"")


@plant("exact-expiry-index", by=_SETS)
def a_run_of_sets_ignores_ttls(patch):
    """The fast path leaves the old index rows."""
    patch.setattr(set_runs, "_is_short_string_without_ttl", set_runs._is_short_string)


@plant("exact-expiry-index", by=Checks((test_cleanup.test_a_flush_during_a_sweep_is_swept_too,)))
def the_sweep_deletes_live_index_rows(patch):
    """Their keys are never deleted."""
    patch.setattr(index_sweep, "_due_ms", lambda key, row, of_fields: 0)


@plant("cleanup-keeps-pace", by=Checks((partial(test_cleanup.test_cleanup_keeps_pace_with_writers, "keys"),)))
def writes_add_no_cleanup(patch):
    """Each entry does only the fixed amount."""
    patch.setattr(cleanup_debt, "FACTOR", 0)
