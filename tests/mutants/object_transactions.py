"""Mutants of the transactions over replicated objects."""

from __future__ import annotations

import pytest

from raftkv.objects.transactions import scripts, snapshot
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.objects.transactions import test_isolation

_TRANSFERS = Checks((test_isolation.test_overlapping_transfers_are_serializable,), "not serializable")
_READS = Checks((test_isolation.test_an_expiry_between_reads_is_noticed_although_the_revision_stays,), "DID NOT RAISE")


@plant("views-serializable", by=_TRANSFERS)
def a_commit_checks_only_its_first_read(patch: pytest.MonkeyPatch) -> None:
    """The commit's script gets only the first read of the read set."""
    original = scripts.read_set_words
    patch.setattr(scripts, "read_set_words", lambda seen: original(dict([*seen.items()][:1])))


@plant("views-serializable", by=_READS)
def a_read_ignores_the_earlier_ones(patch: pytest.MonkeyPatch) -> None:
    """A view reads on although an earlier reply has changed."""
    patch.setattr(snapshot.Snapshot, "_has_changed", lambda _: False)
