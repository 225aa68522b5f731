"""Mutants of `raftkv import redis --follow`."""

import inspect

import pytest

from raftkv.admin.redis_import.follow import follower, guarded_writes, large_keys
from raftkv.admin.redis_import.follow.claim import Claim
from raftkv.admin.redis_import.follow.large_keys import LargeKeys
from tests.cli.follow import test_refusals, test_rounds, test_source_load
from tests.cli.follow.sides import running_sides
from tests.mutants.directories import InTempDirectory
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant


def _test(test):
    def check(directory):
        with running_sides(directory) as sides, pytest.MonkeyPatch.context() as patch:
            fixtures = {"sides": sides, "monkeypatch": patch, "tmp_path": directory}
            test(*(fixtures[name] for name in inspect.signature(test).parameters))

    return Checks((InTempDirectory(test.__name__, check),))


@plant("follow-keeps-others", by=_test(test_refusals.test_a_restarted_source_does_not_erase_the_copy))
def any_source_is_followed(patch):
    """The source's run is not compared."""
    patch.setattr(Claim, "check_source", lambda claim, run_id: None)


@plant("follow-keeps-others", by=_test(test_refusals.test_a_write_just_before_a_batch_is_kept))
def a_batch_watches_no_keys(patch):
    """A write that follows the check of the counters is overwritten."""
    patch.setattr(guarded_writes, "_watches", lambda commands, revisions: [])


@plant(
    "follow-keeps-others", by=_test(test_refusals.test_an_importer_that_lost_its_lock_continues_only_if_no_other_came)
)
def a_batch_checks_no_lock(patch):
    """A replaced importer keeps writing."""
    patch.setattr(Claim, "guard", (b"EXISTS", b"anything"))


@plant("follow-ends-equal", by=_test(test_rounds.test_consumer_groups_are_copied_although_they_are_not_announced))
def only_announced_streams_are_read(patch):
    """The groups of a large stream stay as they were."""
    patch.setattr(LargeKeys, "copy_groups", lambda large, key, since: None)


@plant("follow-ends-equal", by=_test(test_rounds.test_a_write_during_the_last_round_prevents_the_cutover))
def the_cutover_ignores_late_writes(patch):
    """The source's counts of writes are not compared."""
    patch.setattr(follower.Follower, "_writes_since", lambda self, before: [])


@plant("follow-ends-equal", by=_test(test_source_load.test_a_stream_that_differs_only_between_its_ends_arrives_exactly))
def a_stream_is_never_replaced(patch):
    """A stream with the same ends and counters keeps the entries of its predecessor."""
    patch.setattr(large_keys, "is_same_stream", lambda source, counters, since: True)
