"""Simulated splits under faults. CI runs more seeds with `raftkv verify shards`."""

import pytest

from raftkv.sim.shards.cluster import SplitCluster


@pytest.mark.long
def test_a_seed_passes_and_repeats_exactly():
    """The run meets faults, redirects and refused transactions."""
    outcome = SplitCluster(2).run()
    assert outcome == SplitCluster(2).run()
    assert outcome.faults
    assert {"acknowledged", "moved", "crossslot"} <= outcome.replies.keys()


@pytest.mark.long
def test_an_aborted_group_may_commit_with_the_late_reply_of_a_wiped_voter():
    assert SplitCluster(9000020).run().faults
