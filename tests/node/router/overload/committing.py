"""Commits everything that a router has queued."""

from tests.node.router.harness import RouterHarness


def commit_all(harness: RouterHarness) -> None:
    """Until nothing more is proposed."""
    while harness.replica.applied_index < len(harness.replica.log):
        harness.commit()
