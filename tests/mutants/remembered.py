"""A mutant that the model of everything which the log remembers finds."""

from functools import partial

from msgspec.structs import replace

from raftkv.storage.wal.wal import Wal
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.storage.test_remembered import test_every_pair_of_operations_keeps_everything

_PAIRS = Checks((partial(test_every_pair_of_operations_keeps_everything, "end_segment"),), "uncertain_through is None")


@plant("uncertain-tail-persists", by=_PAIRS)
def removing_a_segment_forgets_the_uncertain_tail(patch):
    """A compaction keeps the mark only if it removes no segment."""
    store = Wal._store

    def forgetting(wal, manifest):
        is_shorter = len(manifest.segments) < wal.segments
        store(wal, replace(manifest, uncertain_through=None) if is_shorter else manifest)

    patch.setattr(Wal, "_store", forgetting)
